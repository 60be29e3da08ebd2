//! Maps logger names from earlier releases to their current names. Crate and module paths are logger names, so when a
//! module that logs is renamed or moved, add its old path here to keep existing log settings working.

use super::levels::JAVA_PLUGIN_TARGET;

/// Renamed crates and modules: the old path and the current path. A row also applies to the submodules of the old path,
/// unless they have rows of their own.
pub(super) const RENAMED: &[(&str, &str)] = &[
    ("connect_backend::embedded::upkeep", "connect_backend::embedded::cleanup"),
    ("connect_backend::kafka::closing", "connect_backend::kafka::background_drop"),
    ("connect_backend::kafka::legs", "connect_backend::kafka::attachments"),
    ("connect_changes", "connect_postgres_cdc"),
    ("connect_changes::connector::follower", "connect_postgres_cdc::connector::processor"),
    ("connect_changes::connector::incremental::chunks", "connect_postgres_cdc::connector::incremental::scheduler"),
    ("connect_changes::connector::opening", "connect_postgres_cdc::connector::startup"),
    ("connect_changes::stream::intake", "connect_postgres_cdc::stream::parser"),
    ("connect_config::origin", "connect_config::loader"),
    ("connect_connectors", "connect_basic"),
    ("connect_java", "connect_java_host"),
    ("connect_java::catalog::describe", "connect_java_host::catalog::scan"),
    ("connect_java::leash", "connect_java_host::kill_handle"),
    ("connect_java::line", "connect_java_host::connection"),
    ("connect_java::window", "connect_java_host::shared_buffer"),
    ("connect_jdbc::conversion", "connect_sql::conversion"),
    ("connect_jdbc::database", "connect_sql::database"),
    ("connect_jdbc::health", "connect_sql::health"),
    ("connect_jdbc::postgres", "connect_sql::postgres"),
    ("connect_jdbc::sink::recopy", "connect_jdbc::sink::unpositioned::recopy"),
    ("connect_jdbc::sink::replication", "connect_jdbc::sink::unpositioned"),
    ("connect_node::actors::advertised", "connect_node::peers::advertised"),
    ("connect_node::actors::clients", "connect_node::runtime::clients"),
    ("connect_node::actors::connector_pump", "connect_node::runtime::connector_runner"),
    ("connect_node::actors::exactly_once", "connect_node::runtime::exactly_once"),
    ("connect_node::actors::herder::copies", "connect_node::actors::herder::offset_copies"),
    ("connect_node::actors::herder::early", "connect_node::actors::herder::early_fencing"),
    ("connect_node::actors::herder::positions", "connect_node::actors::herder::offset_cleanup"),
    ("connect_node::actors::herder::silence", "connect_node::actors::herder::liveness"),
    ("connect_node::actors::herder::supervised", "connect_node::actors::herder::restart_state"),
    ("connect_node::actors::peers", "connect_node::peers::connections"),
    ("connect_node::actors::probe", "connect_node::peers::probe"),
    ("connect_node::actors::pump", "connect_node::runtime::executor"),
    ("connect_node::actors::task_pump", "connect_node::runtime::task_runner"),
    ("connect_node::actors::zombies", "connect_node::runtime::zombies"),
    ("connect_node::chain_trial", "connect_node::cli::transform"),
    ("connect_node::dlq", "connect_node::cli::dlq"),
    ("connect_node::plugin_table", "connect_node::cli::plugin_table"),
    ("connect_node::program", "connect_node::cli::program"),
    ("connect_node::requests", "connect_node::service"),
    ("connect_node::requests::calls", "connect_node::service::plugin_calls"),
    ("connect_node::requests::moves", "connect_node::service::offset_changes"),
    ("connect_node::rest::answers", "connect_node::rest::responses"),
    ("connect_node::service::copies::restored_store", "connect_node::service::copies::progress::restored_store"),
    ("connect_node::service::copies::warning", "connect_node::service::copies::progress::warning"),
    ("connect_node::service::copies::wishes", "connect_node::service::copies::progress::wishes"),
    ("connect_node::service::replication", "connect_node::service::copies::setup"),
    ("connect_node::service::verification", "connect_node::service::copies::verification"),
    ("connect_node::standalone", "connect_node::cli::standalone"),
    ("connect_pipeline::elsewhere", "connect_pipeline::remote_chain"),
    ("connect_pipeline::errors::large", "connect_pipeline::errors::oversized"),
    ("connect_pipeline::errors::letter", "connect_pipeline::errors::dead_letter"),
    ("connect_pipeline::sink::beginnings", "connect_pipeline::sink::start_offsets"),
    ("connect_pipeline::sink::letters", "connect_pipeline::sink::dead_letters"),
    ("connect_pipeline::sink::renewal", "connect_pipeline::sink::restart"),
    ("connect_pipeline::sink::search", "connect_pipeline::sink::discovery"),
    ("connect_schemas", "connect_schema_registry"),
    ("connect_sql::sink", "connect_jdbc::sink"),
    ("connect_sql::source", "connect_jdbc::source"),
    ("connect_sql::source::late", "connect_jdbc::source::late_commits"),
    ("connect_sql::source::watched", "connect_jdbc::source::monitored_tables"),
    ("connect_sql::unfit", "connect_sql::conversion"),
    ("connect_storage::aborted", "connect_storage::abort_repair"),
    ("connect_storage::topic_log::loss", "connect_storage::topic_log::monitor"),
    ("connect_storage::topic_log::scout", "connect_storage::topic_log::end_probe"),
    ("connect_storage::topic_log::turn", "connect_storage::topic_log::write_lock"),
    ("connect_verify", "connect_copy"),
];

