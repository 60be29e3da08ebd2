//! Derives the two connectors of a copy from a request and the worker's settings. It does no I/O.

use connect_api::{CapturedTables, Props};
use connect_config::WorkerConfig;
use connect_database_url::{DatabaseUrl, Product};
use connect_rest_model::{CheckOutcome, ConnectionCheck, PlannedConnector, ReplicationPlan, ReplicationRequest};
use twox_hash::XxHash3_64;

use super::connection::{PlannedConnection, SOURCE_SOCKET, TABLE_NAME_FORMAT, TARGET_SOCKET};
use super::table_list::{include_list, literal};

pub(super) const TABLE_LIST: &str = "table.include.list";

/// The name of the checks of a URL.
pub(super) const URL_CHECK: &str = "URL";

/// Leaves room for a suffix within the 63 bytes of a slot's name.
const NAME_BYTES_MAX: usize = 40;

/// The number of copies of one database that get a name by default.
const DEFAULT_NAMES_MAX: usize = 100;

/// The size limit of a change event, 64 MiB. Brokers accept requests of 100 MiB by default.
const RECORD_BYTES_MAX: &str = "67108864";

const JSON_CONVERTER: &str = "org.apache.kafka.connect.json.JsonConverter";

const COMMON: &[(&str, &str)] = &[
    ("tasks.max", "1"),
    ("key.converter", JSON_CONVERTER),
    ("key.converter.schemas.enable", "true"),
    ("key.converter.replace.null.with.default", "false"),
    ("value.converter", JSON_CONVERTER),
    ("value.converter.schemas.enable", "true"),
    ("value.converter.replace.null.with.default", "false"),
];

const SOURCE: &[(&str, &str)] = &[
    ("skipped.operations", "none"),
    ("tombstones.on.delete", "false"),
    ("decimal.handling.mode", "precise"),
    ("column.propagate.source.type", ".*"),
    ("producer.override.max.request.size", RECORD_BYTES_MAX),
    ("producer.override.compression.type", "lz4"),
    // A truncation is ordered only within a partition, and has no key for compaction.
    ("topic.creation.default.partitions", "1"),
    ("topic.creation.default.cleanup.policy", "delete"),
    ("topic.creation.default.replication.factor", "-1"),
    ("topic.creation.default.max.message.bytes", RECORD_BYTES_MAX),
];

const POSTGRES_SOURCE: &[(&str, &str)] = &[
    ("connector.class", "io.debezium.connector.postgresql.PostgresConnector"),
    ("plugin.name", "pgoutput"),
    ("publication.autocreate.mode", "filtered"),
    ("provide.table.definitions", "true"),
    ("publication.skip.keyless.tables", "true"),
    ("message.key.skip.nullable.indexes", "true"),
    ("publish.via.partition.root", "true"),
    ("include.unknown.datatypes", "true"),
    // An unconvertible value marks its table. By default, it would stop all tables.
    ("event.converting.failure.handling.mode", "warn"),
    // The default converts months to an average number of days.
    ("interval.handling.mode", "string"),
    ("status.update.interval.ms", "2000"),
    ("post.processors", "reselect"),
    ("post.processors.reselect.type", "io.debezium.processors.reselect.ReselectColumnsPostProcessor"),
    ("post.processors.reselect.reselect.null.values", "false"),
    ("snapshot.automatic", "true"),
    ("snapshot.max.threads", "4"),
    // Schemas and metadata would otherwise be most of each record.
    ("key.converter.schemas.compress", "true"),
    ("value.converter.schemas.compress", "true"),
    ("compact.envelope", "true"),
    ("extended.headers.enabled", "false"),
];

const BINLOG_SOURCE: &[(&str, &str)] = &[
    ("bigint.unsigned.handling.mode", "precise"),
    // The defaults move the years before 100 to the present, and replace an unreadable value with NULL.
    ("enable.time.adjuster", "false"),
    ("event.converting.failure.handling.mode", "fail"),
    ("include.schema.changes", "false"),
    ("schema.history.internal.store.only.captured.databases.ddl", "true"),
    // Heartbeats advance the offset while only other databases change.
    ("heartbeat.interval.ms", "5000"),
];

