//! A managed copy between PostgreSQL databases, whose backfill lasts for the whole upgrade and a conversion to blocks.

use std::fs;
use std::process::Stdio;

use serde_json::Value;
use tokio::process::{Child, Command};

use super::wait_until;
use crate::commands::run;
use crate::kills::oracle::{TopicTail, backend};
use crate::support::group::WorkerGroup;
use crate::support::postgres::{Postgres, dedicated_postgres};
use crate::support::unique;

const SOURCE: &str = "shop";
const TARGET: &str = "shop_copy";

const TABLES: [&str; 4] = ["accounts", "counters", "events", "orders"];
const ACCOUNTS: u64 = 60_000;

/// A page of `accounts` has three rows, so the offset advances every few hundred rows. `events` has no key.
const SCHEMA: &str = "\
    CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL, note text) WITH (fillfactor = 10);
    INSERT INTO accounts SELECT n, 0, repeat(md5(n::text), 6) FROM generate_series(1, $ACCOUNTS) n;
    CREATE TABLE counters (id int PRIMARY KEY, n bigint);
    INSERT INTO counters VALUES (1, 0);
    CREATE TABLE events (account int, created timestamptz);
    ALTER TABLE events REPLICA IDENTITY FULL;
    CREATE TABLE orders (id bigserial PRIMARY KEY, account int) PARTITION BY HASH (id);
    CREATE TABLE orders_0 PARTITION OF orders FOR VALUES WITH (MODULUS 2, REMAINDER 0);
    CREATE TABLE orders_1 PARTITION OF orders FOR VALUES WITH (MODULUS 2, REMAINDER 1)";

/// The application never changes account 1, so only a backfill sends it.
const TRANSACTION: &str = r"
\set account random(2, $ACCOUNTS)
BEGIN;
UPDATE accounts SET balance = balance + 1 WHERE id = :account;
DELETE FROM accounts WHERE id = :account AND id % 5 = 0;
UPDATE counters SET n = n + 1;
INSERT INTO events VALUES (:account, now());
INSERT INTO orders (account) VALUES (:account);
DELETE FROM orders WHERE id = currval('orders_id_seq') - 3 AND id % 3 = 0;
END;
";

/// At this rate, the backfill would take over ten minutes. A stopping source sends its last batch without waiting.
const SLOW_SOURCE: [&str; 2] =
    ["--source-setting=rate.limit.records.per.second=100", "--source-setting=max.batch.size=100"];

pub struct DatabaseCopy {
    name: String,
    application: Child,
    server: Postgres,
}

impl DatabaseCopy {
    /// Creates the copy with the command line of `program`, and waits until its offset is within `accounts`.
    pub async fn start(group: &WorkerGroup, program: &str) -> DatabaseCopy {
        let worker = &group.workers[0];
        let fill_in = |sql: &str| sql.replace("$ACCOUNTS", &ACCOUNTS.to_string());

        let server = dedicated_postgres();
        server.run(&format!("CREATE DATABASE {SOURCE}; CREATE DATABASE {TARGET}"));
        server.run_in(SOURCE, &fill_in(SCHEMA));

        let script = worker.directory().join("transaction.sql");
        fs::write(&script, fill_in(TRANSACTION)).unwrap();
        let pgbench = server.pgbench(SOURCE, &["-n", "-R3", "-T3600", "-f", script.to_str().unwrap()]);
        let application = Command::from(pgbench).stdout(Stdio::null()).kill_on_drop(true).spawn().unwrap();

        let name = unique("shop");
        let url = |database: &str| format!("postgres://postgres@127.0.0.1:{}/{database}", server.port);
        let mut replicate = Command::new(program);
        replicate.args(["replicate", &url(SOURCE), &url(TARGET), "--managed", "--yes", "--wait=0"]);
        replicate.args(["--name", &name, "--url", worker.url()]).args(SLOW_SOURCE);
        let output = replicate.output().await.unwrap();
        assert!(output.status.success(), "{output:?}");

        let copy = DatabaseCopy { name, application, server };
        copy.wait_for_backfill_progress(group).await;
        copy
    }

    /// Waits until the backfill has advanced, and the application's newest change has arrived.
    pub async fn wait_for_progress(&self, group: &WorkerGroup) {
        self.wait_for_backfill_progress(group).await;
        self.wait_for_new_change(group).await;
    }

    async fn wait_for_new_change(&self, group: &WorkerGroup) {
        let counter = self.counter(SOURCE);

        wait_until(group, "new changes arrive", async || self.counter(TARGET) > counter).await;
    }

