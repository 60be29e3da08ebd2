//! Reads the rate limit of a connector, and shows it in the health.

use connect_api::{Condition, HealthReporter, ParsedValue, Props, Result};
use connect_backoff::RateLimit;
use connect_config::connector::rate_limit::{BYTES, PREFIX, RECORDS, definition_beside};

use crate::plugins::InstalledPlugin;

/// Returns the limit that the worker enforces. If one is set, this may construct the plugin to read its definitions.
pub fn of_connector(plugin: &InstalledPlugin, connector: &Props) -> Result<RateLimit> {
    if !connector.contains_key(RECORDS) && !connector.contains_key(BYTES) {
        return Ok(RateLimit::default());
    }

    let parsed = definition_beside(&plugin.config().unwrap_or_default()).parse(connector)?;
    let rate = |setting: &str| match parsed.iter().find(|(name, _)| *name == setting) {
        Some((_, Some(ParsedValue::Double(rate)))) if *rate > 0.0 => Some(*rate),
        _ => None,
    };

    Ok(RateLimit { records_per_second: rate(RECORDS), bytes_per_second: rate(BYTES) })
}

/// Sets a condition that outlives the instances of a task.
pub fn announce(limit: RateLimit, health: &HealthReporter) {
    if limit.is_unlimited() {
        return;
    }

    let setting = if limit.records_per_second.is_some() { RECORDS } else { BYTES };
    let condition = Condition::info(format!("rate limited to {limit}"));

    health.with_prefix(PREFIX).set("limit", condition.with_setting(setting.trim_start_matches(PREFIX)));
}