/// Without these, MySQL's driver guesses the server's zone from an abbreviation such as `CST`. The snapshot then shifts
/// each `TIMESTAMP`, or does not start.
const MYSQL_UTC_SESSION: &[(&str, &str)] =
    &[("driver.connectionTimeZone", "+00:00"), ("driver.forceConnectionTimeZoneToSession", "true")];

const SINK: &[(&str, &str)] = &[
    ("connector.class", "io.confluent.connect.jdbc.JdbcSinkConnector"),
    ("insert.mode", "replicate"),
    ("key.converter.allow.long.strings", "true"),
    ("value.converter.allow.long.strings", "true"),
    // Each batch is one transaction in the target.
    ("consumer.override.max.poll.records", "2000"),
    // A change waits for two batches and all prefetched records, which may be the backlog of another table.
    ("consumer.override.queued.min.messages", "2000"),
    ("consumer.override.max.partition.fetch.bytes", "200000"),
    // Each table's topic appears with its first event.
    ("consumer.override.metadata.max.age.ms", "2000"),
];

/// A valid request.
pub(super) struct Planner<'a> {
    request: &'a ReplicationRequest,
    worker: &'a WorkerConfig,
    pub source: PlannedConnection,
    pub target: PlannedConnection,
    include_list: Option<String>,
}

