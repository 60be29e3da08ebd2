//! Maps logger names to `tracing` targets. A name is either a target, such as `connect_storage::fold`, or a Java logger
//! name. Operators and their runbooks use Kafka Connect's class names, so these are aliases for the equivalent modules.

use super::levels::JAVA_PLUGIN_TARGET;

/// The target that covers the whole program.
const PROGRAM: &str = "connect_node";

/// The components that are separate crates. Each logs under the target `connect_<name>`.
const CRATES: [&str; 52] = [
    "access",
    "backend",
    "backoff",
    "basic",
    "capture",
    "change_events",
    "client",
    "cluster",
    "commands",
    "config",
    "converters",
    "copy",
    "cpu",
    "database_url",
    "expressions",
    "failpoints",
    "file_formats",
    "files",
    "gossip",
    "health",
    "history",
    "http",
    "iceberg",
    "install",
    "java_compat",
    "java_host",
    "jdbc",
    "json",
    "keystores",
    "kubernetes",
    "login",
    "metrics",
    "mirror",
    "mirror_batches",
    "mysql_cdc",
    "object_store",
    "offset_moves",
    "pipeline",
    "positions",
    "postgres_cdc",
    "process",
    "program_host",
    "rebalance",
    "record_json",
    "rest_model",
    "schema_registry",
    "simulation",
    "sql",
    "storage",
    "tap",
    "tls",
    "transforms",
];

/// The targets for Java's source task classes. The same modules implement both transactional and non-transactional
/// sources.
const SOURCE_TASKS: &[&str] = &["connect_pipeline::source", "connect_pipeline::delivery", "connect_pipeline::outbox"];

/// Java packages and classes, with their equivalent targets. The first target determines the level reported for the
/// name. A prefix of a name also maps to that name's targets.
const JAVA_ALIASES: &[(&str, &[&str])] = &[
    ("io.aiven.connect.jdbc", &["connect_jdbc", "connect_sql"]),
    ("io.aiven.kafka.connect.s3", &["connect_object_store"]),
    ("io.confluent.connect.avro", &["connect_schema_registry"]),
    ("io.confluent.connect.azure.blob", &["connect_object_store"]),
    ("io.confluent.connect.gcs", &["connect_object_store"]),
    ("io.confluent.connect.hdfs", &["connect_object_store"]),
    ("io.confluent.connect.hdfs3", &["connect_object_store"]),
    ("io.confluent.connect.jdbc", &["connect_jdbc", "connect_sql"]),
    ("io.confluent.connect.json", &["connect_schema_registry"]),
    ("io.confluent.connect.protobuf", &["connect_schema_registry"]),
    ("io.confluent.connect.s3", &["connect_object_store"]),
    ("io.confluent.connect.storage", &["connect_object_store"]),
    ("io.debezium.connector.postgresql", &["connect_postgres_cdc"]),
    ("io.debezium.transforms", &["connect_transforms::debezium"]),
    ("org.apache.kafka.clients", &["connect_backend", "librdkafka", "rdkafka"]),
    ("org.apache.kafka.connect", &[PROGRAM]),
    ("org.apache.kafka.connect.converters", &["connect_converters"]),
    ("org.apache.kafka.connect.file", &["connect_basic"]),
    ("org.apache.kafka.connect.mirror", &["connect_mirror"]),
    (
        "org.apache.kafka.connect.runtime",
        &[
            "connect_node::actors",
            "connect_node::runtime",
            "connect_node::peers",
            "connect_pipeline",
            "connect_java_host",
        ],
    ),
    ("org.apache.kafka.connect.runtime.AbstractWorkerSourceTask", SOURCE_TASKS),
    ("org.apache.kafka.connect.runtime.ExactlyOnceWorkerSourceTask", SOURCE_TASKS),
    ("org.apache.kafka.connect.runtime.SourceTaskOffsetCommitter", &["connect_node::actors::offset_committer"]),
    (
        "org.apache.kafka.connect.runtime.Worker",
        &["connect_node::actors", "connect_node::runtime", "connect_node::peers"],
    ),
    ("org.apache.kafka.connect.runtime.WorkerConnector", &["connect_node::runtime::connector_runner"]),
    ("org.apache.kafka.connect.runtime.WorkerSinkTask", &["connect_pipeline::sink"]),
    ("org.apache.kafka.connect.runtime.WorkerSourceTask", SOURCE_TASKS),
    ("org.apache.kafka.connect.runtime.distributed", &["connect_node::actors::herder", "connect_cluster"]),
    ("org.apache.kafka.connect.runtime.distributed.DistributedHerder", &["connect_node::actors::herder"]),
    (
        "org.apache.kafka.connect.runtime.distributed.WorkerCoordinator",
        &["connect_gossip", "connect_node::peers::connections"],
    ),
    ("org.apache.kafka.connect.runtime.errors", &["connect_pipeline::errors"]),
    ("org.apache.kafka.connect.runtime.isolation", &["connect_node::plugins", "connect_java_host::catalog"]),
    ("org.apache.kafka.connect.runtime.rest", &["connect_node::rest", "connect_node::service"]),
    ("org.apache.kafka.connect.runtime.rest.RestServer", &["connect_node::rest"]),
    ("org.apache.kafka.connect.storage", &["connect_storage"]),
    ("org.apache.kafka.connect.transforms", &["connect_transforms"]),
    ("org.apache.kafka.connect.util.KafkaBasedLog", &["connect_storage::topic_log"]),
];

