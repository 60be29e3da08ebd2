//! The Java plugins that `connect-node plugins install` knows by a short name. The error for an unknown class refers to
//! them too.

/// A plugin in Maven Central.
#[derive(Debug)]
pub struct KnownPlugin {
    /// The short name.
    pub name: &'static str,
    /// The default version.
    pub version: &'static str,
    /// The plugin's own artifacts, as `GROUP:ARTIFACT`. They all have the plugin's version.
    pub artifacts: &'static [&'static str],
    /// Libraries that the plugin needs but does not declare, as `GROUP:ARTIFACT:VERSION`.
    pub libraries: &'static [&'static str],
    /// The connectors or converters that it provides.
    pub classes: &'static [&'static str],
}

const DEBEZIUM_VERSION: &str = "3.7.1.Final";

/// All plugins with a short name. `tests/it/java/install.rs` installs each of them and loads its classes.
pub const KNOWN_PLUGINS: &[KnownPlugin] = &[
    KnownPlugin {
        name: "apicurio-converter",
        version: "2.6.13.Final",
        artifacts: &["io.apicurio:apicurio-registry-utils-converter"],
        libraries: &[],
        classes: &[
            "io.apicurio.registry.utils.converter.AvroConverter",
            "io.apicurio.registry.utils.converter.ExtJsonConverter",
        ],
    },
    KnownPlugin {
        name: "debezium-mariadb",
        version: DEBEZIUM_VERSION,
        artifacts: &["io.debezium:debezium-connector-mariadb"],
        libraries: &[],
        classes: &["io.debezium.connector.mariadb.MariaDbConnector"],
    },
    KnownPlugin {
        name: "debezium-mysql",
        version: DEBEZIUM_VERSION,
        artifacts: &["io.debezium:debezium-connector-mysql"],
        libraries: &[],
        classes: &["io.debezium.connector.mysql.MySqlConnector"],
    },
    KnownPlugin {
        name: "debezium-postgres",
        version: DEBEZIUM_VERSION,
        artifacts: &["io.debezium:debezium-connector-postgres"],
        libraries: &[],
        classes: &["io.debezium.connector.postgresql.PostgresConnector"],
    },
    KnownPlugin {
        name: "iceberg",
        version: "1.12.0",
        artifacts: &[
            "org.apache.iceberg:iceberg-kafka-connect",
            "org.apache.iceberg:iceberg-kafka-connect-transforms",
            "org.apache.iceberg:iceberg-parquet",
            "org.apache.iceberg:iceberg-orc",
        ],
        libraries: &["org.apache.hadoop:hadoop-client-api:3.5.0", "org.apache.hadoop:hadoop-client-runtime:3.5.0"],
        classes: &["org.apache.iceberg.connect.IcebergSinkConnector"],
    },
    KnownPlugin {
        name: "mongodb",
        version: "2.0.1",
        artifacts: &["org.mongodb.kafka:mongo-kafka-connect"],
        libraries: &[],
        classes: &["com.mongodb.kafka.connect.MongoSinkConnector", "com.mongodb.kafka.connect.MongoSourceConnector"],
    },
];

/// Returns a clause that says how to install a class, or an empty string if no known plugin provides it. `name` is the
/// full or the simple name of the class.
pub(crate) fn install_hint(name: &str) -> String {
    let name = name.trim();
    let matches = |class: &&str| *class == name || class.rsplit('.').next() == Some(name);

    match KNOWN_PLUGINS.iter().find(|plugin| plugin.classes.iter().any(matches)) {
        Some(plugin) => format!("; to install it, run `connect-node plugins install {}` on each worker", plugin.name),
        None if name.contains("IcebergCopySink") => "; IcebergCopySink needs the cargo feature \"iceberg\"".to_owned(),
        None => String::new(),
    }
}
