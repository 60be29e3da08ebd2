//! Reads the settings that the built-in targets have in common.

use connect_api::Props;

use crate::settings::{CopySettings, is_enabled};
use crate::spec::DROP_IN_TARGET;

pub const DELETE_STALE_ROWS: &str = "delete.stale.rows";

/// The name of the check that fails for the tables of another running copy.
pub const OTHER_COPY_CHECK: &str = "other copy";

const VERIFY_INTERVAL: &str = "verify.interval.ms";
const DAY_MS: &str = "86400000";

fn has_value(config: &Props, setting: &str, expected: &str) -> bool {
    config.get(setting).is_some_and(|value| value.trim().eq_ignore_ascii_case(expected))
}

/// Implements [`CopyTarget::merging_setting`](crate::CopyTarget::merging_setting).
pub fn merging_setting(config: &Props) -> Option<&'static str> {
    has_value(config, DELETE_STALE_ROWS, "false").then_some("delete.stale.rows=false")
}

pub fn skips_bad_records(config: &Props) -> bool {
    has_value(config, "errors.tolerance", "all")
}

/// Returns whether the worker may withhold records from the task.
pub fn may_miss_records(config: &Props) -> bool {
    let has_transforms = config.get("transforms").is_some_and(|names| !names.trim().is_empty());

    has_transforms || skips_bad_records(config) || has_value(config, "errors.put.tolerance", "all")
}

/// Returns what the built-in sinks have in common, which includes a daily verification.
pub fn copy_settings() -> CopySettings {
    CopySettings::new().with_permission().with_defaults(&[(VERIFY_INTERVAL, DAY_MS)])
}

/// Implements [`CopyConnector::permits`](crate::CopyConnector::permits).
pub fn permits(config: &Props) -> Vec<String> {
    let dropping = "Drop, rename and retype its own tables and columns to follow the source. What is dropped in the \
                    source by mistake is lost here too. --drop-in-target=false withholds this.";

    let interval = config.get(VERIFY_INTERVAL).map(|it| it.trim()).filter(|it| *it != "0");
    let verifying = interval.map(|interval| {
        let when = if interval == DAY_MS { "once a day".to_owned() } else { format!("every {interval} ms") };
        format!("Read each table in both databases {when}, and report the rows that differ.")
    });

    is_enabled(config, DROP_IN_TARGET).then(|| dropping.to_owned()).into_iter().chain(verifying).collect()
}
