//! Adds the options and the class path from the variables of Kafka's start script to a JVM's command.

use std::path::PathBuf;

use connect_config::jvm_options::InheritedOptions;

use super::{CONFLICTING_HEAP_OPTIONS, DEFAULT_INITIAL_HEAP, INITIAL_HEAP_OPTIONS, MAX_HEAP_OPTIONS, is_log_binding};

/// The size in [`DEFAULT_INITIAL_HEAP`].
const DEFAULT_INITIAL_HEAP_BYTES: u64 = 64 << 20;

/// Returns the inherited options followed by the worker's own. The inherited heap limit only replaces the default, so
/// it is omitted if any other option sets a heap size. The two can therefore never contradict each other.
pub(super) fn worker_options(
    inherited: &InheritedOptions,
    from_env: &[String],
    from_worker: &[String],
    from_connector: &[String],
) -> Vec<String> {
    let has_option = |prefixes: &[&str]| {
        let mut configured = from_env.iter().chain(from_worker).chain(from_connector);
        configured.any(|option| prefixes.iter().any(|prefix| option.starts_with(prefix)))
    };
    let mut options = Vec::new();
    if !inherited.max_heap.is_empty() && !has_option(&INITIAL_HEAP_OPTIONS) && !has_option(&MAX_HEAP_OPTIONS) {
        let has_room = inherited.max_heap_bytes.is_none_or(|bytes| bytes >= DEFAULT_INITIAL_HEAP_BYTES);
        if has_room && !has_option(&CONFLICTING_HEAP_OPTIONS) {
            options.push(DEFAULT_INITIAL_HEAP.to_owned());
        }
        options.extend_from_slice(&inherited.max_heap);
    }
    options.extend(inherited.options.iter().chain(from_worker).cloned());
    options
}

/// Returns the entries of `CLASSPATH`, without SLF4J bindings, which would replace the host's own.
pub(super) fn class_path(inherited: &InheritedOptions) -> impl Iterator<Item = PathBuf> {
    let is_binding = |path: &PathBuf| path.file_name().is_some_and(|name| is_log_binding(&name.to_string_lossy()));
    inherited.class_path.iter().filter(move |path| !is_binding(path)).cloned()
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    #[test]
    fn inherited_heap_only_replaces_the_default() {
        for (variable, worker, connector, expected) in [
            ("-Xms4g -Xmx4g", "", "", "-XX:InitialHeapSize=64m -Xmx4g"),
            ("-XX:MaxRAMPercentage=75", "", "", "-XX:InitialHeapSize=64m -XX:MaxRAMPercentage=75"),
            ("-Xmx48m", "", "", "-Xmx48m"),
            ("-Xms4g", "", "", ""),
            ("-Xmx4g", "", "-Xmn1g", "-Xmx4g"),
            ("-Xms4g -Xmx4g", "", "-Xmx32m", ""),
            ("-Xmx1g", "", "-Xms2g", ""),
            ("-Xmx4g -Da=1", "-XX:MaxRAMPercentage=10 -Da=2", "", "-Da=1 -XX:MaxRAMPercentage=10 -Da=2"),
        ] {
            let inherited = InheritedOptions::read(&props([("KAFKA_HEAP_OPTS", variable)]));
            let split = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
            let options = worker_options(&inherited, &[], &split(worker), &split(connector));
            assert_eq!(options.join(" "), expected, "{variable}");
        }
    }
}
