//! Upgrades a worker that has each kind of copy of the previous release, with targets that users have changed.

use tokio::process::Command;

use super::{POLL_INTERVAL, TIMEOUT, previous_release};
use crate::commands::run;
use crate::mysql_cdc::fixture::Shop;
use crate::support::postgres::{Postgres, dedicated_postgres};
use crate::support::process::{LONG_SHUTDOWN_TIMEOUTS, Worker, binary, holds_within, sleep_for};
use crate::support::{broker, unique};

const TABLES: &str = "
    CREATE TABLE accounts (id int PRIMARY KEY, n int); CREATE TABLE people (id int PRIMARY KEY, n int);
    CREATE TABLE visits (id int, n int); INSERT INTO people VALUES (1, 0), (2, 0); INSERT INTO visits VALUES (0, 0), (0, 0)";
const ACCOUNTS: usize = 3000;

const ONLY_IN_TARGET: &str =
    "ALTER TABLE people ADD note text; UPDATE people SET note = 'mine'; INSERT INTO people VALUES (999, 0, 'mine')";

const WORK_TABLES: &str = "SELECT count(*) FROM pg_tables WHERE tablename ~ '^__connect_copy_.*_(offsets|rows|keys)$'";

enum Source<'a> {
    Postgres(&'a Postgres),
    MySql(&'a Shop),
}

struct EarlierCopy<'a> {
    name: String,
    source: Source<'a>,
    /// The server of the target, whose database is `NAME_copy`.
    server: &'a Postgres,
}

impl<'a> EarlierCopy<'a> {
    /// `arguments` are the command and its options.
    async fn create(worker: &Worker, server: &'a Postgres, source: Source<'a>, arguments: &[&str]) -> Self {
        let copy = EarlierCopy { name: unique("shop").replace('-', "_"), source, server };
        let name = &copy.name;
        server.run(&format!("CREATE DATABASE {name}; CREATE DATABASE {name}_copy"));

        let accounts: Vec<String> = (1..=ACCOUNTS).map(|id| format!("({id}, 0)")).collect();
        copy.on_source(&format!("{TABLES}; INSERT INTO accounts VALUES {}", accounts.join(",")));

        let url = format!("postgres://postgres@127.0.0.1:{}/{name}", server.port);
        let source_url = match copy.source {
            Source::Postgres(_) => {
                copy.on_source("ALTER TABLE visits REPLICA IDENTITY FULL");
                url.clone()
            }
            Source::MySql(shop) => shop.url("admin"),
        };

        let urls = [source_url.as_str(), &format!("{url}_copy")];
        run_previous(&[arguments, &urls, &["--name", name, "--yes", "--wait=0", "--url", worker.url()]].concat()).await;

        copy.await_equal(worker).await;
        copy.on_target(ONLY_IN_TARGET);
        copy
    }

    fn on_source(&self, sql: &str) -> String {
        match self.source {
            Source::Postgres(server) => server.run_in(&self.name, sql),
            Source::MySql(shop) => shop.run(sql),
        }
    }

    fn on_target(&self, sql: &str) -> String {
        self.server.run_in(&format!("{}_copy", self.name), sql)
    }

    /// Each of these changes of `visits` would show if it were applied twice.
    fn change(&self, round: u32) {
        self.on_source(&format!(
            "INSERT INTO visits VALUES ({round}, 0), ({round}, 0); UPDATE visits SET n = n + 1 WHERE id = 0;
            UPDATE people SET n = {round}; DELETE FROM accounts WHERE id = {round}"
        ));
    }

    async fn await_equal(&self, worker: &Worker) {
        for table in ["accounts", "people", "visits"] {
            let query = format!("SELECT concat(id, ' ', n) FROM {table} WHERE id <> 999 ORDER BY id, n");
            let is_equal = || self.server.psql(&format!("{}_copy", self.name), &query) == Ok(self.on_source(&query));

            wait_until(worker, &format!("{table} of {} is equal", self.name), is_equal).await;
        }
    }

    async fn check(&self, worker: &Worker) {
        self.await_equal(worker).await;
        wait_until(worker, "the work tables are gone", || self.on_target(WORK_TABLES) == "0").await;

        let kept = self.on_target("SELECT id FROM people WHERE note = 'mine' ORDER BY id");
        assert_eq!(kept, "1\n2\n999", "{}", self.name);
    }
}

async fn run_previous(arguments: &[&str]) {
    let output = Command::new(previous_release()).args(arguments).output().await.unwrap();

    assert!(output.status.success(), "{output:?}");
}

