//! Runs the plugins in `tests/python-libraries`, which use real clients, against PostgreSQL and an HTTP server.

use std::ops::RangeInclusive;

use serde_json::json;
use tokio::process::{Child, Command};

use super::{PluginPath, get_json, wait_for_text};
use crate::support::postgres::{Postgres, dedicated_postgres};
use crate::support::process::{Worker, binary, free_port};

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/python-libraries");

const TABLES: &str = "CREATE TABLE orders (id int, name text, status int, price numeric, \
                      token uuid DEFAULT gen_random_uuid(), created timestamp DEFAULT now(), \
                      term interval DEFAULT '1h'); \
                      CREATE TABLE copies (id int, name varchar(4))";

/// The name, status and price of a good row, and of those that the source, the lookup and the sink reject.
const GOOD: &str = "'good', 200, 9.50";
const NOT_A_NUMBER: &str = "'nan', 200, 'NaN'";
const NOT_FOUND: &str = "'gone', 404, 1";
const TOO_LONG: &str = "'too long', 200, 1";

async fn run(command: &mut Command) -> String {
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

async fn interpreter() -> String {
    run(&mut Command::new(format!("{DIRECTORY}/fetch"))).await
}

struct Shop {
    /// The prefix of the plugins' names.
    style: &'static str,
    worker: Worker,
    postgres: Postgres,
    api_port: u16,
    plugins: PluginPath,
}

impl Shop {
    async fn new(style: &'static str) -> Shop {
        let plugins = PluginPath::empty();
        let manifest = json!({"python": "shop.py", "interpreter": interpreter().await});
        plugins.write("shop/shop.py", &std::fs::read_to_string(format!("{DIRECTORY}/shop.py")).unwrap());
        plugins.write("shop/connect-plugin.json", &manifest.to_string());

        let postgres = dedicated_postgres();
        postgres.run("CREATE DATABASE shop");
        postgres.run_in("shop", TABLES);

        let path = plugins.file("shop");
        let settings = [
            ("plugin.path", &*path),
            // Each fault must find an open transaction.
            ("offset.flush.interval.ms", "3600000"),
            ("task.stall.report.ms", "1000"),
            ("value.converter", "org.apache.kafka.connect.json.JsonConverter"),
            ("value.converter.schemas.enable", "false"),
        ];
        let worker = Worker::standalone(&format!("embedded:{}", plugins.file("data")), &settings);

        Shop { style, worker, postgres, api_port: free_port(), plugins }
    }

    fn start_api(&self) -> Child {
        let arguments = [format!("{DIRECTORY}/api.py"), self.api_port.to_string()];

        Command::new("python3").args(arguments).kill_on_drop(true).spawn().unwrap()
    }

    async fn start_worker(&mut self, put_tolerance: &str) {
        self.worker.start();
        self.worker.ready().await;

        let [orders, lookup, copies] = ["Orders", "Lookup", "Copies"].map(|name| format!("{}{name}", self.style));
        let database = format!("postgresql://postgres@127.0.0.1:{}/shop", self.postgres.port);
        let api = format!("http://127.0.0.1:{}", self.api_port);

        let common = [
            ("url", &*database),
            ("errors.tolerance", "all"),
            ("errors.retry.delay.max.ms", "500"),
            ("errors.deadletterqueue.topic.name", "letters"),
            ("errors.deadletterqueue.topic.replication.factor", "1"),
        ];
        let source = [("connector.class", &*orders), ("topic", "orders")];
        let sink = [
            ("connector.class", &*copies),
            ("topics", "orders"),
            ("errors.put.tolerance", put_tolerance),
            ("transforms", "lookup"),
            ("transforms.lookup.type", &*lookup),
            ("transforms.lookup.url", &*api),
        ];
        self.worker.put_config("source", &[&common[..], &source].concat()).await;
        self.worker.put_config("sink", &[&common[..], &sink].concat()).await;
    }

    fn add(&self, ids: RangeInclusive<u32>, row: &str) {
        let ids = format!("generate_series({}, {})", ids.start(), ids.end());

        self.postgres.run_in("shop", &format!("INSERT INTO orders SELECT {ids}, {row}; NOTIFY orders"));
    }

    async fn wait_for_insert(&self, id: u32) {
        let is_inserted = async || self.plugins.lines("shop/inserted").contains(&id.to_string());

        self.worker.eventually(&format!("row {id} is inserted"), is_inserted).await;
    }

    /// Makes the sink commit, and checks that it has copied exactly the good rows.
    async fn check_copies(&self) {
        let ids = |rows: &str| self.postgres.run_in("shop", &format!("SELECT DISTINCT id FROM {rows} ORDER BY id"));
        let expected = ids("orders WHERE name = 'good'");

        self.worker.call_ok("PUT", "/connectors/sink/pause").await;
        self.worker.eventually("the good rows are copied", async || ids("copies") == expected).await;
        self.worker.call_ok("PUT", "/connectors/sink/resume").await;
    }
}

async fn copy_through_faults(style: &'static str) {
    let mut shop = Shop::new(style).await;
    let mut api = shop.start_api();
    shop.add(1..=20, GOOD);
    shop.start_worker("none").await;
    shop.wait_for_insert(20).await;

    // A bad row fails the sink, and an operator skips it.
    shop.add(21..=21, TOO_LONG);
    shop.add(22..=40, GOOD);
    wait_for_text(&shop.worker, "/connectors/sink/status", "FAILED").await;
    run(Command::new(binary()).args(["offsets", "sink", "--skip-failed", "--yes", "--url", shop.worker.url()])).await;
    shop.wait_for_insert(40).await;
    shop.check_copies().await;

    // The API is down.
    api.kill().await.unwrap();
    shop.add(41..=60, GOOD);
    wait_for_text(&shop.worker, "/connectors/sink/status", "ConnectError").await;
    let _api = shop.start_api();
    shop.wait_for_insert(60).await;

    // The database ends all sessions, and rejects new ones for a while.
    shop.postgres.run("ALTER DATABASE shop ALLOW_CONNECTIONS false");
    shop.postgres.run("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = 'shop'");
    let record = json!({"records": [{"value": r#"{"id": 61, "name": "good", "status": 200}"#}]});
    shop.worker.call("POST", "/topics/orders/records", Some(&record)).await.unwrap();
    wait_for_text(&shop.worker, "/connectors/source/status", "cannot read from the source").await;
    wait_for_text(&shop.worker, "/connectors/sink/status", "RetriableError").await;

    shop.postgres.run("ALTER DATABASE shop ALLOW_CONNECTIONS true");
    shop.add(61..=80, GOOD);
    shop.wait_for_insert(80).await;
    shop.check_copies().await;

    // The worker is killed. The source has committed before that, so only the sink can make up for its loss.
    shop.add(81..=100, GOOD);
    shop.wait_for_insert(100).await;
    shop.worker.call_ok("POST", "/connectors/source/tasks/0/restart").await;
    wait_for_text(&shop.worker, "/connectors/source/offsets", "100").await;
    shop.worker.kill().await;
    shop.start_worker("all").await;
    shop.add(101..=110, GOOD);
    shop.wait_for_insert(110).await;

    // Each step skips a bad row by itself.
    for (id, row) in (111..).zip([NOT_A_NUMBER, NOT_FOUND, TOO_LONG]) {
        shop.add(id..=id, row);
    }
    shop.add(114..=120, GOOD);
    shop.wait_for_insert(120).await;
    shop.check_copies().await;

    for text in ["NaN", "gone", "too long"] {
        wait_for_text(&shop.worker, "/topics/letters/records", text).await;
    }
    let letters = get_json(&shop.worker, "/topics/letters/records").await.to_string();
    assert!(!letters.contains("good"), "{letters}");
}

#[tokio::test]
#[ignore = "slow: installs Python packages"]
async fn psycopg_and_httpx_lose_nothing() {
    copy_through_faults("Plain").await;
}

#[tokio::test]
#[ignore = "slow: installs Python packages"]
async fn asyncio_clients_lose_nothing() {
    copy_through_faults("Async").await;
}

#[tokio::test]
#[ignore = "slow: installs Python packages"]
async fn values_and_exceptions_of_libraries_are_understood() {
    let mut tests = Command::new(interpreter().await);
    tests.args(["-B", "-m", "unittest"]).current_dir(DIRECTORY).env("PYTHONPATH", "../../sdk/python");

    run(&mut tests).await;
}
