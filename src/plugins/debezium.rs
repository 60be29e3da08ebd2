//! Makes Debezium's JARs sources of a database copy.

#[cfg(any(test, not(feature = "changes")))]
pub(super) mod postgres;

use connect_api::Props;
use connect_copy::settings::{Recommended, Settings, set};
use connect_copy::table_list::literal;
use connect_copy::{CopyConnector, CopySource, Endpoint, NewCopy, TopicStorage, UrlForm, check, server};
use connect_database_url::{Client, DatabaseUrl, DriverOptions, Product};
use connect_rest_model::{CheckOutcome, ConnectionCheck, PlannedConnector, ReplicationDatabase};

pub(super) const MYSQL: BinlogSource = BinlogSource {
    product: Product::MySql,
    class: "io.debezium.connector.mysql.MySqlConnector",
    jar: "debezium-mysql",
};

pub(super) const MARIADB: BinlogSource = BinlogSource {
    product: Product::MariaDb,
    class: "io.debezium.connector.mariadb.MariaDbConnector",
    jar: "debezium-mariadb",
};

const HOST: &str = "database.hostname";
const PASSWORD: &str = "database.password";
const DATABASES: &str = "database.include.list";
const HISTORY: &str = "schema.history.internal";

const GENERAL: Settings = &[
    ("bigint.unsigned.handling.mode", "precise"),
    // The defaults move the years before 100 to the present, and replace an unreadable value with NULL.
    ("enable.time.adjuster", "false"),
    ("event.converting.failure.handling.mode", "fail"),
];

const ONE_DATABASE: Settings = &[
    ("include.schema.changes", "false"),
    ("schema.history.internal.store.only.captured.databases.ddl", "true"),
    // Heartbeats advance the offset while only other databases change.
    ("heartbeat.interval.ms", "5000"),
];

/// Without these, MySQL's driver guesses the server's zone from an abbreviation such as `CST`. The snapshot then shifts
/// each `TIMESTAMP`, or does not start.
const MYSQL_UTC_SESSION: Settings =
    &[("driver.connectionTimeZone", "+00:00"), ("driver.forceConnectionTimeZoneToSession", "true")];

const LIMITATIONS: &str = "A copy on Debezium's connector can be wrong without being named: it misses cascading foreign \
                           keys and migrations that rewrite rows, changes some values, and cannot copy a table again. \
                           To use the built-in source instead, create the copy with --managed. If it exists already, \
                           end it first with `connect-node delete`.";

pub(super) struct BinlogSource {
    product: Product,
    class: &'static str,
    jar: &'static str,
}

impl CopyConnector for BinlogSource {
    fn title(&self) -> &'static str {
        "Debezium's connector"
    }

    fn classes(&self) -> &[&'static str] {
        std::slice::from_ref(&self.class)
    }

    fn jar(&self) -> Option<&'static str> {
        Some(self.jar)
    }

    fn url_forms(&self) -> Vec<UrlForm> {
        vec![self.product.into()]
    }

    fn product_of(&self, url: &str) -> Option<&'static str> {
        Product::of_url(url).filter(|product| *product == self.product).map(Product::name)
    }

    fn recommended(&self) -> Recommended {
        Recommended::debezium_source()
            .with_general(GENERAL)
            .with_copy_only(ONE_DATABASE)
            .explained("Send heartbeats but no schema changes, and keep the history of the captured databases only.")
    }

    fn identity_settings(&self) -> &'static [&'static str] {
        &[HOST, "database.port", DATABASES]
    }

    fn location(&self, config: &Props) -> String {
        server::source_location(self.product, config, config.get(DATABASES).map_or("", String::as_str))
    }

    fn password_setting(&self) -> Option<&'static str> {
        Some(PASSWORD)
    }

    /// Debezium's validation reports every failed login under the host name.
    fn is_rejected_login(&self, check: &ConnectionCheck) -> bool {
        match check.setting.as_deref() {
            Some(HOST) => check.message.contains("Access denied"),
            setting => setting == Some(PASSWORD),
        }
    }
}

