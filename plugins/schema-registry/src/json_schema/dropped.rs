//! Reports record properties that are dropped because the Connect schema has no field for them.

use std::collections::HashSet;
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use connect_api::{Metric, PluginMetrics};
use parking_lot::Mutex;

/// The rate-limiting interval. A converter warns about each property at most once per interval.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);
/// The maximum number of properties that a converter warns about per interval. Property names may be generated, so
/// their number is otherwise unbounded.
const MAX_WARNINGS: usize = 20;
/// The maximum length of a property name in a warning. Longer names are truncated.
const MAX_NAME_BYTES: usize = 100;

/// The properties dropped from one record.
#[derive(Debug, Default)]
pub struct DroppedProperties {
    pub count: usize,
    /// The paths of the first few dropped properties, such as `address.floor`.
    pub paths: Vec<String>,
}

impl DroppedProperties {
    /// Records a property of the current object.
    pub fn add(&mut self, name: &str) {
        self.count += 1;
        if self.paths.len() < MAX_WARNINGS {
            self.paths.push(name[..name.floor_char_boundary(MAX_NAME_BYTES)].to_owned());
        }
    }

    /// Prefixes the paths recorded after the first `count` with `field`.
    pub fn prefix_since(&mut self, count: usize, field: &str) {
        for path in self.paths.iter_mut().skip(count) {
            *path = format!("{field}.{path}");
        }
    }

    /// Discards the properties recorded after the first `count`.
    pub fn truncate(&mut self, count: usize) {
        self.count = count;
        self.paths.truncate(count);
    }
}

/// Counts and logs the dropped properties of one converter.
#[derive(Debug, Default)]
pub struct DropReporter {
    total: AtomicU64,
    limiter: Mutex<WarningLimiter>,
}

impl DropReporter {
    /// Reports the properties dropped from a record of this subject.
    pub fn report(&self, subject: &str, dropped: &DroppedProperties) {
        if dropped.count == 0 {
            return;
        }
        self.total.fetch_add(dropped.count as u64, Ordering::Relaxed);
        let (mut limiter, now) = (self.limiter.lock(), Instant::now());
        for property in dropped.paths.iter().filter(|path| limiter.should_warn(subject, path, now)) {
            tracing::warn!(
                subject,
                ?property,
                "dropping a JSON property that the schema does not declare, or declares only for other records; to \
                 keep it, add it to the schema's `properties`"
            );
        }
    }
}

impl PluginMetrics for DropReporter {
    fn read(&self) -> Vec<Metric> {
        vec![Metric::counter(
            "kafka_connect_json_schema_dropped_properties_total",
            "JSON properties dropped because the Connect schema has no field for them.",
            self.total.load(Ordering::Relaxed) as f64,
        )]
    }
}

/// Rate limiter for the warnings.
#[derive(Debug, Default)]
struct WarningLimiter {
    interval_start: Option<Instant>,
    /// The properties already warned about in this interval, as hashes of subject and path.
    properties: HashSet<u64>,
}

impl WarningLimiter {
    fn should_warn(&mut self, subject: &str, path: &str, now: Instant) -> bool {
        if self.interval_start.is_none_or(|start| now.duration_since(start) >= WARNING_INTERVAL) {
            self.interval_start = Some(now);
            self.properties.clear();
        }
        self.properties.len() < MAX_WARNINGS
            && self.properties.insert(self.properties.hasher().hash_one((subject, path)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_limited_per_property_and_per_interval() {
        let (mut limiter, start) = (WarningLimiter::default(), Instant::now());
        assert!(limiter.should_warn("a-value", "x", start));
        assert!(!limiter.should_warn("a-value", "x", start + WARNING_INTERVAL / 2));
        assert!(limiter.should_warn("b-value", "x", start));
        let warning_count =
            (0..1000).filter(|number| limiter.should_warn("a-value", &number.to_string(), start)).count();
        assert_eq!(warning_count, MAX_WARNINGS - 2);
        assert!(limiter.should_warn("a-value", "x", start + WARNING_INTERVAL));
    }

    #[test]
    fn documentation_lists_every_metric() {
        connect_test_docs::metrics::assert_plugin_documented("converters", &DropReporter::default().read());
    }
}