/// Returns the names of the built-in loggers.
pub(super) fn builtin_names() -> impl Iterator<Item = String> {
    let crate_targets = CRATES.iter().map(|name| format!("connect_{name}"));
    let java_names = JAVA_ALIASES.iter().map(|(name, _)| *name);
    crate_targets.chain([JAVA_PLUGIN_TARGET, PROGRAM].into_iter().chain(java_names).map(str::to_owned))
}

/// Returns the targets that a logger name maps to; there is always at least one. The first determines the level
/// reported for the name.
pub(super) fn resolve_targets(name: &str) -> Vec<String> {
    let from_java = JAVA_ALIASES.iter().filter(|(alias, _)| alias.starts_with(name)).flat_map(|(_, targets)| *targets);
    let from_java: Vec<String> = from_java.flat_map(|target| with_crate_targets(target)).collect();
    if from_java.is_empty() { with_crate_targets(name) } else { from_java }
}

/// Returns `target`, followed by the targets of all crates if it stands for the whole program.
fn with_crate_targets(target: &str) -> Vec<String> {
    let crates = CRATES.iter().filter(|_| target == PROGRAM).map(|name| format!("connect_{name}"));

    std::iter::once(target.to_owned()).chain(crates).collect()
}

/// Returns a predicate that matches the names affected by setting the level of `ancestor`. As in Java, any prefix of a
/// name is an ancestor.
pub(super) fn descendant_matcher(ancestor: &str) -> impl Fn(&str) -> bool {
    let targets = resolve_targets(ancestor);
    move |name| {
        let first_target = &resolve_targets(name)[0];
        name.starts_with(ancestor) || targets.iter().any(|target| first_target.starts_with(target))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::{Path, PathBuf};

    use super::*;

    /// Returns the source directory of each internal crate, by its name without the `connect_` prefix.
    fn crate_sources() -> BTreeMap<String, PathBuf> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let mut sources = BTreeMap::from([("cluster".to_owned(), root.join("src/cluster"))]);
        for parent in ["crates", "plugins"] {
            for entry in std::fs::read_dir(root.join(parent)).unwrap().map(Result::unwrap) {
                if entry.path().join("Cargo.toml").is_file() {
                    sources.insert(entry.file_name().to_string_lossy().replace('-', "_"), entry.path().join("src"));
                }
            }
        }
        sources
    }

    fn module_exists(target: &str) -> bool {
        let mut sources = crate_sources();
        sources.insert("node".to_owned(), Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
        let path = target.strip_prefix("connect_").expect("the target should belong to this workspace");
        let (name, module) = path.split_once("::").unwrap_or((path, "lib"));
        sources.get(name).is_some_and(|source| {
            let module = source.join(module.replace("::", "/"));
            module.join("mod.rs").is_file() || module.with_extension("rs").is_file()
        })
    }

    #[test]
    fn crate_list_matches_workspace() {
        assert_eq!(crate_sources().into_keys().collect::<Vec<String>>(), CRATES);
    }

    /// Without this test, moving a module would silently break its aliases.
    #[test]
    fn aliases_refer_to_existing_modules() {
        let java_targets = JAVA_ALIASES.iter().flat_map(|(_, targets)| targets.iter().copied());
        for target in java_targets.filter(|target| !target.contains("rdkafka")) {
            assert!(module_exists(target), "{target}");
        }
    }

    #[test]
    fn java_names_resolve_to_equivalent_modules() {
        let first = |name: &str| resolve_targets(name).remove(0);
        assert_eq!(first("org.apache.kafka.connect.runtime.WorkerSinkTask"), "connect_pipeline::sink");
        assert_eq!(resolve_targets("org.apache.kafka.connect.storage"), ["connect_storage"]);
        assert_eq!(resolve_targets("com.example.OrdersTask"), ["com.example.OrdersTask"]);
        assert_eq!((first("connect_node"), first("org.apache.kafka.connect")), (PROGRAM.into(), PROGRAM.into()));
        assert!(resolve_targets("org.apache.kafka").contains(&"librdkafka".to_owned()));
    }

    #[test]
    fn descendants_match_across_aliases() {
        for (ancestor, name, expected) in [
            ("com.example", "com.example.OrdersTask", true),
            ("com.example.OrdersTask", "com.example", false),
            ("org.apache.kafka.connect", "connect_storage", true),
            ("org.apache.kafka.connect.storage", "connect_storage", true),
            ("connect_storage", "org.apache.kafka.connect.storage", true),
            ("connect_storage::fold", "org.apache.kafka.connect.storage", false),
            ("connect_node", "org.apache.kafka.connect.runtime.WorkerSinkTask", true),
            ("org.apache.kafka.connect", "librdkafka", false),
            ("org.apache.kafka.clients", "librdkafka", true),
        ] {
            assert_eq!(descendant_matcher(ancestor)(name), expected, "{ancestor} as an ancestor of {name}");
        }
    }
}