impl<'a> Planner<'a> {
    pub(super) fn new(request: &'a ReplicationRequest, worker: &'a WorkerConfig) -> Result<Self, String> {
        let source = DatabaseUrl::parse(&request.source.url).map_err(|error| format!("the source URL {error}"))?;
        let target = DatabaseUrl::parse(&request.target.url).map_err(|error| format!("the target URL {error}"))?;

        if source.product() == Product::Sqlite {
            return Err("SQLite has no log of changes, so the source must be PostgreSQL, MySQL or MariaDB".into());
        }
        if source.location.is_same_database(&target.location) {
            return Err("the target is the source database itself; choose another database".into());
        }

        let is_valid = |name: &str| (1..=NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(is_name_character);
        if !request.name.as_deref().is_none_or(is_valid) {
            return Err(format!("the name must have 1 to {NAME_BYTES_MAX} letters, digits, hyphens and underscores"));
        }

        Planner::with_urls(request, worker, source, target)
    }

    /// Returns the planner that finds a copy which version 0.4 has created for the same request.
    pub(super) fn with_former_locations(&self) -> Result<Self, String> {
        let [source, target] = [&self.source, &self.target].map(|it| it.url.with_former_location());

        Planner::with_urls(self.request, self.worker, source, target)
    }

    fn with_urls(
        request: &'a ReplicationRequest,
        worker: &'a WorkerConfig,
        source: DatabaseUrl,
        target: DatabaseUrl,
    ) -> Result<Self, String> {
        let product = source.product();
        let schema = if product == Product::Postgres { "public".to_owned() } else { source.location.database() };
        let include_list = request.tables.as_deref().map(|list| include_list(list, &schema)).transpose()?;

        let source = PlannedConnection::source(source, &request.source);
        let target = PlannedConnection::target(target, &request.target, product);

        Ok(Planner { request, worker, source, target, include_list })
    }

    /// Returns the names that the copy may have, the preferred one first.
    pub(super) fn names(&self) -> Vec<String> {
        if let Some(name) = &self.request.name {
            return vec![name.clone()];
        }

        let mut base = self.source.url.location.database().replace(|character| !is_name_character(character), "_");
        base.truncate(NAME_BYTES_MAX - format!("_{DEFAULT_NAMES_MAX}").len());

        let numbered = (2..=DEFAULT_NAMES_MAX).map(|number| format!("{base}_{number}"));
        std::iter::once(base.clone()).chain(numbered).collect()
    }

    /// Returns the short name of the plugin that the source needs, unless it is built in.
    pub(super) fn source_plugin(&self) -> Option<String> {
        (self.source.url.product() != Product::Postgres)
            .then(|| format!("debezium-{}", self.source.url.product().scheme()))
    }

    pub(super) fn has_file_target(&self) -> bool {
        self.target.url.product() == Product::Sqlite
    }

    /// Returns the plan. Its configurations still have their secrets.
    pub(super) fn plan(&self, name: &str) -> ReplicationPlan {
        let source = self.finish(self.plan_source(name), &self.request.source.settings);
        let sink = self.finish(self.plan_sink(name), &self.request.target.settings);

        ReplicationPlan { name: name.to_owned(), source, sink }
    }

    /// Withdraws the schema of the target's URL if it would merge several schemas, or become a part of each name.
    pub(super) fn check_target_schema(&self, sink: &mut PlannedConnector, source: &CapturedTables) {
        let settings = &self.request.target.settings;
        if sink.exists || settings.contains_key(TABLE_NAME_FORMAT) {
            return;
        }

        let reason = if source.tables.windows(2).any(|pair| pair[0].0 != pair[1].0) {
            "the source's tables are in several schemas"
        } else if settings.get("table.name.normalize").is_some_and(|value| value.trim().eq_ignore_ascii_case("true")) {
            "table.name.normalize is set"
        } else {
            return;
        };

        if sink.config.remove(TABLE_NAME_FORMAT).is_some() {
            let message = format!("the schema in the URL is not applied, because {reason}");
            let remedy = "Choose the names with the sink setting table.name.format.";
            sink.checks.push(check(CheckOutcome::Warning, URL_CHECK, &message, remedy));
        }
    }

    fn plan_source(&self, name: &str) -> PlannedConnector {
        let location = &self.source.url.location;
        let mut source = connector(format!("{name}-source"), &self.source, SOURCE);

        set(&mut source, &[("topic.prefix", name)]);
        if let Some(list) = &self.include_list {
            set(&mut source, &[(TABLE_LIST, list)]);
        }

        // Slots and replica IDs must be unique on the server, which other clusters may read too.
        let identity = format!("{} {name} {location} {}", self.worker.group_id, self.target.url.location);
        let id = XxHash3_64::oneshot(identity.as_bytes()) as u32;
        match location.product {
            Product::Postgres => self.add_slot(&mut source, name, id),
            _ => self.add_binlog(&mut source, name, id),
        }

        source.creates.push(format!("a topic {name}.* for each table"));
        if !self.worker.topic_creation_enable {
            let message = "the worker has topic.creation.enable=false, so topics get the brokers' defaults";
            let remedy = "Create each topic with one partition, and with room for the largest row.";
            source.checks.push(check(CheckOutcome::Warning, "topics", message, remedy));
        }
        source
    }

    fn add_slot(&self, source: &mut PlannedConnector, name: &str, id: u32) {
        let slot = self.request.source.settings.get("slot.name").cloned();
        let slot = slot.unwrap_or_else(|| format!("copy_{}_{id:08x}", name.to_ascii_lowercase().replace('-', "_")));
        let publication = self.request.source.settings.get("publication.name").unwrap_or(&slot);

        set(source, POSTGRES_SOURCE);
        set(
            source,
            &[
                ("database.dbname", &self.source.url.location.database()),
                ("slot.name", &slot),
                ("publication.name", &slot),
            ],
        );

        source.creates.push(format!("the replication slot {slot}, which retains WAL until it is read or dropped"));
        source.creates.push(format!("the publication {publication}"));
    }

    fn add_binlog(&self, source: &mut PlannedConnector, name: &str, id: u32) {
        let class = match self.source.url.product() {
            Product::MariaDb => "io.debezium.connector.mariadb.MariaDbConnector",
            _ => "io.debezium.connector.mysql.MySqlConnector",
        };
        // Real servers usually have small IDs.
        let server_id = (1_000_000_000 + id % 1_000_000_000).to_string();

        set(source, BINLOG_SOURCE);
        set(source, &[("connector.class", class), ("database.server.id", &server_id)]);
        set(source, &[("database.include.list", &literal(&self.source.url.location.database()))]);
        set(source, &[("topic.heartbeat.prefix", &format!("{name}-heartbeat"))]);

        // The server may not know the name of a zone that the user has chosen for the driver.
        let mut given = self.source.settings.keys().chain(self.request.source.settings.keys());
        let has_own_zone = given.any(|setting| setting.to_ascii_lowercase().contains("connectiontimezone"));
        if self.source.url.product() == Product::MySql && !has_own_zone {
            set(source, MYSQL_UTC_SESSION);
        }

        source.creates.push("nothing in the database, but the first snapshot briefly locks its tables".to_owned());
        self.add_schema_history(source, name);
    }

    fn add_schema_history(&self, source: &mut PlannedConnector, name: &str) {
        const HISTORY: &str = "schema.history.internal";

        let servers = &self.worker.bootstrap_servers;
        if let Some(directory) = servers.strip_prefix("embedded:") {
            let file = format!("{directory}/{name}.schema-history");
            set(source, &[(HISTORY, "io.debezium.storage.file.history.FileSchemaHistory")]);
            set(source, &[("schema.history.internal.file.filename", &file)]);
            source.creates.push(format!("the file {file}"));
            return;
        }
        if connect_backend::is_single_process(servers) {
            return set(source, &[(HISTORY, "io.debezium.relational.history.MemorySchemaHistory")]);
        }

        let topic = format!("{name}-schema-history");
        set(source, &[("schema.history.internal.kafka.bootstrap.servers", servers)]);
        set(source, &[("schema.history.internal.kafka.topic", &topic)]);
        set(source, &[("schema.history.internal.kafka.query.timeout.ms", "60000")]);
        source.creates.push(format!("the topic {topic}"));

        // The worker's own login must not end up in a connector's configuration.
        let protocol = self.worker.client.get("security.protocol");
        let is_secured = protocol.is_some_and(|protocol| !protocol.trim().eq_ignore_ascii_case("plaintext"));
        if is_secured && !self.request.source.settings.keys().any(|setting| setting.starts_with(HISTORY)) {
            let message = "Debezium connects to Kafka itself, and does not get the worker's security settings";
            let remedy = format!("Pass them as the source settings {HISTORY}.producer.* and {HISTORY}.consumer.*.");
            source.checks.push(check(CheckOutcome::Failure, "schema history", message, &remedy));
        }
    }

    fn plan_sink(&self, name: &str) -> PlannedConnector {
        let mut sink = connector(format!("{name}-sink"), &self.target, SINK);

        set(&mut sink, &[("topics.regex", &format!(r"{name}\..+"))]);

        let when = if self.source.url.product() == Product::Postgres { "" } else { ", when its first row arrives" };
        sink.creates.push(format!("each missing table and its primary key{when}"));
        sink
    }

    /// Removes the client overrides that the worker forbids, and applies the user's settings.
    fn finish(&self, mut connector: PlannedConnector, settings: &Props) -> PlannedConnector {
        let policy = &self.worker.client_override_policy;

        connector.config.retain(|setting, value| match setting.split_once(".override.") {
            Some((client, name)) if !policy.allows(name) => {
                let message = format!("the worker's override policy does not allow {setting}");
                let remedy = format!("Allow it, or set {client}.{name}={value} in the worker.");
                connector.checks.push(check(CheckOutcome::Warning, "client settings", &message, &remedy));
                false
            }
            _ => true,
        });

        connector.config.extend(settings.clone());
        connector.config.insert("name".to_owned(), connector.name.clone());
        connector
    }
}

/// Returns whether two configurations connect the same database to the same topics.
pub(super) fn is_same_connector(planned: &Props, stored: &Props) -> bool {
    const IDENTITY: [&str; 9] = [
        "database.hostname",
        "database.port",
        "database.dbname",
        "database.include.list",
        "topic.prefix",
        "connection.url",
        "topics.regex",
        SOURCE_SOCKET,
        TARGET_SOCKET,
    ];

    IDENTITY.iter().all(|setting| {
        // The parameters of a URL may have been tuned since.
        let [planned, stored] = [planned, stored].map(|config| config.get(*setting)?.split('?').next());
        planned == stored
    })
}

pub(super) fn check(outcome: CheckOutcome, name: &str, message: &str, remedy: &str) -> ConnectionCheck {
    ConnectionCheck { name: name.into(), outcome, message: message.into(), setting: None, remedy: remedy.into() }
}

fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '-' | '_')
}

fn connector(name: String, connection: &PlannedConnection, settings: &[(&str, &str)]) -> PlannedConnector {
    let database = connection.url.location.to_string();
    let mut connector = PlannedConnector { name, database, ..PlannedConnector::default() };

    set(&mut connector, COMMON);
    set(&mut connector, settings);
    connector.config.extend(connection.settings.clone());

    for problem in &connection.problems {
        let outcome = if problem.is_fatal { CheckOutcome::Failure } else { CheckOutcome::Warning };
        connector.checks.push(check(outcome, URL_CHECK, &problem.message, problem.remedy));
    }
    connector
}

fn set(connector: &mut PlannedConnector, settings: &[(&str, &str)]) {
    connector.config.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
}
