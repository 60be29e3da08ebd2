//! Provides a source database, and a copy of it.

use crate::support::copy_worker::CopyWorker;
use crate::support::lake::{FREQUENT_COMMITS, Lake, SOURCE_NAMES};
use crate::support::mariadb::{MariaDb, is_mysql, logging_server};
use crate::support::postgres::postgres;
use crate::support::unique;

/// These statements are not logged, so that any server can become a replica of another.
const SETUP: &str = "
    SET sql_log_bin = 0;
    CREATE DATABASE shop COLLATE utf8mb4_general_ci;
    CREATE USER admin@'127.0.0.1' IDENTIFIED BY 'secret', copier@'127.0.0.1' IDENTIFIED BY 'secret';
    GRANT ALL ON *.* TO admin@'127.0.0.1';
    GRANT SELECT, LOCK TABLES, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO copier@'127.0.0.1'";

/// The database `shop` on a dedicated server. The user `copier` may only capture it, and `admin` may do anything.
pub struct Shop {
    pub server: MariaDb,
}

impl Shop {
    /// Starts a server with additional command-line options.
    pub fn start(options: &[&str]) -> Shop {
        Shop::on(logging_server(options))
    }

    pub fn on(server: MariaDb) -> Shop {
        server.run(SETUP);

        Shop { server }
    }

    /// Runs statements in one session, and returns a line of tab-separated values for each row.
    pub fn run(&self, sql: &str) -> String {
        self.try_run(sql).unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    pub fn try_run(&self, sql: &str) -> Result<String, String> {
        self.server.try_run(&format!("USE shop; SET time_zone = '+00:00'; {sql}"))
    }

    pub fn url(&self, user: &str) -> String {
        let scheme = if is_mysql() { "mysql" } else { "mariadb" };

        format!("{scheme}://{user}:secret@127.0.0.1:{}/shop", self.server.port)
    }
}

pub enum Target {
    /// A database on the shared server.
    Postgres(String),
    Iceberg(Lake),
}

impl Target {
    pub fn postgres() -> Target {
        let name = unique("copy").replace('-', "_");
        postgres().run(&format!("CREATE DATABASE {name}"));

        Target::Postgres(name)
    }

    pub fn iceberg() -> Target {
        Target::Iceberg(Lake::create())
    }
}

/// A worker, a source database, and an empty target.
pub struct Pipeline {
    pub copy: CopyWorker,
    pub shop: Shop,
    pub target: Target,
}

impl Pipeline {
    pub async fn new(server_options: &[&str]) -> Pipeline {
        Pipeline::with_target(server_options, Target::postgres()).await
    }

    pub async fn with_target(server_options: &[&str], target: Target) -> Pipeline {
        let copy = CopyWorker::launch("shop", "");
        let shop = Shop::start(server_options);

        copy.worker.ready().await;
        Pipeline { copy, shop, target }
    }

    /// Creates only `copy-source`, which writes JSON with schemas to the topics `copy.shop.TABLE`.
    pub async fn create_source(&self, settings: &[(&str, &str)]) {
        let port = self.shop.server.port.to_string();
        let defaults = [
            ("connector.class", connect_mysql_cdc::PLUGIN.class),
            ("database.hostname", "127.0.0.1"),
            ("database.port", &port),
            ("database.user", "copier"),
            ("database.password", "secret"),
            ("database.include.list", "shop"),
            ("topic.prefix", "copy"),
            ("key.converter", "org.apache.kafka.connect.json.JsonConverter"),
            ("value.converter", "org.apache.kafka.connect.json.JsonConverter"),
        ];

        self.copy.worker.put_config("copy-source", &[&defaults, settings].concat()).await;
    }

    /// Creates a copy, without waiting for its rows.
    pub async fn replicate(&self, options: &[&str]) {
        let mut options = options.to_vec();
        if matches!(self.target, Target::Iceberg(_)) {
            options.extend([FREQUENT_COMMITS, SOURCE_NAMES]);
        }

        self.copy.create_copy(&self.shop.url("copier"), &self.target_url(), &options).await;
    }

    pub fn target_url(&self) -> String {
        match &self.target {
            Target::Postgres(name) => format!("postgres://postgres@127.0.0.1:{}/{name}", postgres().port),
            Target::Iceberg(lake) => lake.url(),
        }
    }

    /// Runs statements on the target, and returns a line of `|`-separated values for each row.
    pub fn on_target(&self, sql: &str) -> Result<String, String> {
        match &self.target {
            Target::Postgres(name) => postgres().psql(name, sql),
            Target::Iceberg(lake) => lake.execute(sql),
        }
    }

    /// Waits until a query of the target returns `expected`.
    pub async fn await_target(&self, query: &str, expected: &str) {
        let is_expected = async || self.on_target(query).is_ok_and(|rows| rows == expected);

        assert!(
            self.copy.reaches(is_expected).await,
            "{query}: expected {expected:?}, got {:?}",
            self.on_target(query)
        );
    }

    /// Waits until all tables stream, and neither connector has a problem.
    pub async fn await_healthy(&self) {
        assert!(
            self.copy.reaches(async || self.copy.is_healthy().await).await,
            "the connectors did not become healthy"
        );
    }
}