    /// Waits until the source has committed more rows of `accounts`, and the target has got more of them.
    async fn wait_for_backfill_progress(&self, group: &WorkerGroup) {
        let committed = self.committed_rows(group).await;
        let copied = self.copied_accounts();

        let has_advanced = async || self.committed_rows(group).await > committed && self.copied_accounts() > copied;
        wait_until(group, "the backfill advances, and is unfinished", has_advanced).await;
    }

    /// Converts the copy to blocks. These have no keys, so a changed row in the target reveals a repeated backfill.
    pub async fn convert(&self, group: &WorkerGroup) {
        let worker = &group.workers[0];
        let sink = format!("{}-sink", self.name);

        run(worker.url(), &["set", &sink, "verify.interval.ms=0", "--yes"]).await.expect(0, &[]);
        self.server.run_in(TARGET, "UPDATE accounts SET balance = -1 WHERE id = 1");

        let update = ["copy", "--update", "--private-topics", "--copy", &self.name, "--yes", "--wait=0"];
        run(worker.url(), &update).await.expect(0, &["record.format=blocks", "Changed the copy"]);
    }

    /// Lets the backfill finish, and checks that the copy is equal and healthy, and that nothing was copied again.
    pub async fn check(mut self, group: &WorkerGroup) {
        let url = group.workers[0].url();
        let source = format!("{}-source", self.name);
        run(url, &["set", &source, "rate.limit.records.per.second=0", "--yes"]).await.expect(0, &[]);

        self.wait_for_new_change(group).await;
        assert!(self.application.try_wait().unwrap().is_none(), "a statement of the application has failed");
        self.application.kill().await.unwrap();

        let has_all_accounts = async || self.copied_accounts() == self.number(SOURCE, "SELECT count(*) FROM accounts");
        wait_until(group, "the backfill ends", has_all_accounts).await;

        let balance = self.server.run_in(TARGET, "SELECT balance FROM accounts WHERE id = 1");
        assert_eq!(balance, "-1", "the conversion has read the table again");
        self.server.run_in(TARGET, "UPDATE accounts SET balance = 0 WHERE id = 1");

        for table in TABLES {
            let is_equal = async || self.checksum(TARGET, table) == Ok(self.checksum(SOURCE, table).unwrap());
            wait_until(group, &format!("{table} is equal"), is_equal).await;
        }

        wait_until(group, "all connectors are healthy", async || run(url, &["status"]).await.code == Some(0)).await;
        assert_eq!(self.events_of_first_account(group).await, 1, "the backfill has started over");
    }

    /// Returns the rows that the source's offset counts for the unfinished backfill of `accounts`, or else 0.
    async fn committed_rows(&self, group: &WorkerGroup) -> u64 {
        let reply = group.workers[0].get(&format!("/connectors/{}-source/offsets", self.name)).await;
        let offsets = reply.body.json()["offsets"].as_array().cloned().unwrap_or_default();
        let Some(progress) = offsets.iter().find_map(|entry| entry["offset"]["backfill_progress"].as_str()) else {
            return 0;
        };

        let progress: Value = serde_json::from_str(progress).unwrap();
        let oid = self.server.run_in(SOURCE, "SELECT 'accounts'::regclass::oid");
        progress["cursors"][oid]["rows"].as_u64().unwrap_or(0)
    }

    fn copied_accounts(&self) -> u64 {
        self.number(TARGET, "SELECT count(*) FROM accounts")
    }

    fn counter(&self, database: &str) -> u64 {
        self.number(database, "SELECT coalesce(max(n), 0) FROM counters")
    }

    /// Returns the result of a query, or 0 if its table does not exist yet.
    fn number(&self, database: &str, query: &str) -> u64 {
        self.server.psql(database, query).map_or(0, |number| number.parse().unwrap())
    }

    /// Sums up a table in the server, which shares no code with the connectors.
    fn checksum(&self, database: &str, table: &str) -> Result<String, String> {
        self.server.psql(database, &format!("SELECT count(*), sum(hashtextextended(t::text, 0)) FROM {table} t"))
    }

    async fn events_of_first_account(&self, group: &WorkerGroup) -> usize {
        let topic = format!("{}.public.accounts", self.name);
        let mut tail = TopicTail::new(&backend(&group.bootstrap), &topic, 1);
        let mut count = 0;

        tail.read(|record| {
            let key = record.key.as_deref().and_then(|key| serde_json::from_slice::<Value>(key).ok());
            if key.is_some_and(|key| key["payload"]["id"] == 1) {
                count += 1;
            }
        })
        .await;
        count
    }
}
