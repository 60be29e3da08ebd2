//! Runs the same steps for each pair of a source and a target. The two in memory join the worker only through its list
//! of sources and targets.

#[cfg(feature = "slow-tests")]
mod blocks;
mod memory;
mod memory_source;
mod memory_target;
mod sql;

use connect_node::plugins::Registry;
use serde_json::json;

use super::{Finished, run};
use crate::support::node::{Setup, TestNode};

macro_rules! pair {
    ($command:literal $(#[$attribute:meta])* $name:ident: $source:expr => $target:expr) => {
        #[tokio::test(flavor = "multi_thread")]
        $(#[$attribute])*
        async fn $name() {
            check_pair($command, &$source, &$target).await;
        }
    };
    (quick $($pair:tt)*) => {
        pair!("replicate" $($pair)*);
    };
    (slow $($pair:tt)*) => {
        pair!("replicate" #[ignore = "slow: runs in .ci/full"] $($pair)*);
    };
    (blocks $($pair:tt)*) => {
        pair!("copy" #[ignore = "slow: runs in .ci/full"] $($pair)*);
    };
}

pair!(quick memory_to_memory: memory_source::create() => memory_target::create());
pair!(slow memory_to_sqlite: memory_source::create() => sql::sqlite());
pair!(slow postgres_to_memory: sql::postgres() => memory_target::create());
pair!(slow postgres_to_postgres: sql::postgres() => sql::postgres());
pair!(slow postgres_to_mariadb: sql::postgres() => sql::mariadb());
pair!(slow postgres_to_sqlite: sql::postgres() => sql::sqlite());
pair!(slow mysql_to_memory: sql::mysql() => memory_target::create());
pair!(slow mysql_to_postgres: sql::mysql() => sql::postgres());
pair!(slow mysql_to_mysql: sql::mysql() => sql::mysql());
pair!(slow mysql_to_sqlite: sql::mysql() => sql::sqlite());
pair!(slow #[cfg(feature = "iceberg")] memory_to_iceberg: memory_source::create() => sql::iceberg());
pair!(slow #[cfg(feature = "iceberg")] postgres_to_iceberg: sql::postgres() => sql::iceberg());
pair!(slow #[cfg(feature = "iceberg")] mysql_to_iceberg: sql::mysql() => sql::iceberg());

pair!(blocks blocks_from_postgres_to_postgres: sql::postgres() => sql::postgres());
pair!(blocks blocks_from_postgres_to_mariadb: sql::postgres() => sql::mariadb());
pair!(blocks blocks_from_postgres_to_sqlite: sql::postgres() => sql::sqlite());
pair!(blocks blocks_from_mysql_to_postgres: sql::mysql() => sql::postgres());
pair!(blocks blocks_from_mysql_to_mysql: sql::mysql() => sql::mysql());
pair!(blocks blocks_from_mysql_to_sqlite: sql::mysql() => sql::sqlite());
pair!(blocks #[cfg(feature = "iceberg")] blocks_from_postgres_to_iceberg: sql::postgres() => sql::iceberg());
pair!(blocks #[cfg(feature = "iceberg")] blocks_from_mysql_to_iceberg: sql::mysql() => sql::iceberg());

/// The only table. It has the key `id` and the column `note`.
const TABLE: &str = "orders";

/// A new, empty database.
trait Database {
    fn url(&self) -> String;
    fn insert(&self, id: i64, note: &str);
    fn update(&self, id: i64, note: &str);
    fn delete(&self, id: i64);
}

trait SourceDatabase: Database {
    /// Returns the connector's name for the table.
    fn create_table(&self) -> String;
}

trait TargetDatabase: Database {
    /// Returns each row as `ID=NOTE`, in the order of the keys. A missing table has none.
    fn rows(&self) -> Vec<String>;
    fn drop_table(&self);

    /// Returns additional options for `replicate`.
    fn options(&self) -> &[&str] {
        &[]
    }
}

/// `command` is `replicate` or `copy`.
async fn check_pair(command: &str, source: &dyn SourceDatabase, target: &dyn TargetDatabase) {
    let registry = Registry::built_in()
        .with([memory_source::PLUGIN, memory_target::PLUGIN])
        .with_copy_source(&memory_source::MemorySource)
        .with_copy_target(&memory_target::MemoryTarget);

    let node = Setup::memory().launch_with(registry);
    node.ready().await;

    let pair = Pair { command, node, source, target, table: source.create_table() };
    pair.first_copy_is_complete_after_the_wait().await;
    if command == "replicate" {
        pair.repeated_command_finds_the_recommended_settings().await;
    }
    pair.changes_arrive().await;
    pair.repeated_copy_removes_stale_rows().await;
    pair.differences_are_found_and_repaired().await;
    pair.dropped_table_returns().await;

    pair.run(&["delete", "shop-*", "--yes", "--drop-resources"]).await.expect(0, &[]);
}

/// The rows after [`Pair::changes_arrive`].
const CHANGED_ROWS: [&str; 3] = ["2=paid", "3=new", "4=late"];

struct Pair<'a> {
    command: &'a str,
    node: TestNode,
    source: &'a dyn SourceDatabase,
    target: &'a dyn TargetDatabase,
    table: String,
}

impl Pair<'_> {
    async fn first_copy_is_complete_after_the_wait(&self) {
        (1..=3).for_each(|id| self.source.insert(id, "new"));

        self.replicate("--yes").await.expect(0, &["Created the connectors", "has caught up"]);
        assert_eq!(self.target.rows(), ["1=new", "2=new", "3=new"]);
    }

    async fn repeated_command_finds_the_recommended_settings(&self) {
        let printed = self.replicate("--print").await.expect(0, &["shop-source exists", "shop-sink exists"]).json();
        let served = self.node.get("/replications/plugins").await;

        for (side, config) in [("sources", &printed[0]["config"]), ("targets", &printed[1]["config"])] {
            let plugins = served.body.json()[side].as_array().unwrap();
            let plugin = plugins.iter().find(|plugin| plugin["classes"][0] == config["connector.class"]).unwrap();
            assert_eq!(plugin["copy_settings"]["value.converter"], config["value.converter"]);

            for (name, value) in ["settings", "copy_settings"].iter().flat_map(|set| plugin[set].as_object().unwrap()) {
                assert_eq!(config[name], *value, "{name}");
            }
        }
    }

    async fn changes_arrive(&self) {
        self.source.delete(1);
        self.source.update(2, "paid");
        self.source.insert(4, "late");

        self.await_equal("the changes have arrived").await;
    }

    async fn repeated_copy_removes_stale_rows(&self) {
        self.damage_target();

        self.run(&["snapshot", "shop-source", &self.table]).await.expect(0, &[]);
        self.await_equal("the table has been copied again").await;
    }

    async fn differences_are_found_and_repaired(&self) {
        self.run(&["verify", "shop-sink"]).await.expect(0, &["The copy of 1 table is equal."]);
        self.damage_target();

        let result = self.run(&["verify", "shop-sink", "--repair", "--json"]).await.expect(0, &[]).json();
        let found = &result["before_repair"][0];
        assert_eq!(json!([found["missing"], found["extra"], found["changed"]]), json!([1, 1, 1]), "{result:#}");
        assert_eq!(self.target.rows(), CHANGED_ROWS);
    }

    async fn dropped_table_returns(&self) {
        self.target.drop_table();
        self.await_equal("the dropped table has returned").await;

        let is_healthy = async || self.run(&["status"]).await.shows(0, &["2 healthy"]);
        self.node.until("no mark is left", is_healthy).await;
    }

    fn damage_target(&self) {
        self.target.delete(2);
        self.target.update(3, "wrong");
        self.target.insert(9, "stale");
    }

    async fn await_equal(&self, what: &str) {
        self.node.until(what, async || self.target.rows() == CHANGED_ROWS).await;
    }

    async fn replicate(&self, option: &str) -> Finished {
        let command = [self.command, &self.source.url(), &self.target.url(), "--name=shop", "--wait=1m", option];

        self.run(&[&command, self.target.options()].concat()).await
    }

    async fn run(&self, arguments: &[&str]) -> Finished {
        run(&self.node.url, arguments).await
    }
}
