//! Checks that the installed plugins can run, and that the plugins in use are installed.

use std::collections::BTreeSet;

use connect_health::checks::list;
use connect_rest_model::Check;

use crate::plugins::Registry;
pub(crate) use crate::runtime::required_plugins::{referenced, usable};

pub const PLUGINS: &str = "plugins";

/// Reports the plugins in JARs that cannot run.
pub fn unusable(registry: &Registry) -> Option<Check> {
    let classes: BTreeSet<&str> = registry.installed().filter(|it| !it.can_run()).map(|it| &*it.class).collect();
    let message = format!("these Java plugins cannot run: {}", list(&Vec::from_iter(&classes)));
    let remedy = "Run `connect-node plugins` with the worker's properties to see why";
    (!classes.is_empty()).then(|| Check::warning(PLUGINS, message, remedy))
}

/// Returns warnings about the Java plugins that could not be scanned or reloaded.
pub fn java_problems(registry: &Registry) -> Vec<Check> {
    let about_paths = |paths: &[String], problem: &str, remedy: &str| {
        let message = format!("these Java plugins {problem}: {}", list(paths));
        (!paths.is_empty()).then(|| Check::warning(PLUGINS, message, remedy))
    };

    let remedy = "Finish copying the JAR, or remove it";
    let truncated = about_paths(&registry.truncated_paths, "have an incomplete JAR", remedy);

    let remedy = "Look for the cause in the worker's log, and repair or remove them";
    let unscanned = about_paths(&registry.unscanned_paths, "could not be scanned", remedy);

    let remedy = "Remove the cause; the worker keeps trying, so it needs no restart";
    let message = registry.reload_error.as_ref().map(|error| format!("cannot reload the Java plugins: {error}"));
    let not_reloaded = message.map(|message| Check::warning(PLUGINS, message, remedy));

    let remedy = "If you need Java plugins, remove the cause and restart the worker";
    let startup_error = registry.java_error.as_ref().filter(|_| not_reloaded.is_none());
    let unavailable = startup_error.map(|error| Check::warning(PLUGINS, error, remedy));

    [unavailable, truncated, unscanned, not_reloaded].into_iter().flatten().collect()
}

/// Returns a warning about the programs in `plugin.path` that cannot run.
pub fn broken_programs(registry: &Registry) -> Option<Check> {
    let message = format!(
        "the plugin programs in these directories cannot run: {}",
        list(&Vec::from_iter(registry.broken_programs.keys()))
    );
    let remedy = "Run `connect-node plugins` with the worker's properties to see why";
    (!registry.broken_programs.is_empty()).then(|| Check::warning(PLUGINS, message, remedy))
}
