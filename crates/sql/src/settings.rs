//! Defines the database settings that the JDBC source and sink connectors share.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use connect_api::{ConfigDef, ConfigKey, HealthReporter, Importance, Type, Validator, Width};

use crate::connect_type::{ConnectType, NumericMapping};
use crate::dialect::{Dialect, Product};
use crate::granularity::Granularity;
use crate::url::JdbcUrl;
use crate::zone::Zone;

/// Settings for connecting to a database and interpreting its data.
#[derive(Debug, Clone)]
pub struct Settings {
    /// `connection.url`, including the credentials.
    pub url: JdbcUrl,
    /// `connection.attempts`: the number of attempts that [`Database::connect`](crate::Database::connect) makes.
    pub attempts: u32,
    /// `connection.backoff.ms`: the delay between connection attempts.
    pub backoff: Duration,
    /// `db.timezone`: the time zone assumed for timestamp columns that do not store a time zone.
    pub zone: Zone,
    /// The time zone in which defaults and triggers see the current time.
    pub session_zone: SessionZone,
    /// `numeric.mapping`.
    pub numeric_mapping: NumericMapping,
    /// Whether decimals are mapped as by Confluent's connector rather than Aiven's. Their schemas then include the
    /// column's precision, and a column without a declared scale gets scale 127.
    pub include_precision: bool,
    /// `timestamp.granularity`. `None` selects the Connect Timestamp type.
    pub granularity: Option<Granularity>,
    /// `quote.sql.identifiers`, `sql.quote.identifiers`.
    pub quote_identifiers: bool,
    /// Whether a missing SQLite database file is created.
    pub create_if_missing: bool,
    /// How long a statement waits for a table lock. `None` uses the server's timeout, which may be unlimited. SQLite
    /// uses `busy_timeout` from the URL instead.
    pub lock_timeout: Option<Duration>,
    /// Whether MySQL's sessions also read the rows of open transactions.
    pub reads_uncommitted: bool,
    /// Whether sessions write rows that another database has checked. They then skip foreign keys and, on PostgreSQL,
    /// triggers.
    pub is_replica: bool,
    /// Whether the sink creates and alters the tables itself, so that others rarely change them.
    pub owns_tables: bool,
    /// Whether the sink has seen a field with PostgreSQL's own text, which sessions must parse as the source wrote it.
    pub has_server_text: Arc<AtomicBool>,
    /// The time scale of the checks that a connection is still alive while waiting for a response. It is checked twice
    /// per interval, and closed after three intervals without a sign of life.
    pub probe_interval: Duration,
    /// Where connection attempts and waits for the server are reported.
    pub health: HealthReporter,
}

/// The time zone of a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionZone {
    /// This zone, whatever the server's is.
    Fixed(Zone),
    /// The zone that the server gives its other clients.
    Server,
}

impl Settings {
    /// Creates settings with the defaults of Java's connectors.
    pub fn new(url: JdbcUrl) -> Self {
        Settings {
            url,
            attempts: 3,
            backoff: Duration::from_secs(10),
            zone: Zone::UTC,
            session_zone: SessionZone::Fixed(Zone::UTC),
            numeric_mapping: NumericMapping::None,
            include_precision: false,
            granularity: None,
            quote_identifiers: true,
            create_if_missing: true,
            lock_timeout: None,
            reads_uncommitted: false,
            is_replica: false,
            owns_tables: false,
            has_server_text: Arc::default(),
            probe_interval: Duration::from_secs(20),
            health: HealthReporter::default(),
        }
    }

    /// Returns the database name that Java's driver may put before a table's schema. This only applies to PostgreSQL,
    /// where the database defaults to the user name.
    pub fn catalog(&self) -> Option<&str> {
        match &self.url {
            JdbcUrl::Postgres(server) => server.database.as_deref().or(server.user.as_deref()),
            JdbcUrl::MySql(_) | JdbcUrl::Sqlite(_) => None,
        }
    }

    /// Applies the column types of Confluent's connector where they differ from Aiven's.
    pub(crate) fn vendor_type(&self, connect_type: ConnectType) -> ConnectType {
        if connect_type == ConnectType::WholeDecimal && self.include_precision {
            ConnectType::WideDecimal
        } else {
            connect_type
        }
    }

    /// Returns the SQL dialect of the database.
    pub fn dialect(&self) -> Dialect {
        let product = match self.url {
            JdbcUrl::Postgres(_) => Product::Postgres,
            JdbcUrl::MySql(_) => Product::MySql,
            JdbcUrl::Sqlite(_) => Product::Sqlite,
        };
        Dialect { product, quote_identifiers: self.quote_identifiers }
    }
}

/// Defines settings in the named groups, in which a form shows them.
pub fn grouped(groups: impl IntoIterator<Item = (&'static str, Vec<ConfigKey>)>) -> ConfigDef {
    let mut definition = ConfigDef::new();
    for (group, keys) in groups {
        for (order, key) in (1..).zip(keys) {
            let name = key.name.clone();
            definition = definition.define(key.group(group, order, Width::Medium, &name));
        }
    }
    definition
}

/// Defines Confluent's setting for a Java credentials provider. Custom classes are rejected because this connector
/// cannot run them.
pub fn credentials_provider() -> ConfigKey {
    const NAME: &str = "jdbc.credentials.provider.class";
    const DOCUMENTATION: &str =
        "Not supported. Set the credentials with connection.user and connection.password instead.";
    let is_default = |class: &str| class.is_empty() || class.ends_with(".DefaultJdbcCredentialsProvider");
    ConfigKey::new(NAME, Type::String, Importance::Low, DOCUMENTATION)
        .optional()
        .validator(Validator::text("unset (use connection.user and connection.password instead)", is_default))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Offsets written by Java's connector may include the database name, and can only be found with the same name.
    #[test]
    fn catalog_is_the_database_of_the_connection() {
        for (url, catalog) in [
            ("jdbc:postgresql://db1/shop?user=ann", Some("shop")),
            ("jdbc:postgresql://db1/?user=ann", Some("ann")),
            ("jdbc:mysql://ann@db1/shop", None),
        ] {
            assert_eq!(Settings::new(JdbcUrl::parse(url, None, None).unwrap()).catalog(), catalog, "{url}");
        }
    }
}
