//! Reads the settings that the built-in targets have in common.

use connect_api::Props;

use crate::settings::{ManagedSettings, Settings};

pub const FOLLOW_SCHEMA: &str = "schema.follow";
pub const REPAIR_AUTOMATIC: &str = "repair.automatic";
pub const DELETE_STALE_ROWS: &str = "delete.stale.rows";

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

/// Adds a daily verification to the settings that a managed sink requires.
pub fn managed(required: Settings<'static>) -> ManagedSettings {
    ManagedSettings::new(required).with_defaults(&[(VERIFY_INTERVAL, DAY_MS)])
}

/// Implements [`CopyConnector::permits`](crate::CopyConnector::permits).
pub fn permits(config: &Props) -> Vec<String> {
    let following = "Alter, rename and drop its own tables and columns to follow the source. What is dropped in the \
                     source by mistake is lost here too.";

    let interval = config.get(VERIFY_INTERVAL).map(|it| it.trim()).filter(|it| *it != "0");
    let verifying = interval.map(|interval| {
        let when = if interval == DAY_MS { "once a day".to_owned() } else { format!("every {interval} ms") };
        format!(
            "Read each table in both databases {when}, and repair it. That undoes changes made in the target, and \
             deletes rows that only the target has."
        )
    });

    [following.to_owned()].into_iter().chain(verifying).collect()
}