/// Crates and modules that still exist, under each of their names, paired with one that took over some of their log
/// lines. `connect_jdbc` and `connect_sql` were once two names of one crate, so each of them controls both.
pub(super) const SPLIT: &[(&str, &str)] = &[
    ("connect_changes::connector::opening", "connect_postgres_cdc::connector::failover"),
    ("connect_jdbc", "connect_sql"),
    ("connect_node::actors::supervision", "connect_node::runtime::panics"),
    ("connect_postgres_cdc::connector::startup", "connect_postgres_cdc::connector::failover"),
    ("connect_sql", "connect_jdbc"),
    ("connect_storage::config_store", "connect_storage::delegated_writes::requester"),
];

/// Former names that a new crate has taken, each with the name that replaced it. In a filter that has both, the second
/// one controls both crates, as it did before.
const REUSED: &[(&str, &str)] = &[("connect_sql", "connect_jdbc")];

/// Returns the name that takes precedence over `name` in a filter.
pub(super) fn overriding_name(name: &str) -> Option<&'static str> {
    REUSED.iter().find(|(old, _)| *old == name).map(|(_, new)| *new)
}

/// Returns the former names of renamed crates.
pub(super) fn former_crates() -> impl Iterator<Item = &'static str> {
    RENAMED.iter().map(|(old, _)| *old).filter(|old| !old.contains("::"))
}

/// Returns the current path of the crate or module that was called `name`, or `None` if it was not renamed.
pub(super) fn current_name(name: &str) -> Option<String> {
    // The target for Java plugin lines is a constant rather than a module path, so it kept its name when its crate was
    // renamed.
    if name == JAVA_PLUGIN_TARGET {
        return None;
    }
    let matches = RENAMED.iter().filter_map(|(old, new)| Some((*new, name.strip_prefix(*old)?)));
    let whole_segments = matches.filter(|(_, rest)| rest.is_empty() || rest.starts_with("::"));
    let (new, rest) = whole_segments.min_by_key(|(_, rest)| rest.len())?;
    Some(format!("{new}{rest}"))
}

/// Returns the crates and modules that took over log lines from the one called `name`.
pub(super) fn split_targets(name: &str) -> impl Iterator<Item = &'static str> {
    SPLIT.iter().filter(move |(old, _)| *old == name).map(|(_, new)| *new)
}

/// Returns the targets of all lines that `name` controls now or controlled in an earlier release. The first target is
/// the current form of `name`. As in a `tracing` filter, a name matches every path that starts with it.
pub(super) fn current_targets(name: &str) -> Vec<String> {
    let mut targets: Vec<String> = current_name(name).into_iter().chain([name.to_owned()]).collect();
    for (_, new) in SPLIT.iter().chain(RENAMED).filter(|(old, _)| old.starts_with(name)) {
        // Skip a module that a target in the list already covers. As the longer path, its own entry would override any
        // level that is set for one of its parents.
        if !targets.iter().any(|target| new.starts_with(target.as_str())) {
            targets.push((*new).to_owned());
        }
    }
    targets
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_specific_rename_applies() {
        for (old, expected) in [
            ("connect_schemas", Some("connect_schema_registry")),
            ("connect_jdbc::postgres::guard", Some("connect_sql::postgres::guard")),
            ("connect_sql::postgres", None),
            ("connect_sql::source::reader", Some("connect_jdbc::source::reader")),
            ("connect_sql::source::late", Some("connect_jdbc::source::late_commits")),
            ("connect_node::requests::moves::group", Some("connect_node::service::offset_changes::group")),
            ("connect_node::service::replication::ending", Some("connect_node::service::copies::setup::ending")),
            ("connect_node::service::copies::wishes", Some("connect_node::service::copies::progress::wishes")),
            ("connect_java_host", None),
            ("connect_node::actors", None),
            (JAVA_PLUGIN_TARGET, None),
        ] {
            assert_eq!(current_name(old).as_deref(), expected, "{old}");
        }
    }

    #[test]
    fn parent_covers_only_the_modules_that_moved_out_of_it() {
        let targets = current_targets("connect_node::actors");
        let covers = |module: &str| targets.iter().any(|target| module.starts_with(target.as_str()));
        assert_eq!(targets[0], "connect_node::actors");
        assert!(covers("connect_node::runtime::task_runner") && covers("connect_node::runtime::panics"));
        assert!(covers("connect_node::peers::probe") && !covers("connect_node::service"));
        assert_eq!(current_targets("connect_node"), ["connect_node"]);
        assert_eq!(current_targets("connect_sql"), ["connect_sql", "connect_jdbc"]);
        assert_eq!(current_targets("connect_jdbc"), ["connect_jdbc", "connect_sql"]);
    }
}