async fn wait_until(worker: &Worker, what: &str, mut condition: impl FnMut() -> bool) {
    let paced = async || {
        sleep_for(POLL_INTERVAL).await;
        condition()
    };

    if !holds_within(TIMEOUT, paced).await {
        let status = run(worker.url(), &["status"]).await.stdout;
        panic!("timed out waiting until {what}\n{status}\n{}", worker.log_tail());
    }
}

async fn previous_worker(settings: &[(&str, &str)]) -> Worker {
    let mut worker = Worker::new(broker().await.bootstrap(), &[settings, &LONG_SHUTDOWN_TIMEOUTS].concat());

    worker.set_program(&[&previous_release(), "distributed"]);
    worker
}

/// The sources change before the stop, while the worker is down, and after its start.
async fn upgrade(worker: &mut Worker, copies: &[EarlierCopy<'_>]) {
    copies.iter().for_each(|copy| copy.change(1));
    assert!(worker.terminate().await.success(), "{}", worker.log_tail());
    copies.iter().for_each(|copy| copy.change(2));

    worker.set_program(&[&binary(), "distributed"]);
    worker.start();
    worker.ready().await;
    copies.iter().for_each(|copy| copy.change(3));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: builds the previous release"]
async fn built_in_copies_keep_their_rows_and_gain_no_permission() {
    let server = dedicated_postgres();
    let mut worker = previous_worker(&[]).await;
    worker.start();
    worker.ready().await;

    let mut copies = Vec::new();
    for arguments in [
        &["copy"][..],
        &["replicate", "--managed"],
        &["replicate"],
        &["replicate", "--sink-setting=positions.enable=false"],
    ] {
        copies.push(EarlierCopy::create(&worker, &server, Source::Postgres(&server), arguments).await);
    }

    // The sink without positions is in the middle of a backfill, which has a stale row to remove.
    let [.., unpositioned] = &copies[..] else { unreachable!() };
    let source = format!("{}-source", unpositioned.name);
    unpositioned.on_target("INSERT INTO accounts VALUES (-1, 0); UPDATE accounts SET n = -1 WHERE id = 10");

    let slow = ["rate.limit.records.per.second=20", "max.batch.size=20"];
    run_previous(&[&["set", &source, "--yes", "--url", worker.url()], &slow[..]].concat()).await;
    run_previous(&["snapshot", &source, "public.accounts", "--url", worker.url()]).await;

    let has_begun = || unpositioned.on_target("SELECT n FROM accounts WHERE id = 10") == "0";
    wait_until(&worker, "the backfill has begun", has_begun).await;
    assert_ne!(unpositioned.on_target(WORK_TABLES), "0");

    upgrade(&mut worker, &copies).await;
    run(worker.url(), &["set", &source, "rate.limit.records.per.second=0", "--yes"]).await.expect(0, &[]);

    for copy in &copies {
        copy.check(&worker).await;
    }

    for copy in &copies[2..] {
        copy.on_source("ALTER TABLE people DROP n; INSERT INTO people VALUES (3)");
        wait_until(&worker, "the row arrives", || copy.on_target("SELECT count(*) FROM people") == "4").await;

        assert_eq!(copy.on_target("SELECT n FROM people WHERE id = 1"), "3");
        assert_eq!(copy.on_source("SELECT relreplident FROM pg_class WHERE relname = 'people'"), "d");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: builds the previous release"]
async fn copy_on_debeziums_jar_continues_as_two_connectors() {
    let (server, shop) = (dedicated_postgres(), Shop::start(&[]));
    let home = tempfile::tempdir().unwrap();
    let [plugins, cache] = ["plugins", "cache"].map(|name| home.path().join(name).display().to_string());

    let mut worker = previous_worker(&[("plugin.path", &plugins), ("java.cache.dir", &cache)]).await;
    let properties = worker.properties().display().to_string();
    run_previous(&["plugins", "install", "debezium-mariadb", "--worker-config", &properties]).await;
    worker.start();
    worker.ready().await;

    let copies = [EarlierCopy::create(&worker, &server, Source::MySql(&shop), &["replicate"]).await];
    let config = worker.get(&format!("/connectors/{}-source/config", copies[0].name)).await;
    assert_eq!(config.body.json()["connector.class"], "io.debezium.connector.mariadb.MariaDbConnector");

    upgrade(&mut worker, &copies).await;
    copies[0].check(&worker).await;
}