impl CopySource for BinlogSource {
    fn endpoint(&self, database: &ReplicationDatabase) -> Result<Endpoint, String> {
        server::endpoint(database, configure)
    }

    fn limitations(&self) -> Option<&'static str> {
        cfg!(feature = "mysql-changes").then_some(LIMITATIONS)
    }

    fn plan(&self, copy: &NewCopy<'_>, source: &mut PlannedConnector) {
        // Real servers usually have small IDs.
        let server_id = (1_000_000_000 + copy.id % 1_000_000_000).to_string();

        set(&mut source.config, &[("database.server.id", &server_id), (DATABASES, &literal(&copy.source.database))]);
        set(&mut source.config, &[("topic.heartbeat.prefix", &format!("{}-heartbeat", copy.name))]);

        // The server may not know the name of a zone that the user has chosen for the driver.
        let mut given = copy.source.settings.keys().chain(copy.requested.keys());
        let has_own_zone = given.any(|setting| setting.to_ascii_lowercase().contains("connectiontimezone"));
        if self.product == Product::MySql && !has_own_zone {
            set(&mut source.config, MYSQL_UTC_SESSION);
        }

        source.creates.push("nothing in the database, but the first snapshot briefly locks its tables".to_owned());
        add_schema_history(copy, source);
    }

    #[cfg(feature = "mysql-changes")]
    fn reader(&self) -> Option<connect_copy::OpenSource> {
        Some(connect_mysql_cdc::jar_verification_source)
    }
}

fn configure(url: &DatabaseUrl, endpoint: &mut Endpoint) {
    let DriverOptions { parameters, truststore, problems, .. } = DriverOptions::new(url, Client::Debezium);
    endpoint.problems = problems;

    // Debezium cannot use a socket.
    let mut location = url.location.clone();
    location.socket = None;
    endpoint.location = location.to_string();

    let setting = |parameter: &str| match parameter {
        "sslMode" => "database.ssl.mode".to_owned(),
        _ => format!("driver.{parameter}"),
    };

    endpoint.settings.extend(parameters.iter().map(|(name, value)| (setting(name), value)));
    endpoint.settings.extend(server::source_connection(url));
    endpoint.settings.extend(truststore.map(|file| ("database.ssl.truststore".to_owned(), file)));
}

fn add_schema_history(copy: &NewCopy<'_>, source: &mut PlannedConnector) {
    let PlannedConnector { config, creates, checks, .. } = source;

    match copy.topics {
        TopicStorage::Memory => set(config, &[(HISTORY, "io.debezium.relational.history.MemorySchemaHistory")]),
        TopicStorage::Directory(directory) => {
            let file = format!("{directory}/{}.schema-history", copy.name);
            set(config, &[(HISTORY, "io.debezium.storage.file.history.FileSchemaHistory")]);
            set(config, &[("schema.history.internal.file.filename", &file)]);
            creates.push(format!("the file {file}"));
        }
        TopicStorage::Kafka { servers, is_secured } => {
            let topic = format!("{}-schema-history", copy.name);
            set(config, &[("schema.history.internal.kafka.bootstrap.servers", servers)]);
            set(config, &[("schema.history.internal.kafka.topic", &topic)]);
            set(config, &[("schema.history.internal.kafka.query.timeout.ms", "60000")]);
            creates.push(format!("the topic {topic}"));

            // The worker's own login must not end up in a connector's configuration.
            if is_secured && !copy.requested.keys().any(|setting| setting.starts_with(HISTORY)) {
                let message = "Debezium connects to Kafka itself, and does not get the worker's security settings";
                let remedy = format!("Pass them as the source settings {HISTORY}.producer.* and {HISTORY}.consumer.*.");
                checks.push(check(CheckOutcome::Failure, "schema history", message, &remedy));
            }
        }
    }
}
