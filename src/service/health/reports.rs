//! Converts what the plugins on this worker report to the form that workers exchange.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use connect_api::{Condition, HealthReport, Severity};
use connect_config::providers::hide_for;
use connect_health::{CONDITIONS_MAX, Evidence, PluginReport, shorten};
use connect_metrics::ReporterRole;
use connect_rest_model::{BacklogView, ConditionSeverity, ConditionView};

use super::millis;
use super::usage::reading;
use crate::runtime::wall_clock::wall_clock_ms;
use crate::service::RequestContext;

/// How long a task's records outweigh a monitor that reports that it is blocked.
const RECORDS_RECENT: Duration = Duration::from_secs(12);

impl RequestContext {
    /// Returns the reports of the connector instances and monitors on this worker, by connector.
    pub(super) fn local_reports(&self) -> BTreeMap<String, Vec<PluginReport>> {
        let mut reports: BTreeMap<String, Vec<PluginReport>> = BTreeMap::new();

        for (connector, role, mut report) in self.deps.metrics.connector_reports() {
            // A monitor has its own connection, which may fail while records flow.
            if role == ReporterRole::Monitor && self.has_recent_records(&connector) {
                report.conditions.retain(|(condition, _)| condition.severity != Severity::Blocked);
            }

            let confirmed = report.caught_up.map(|(confirmed_at, next_check)| (confirmed_at.elapsed(), next_check));
            let is_caught_up = Evidence { started: Duration::ZERO, moved: None, confirmed }.quiet_time().is_none();

            let report = PluginReport { is_caught_up, ..self.masked_report(&connector, None, &report) };
            reports.entry(connector).or_default().push(report);
        }

        for (connector, warning) in self.deps.registry().java().map(|java| java.memory_warnings()).unwrap_or_default() {
            let mut report = HealthReport::default();
            report.conditions.push(warning);

            let report = self.masked_report(&connector, None, &report);
            reports.entry(connector).or_default().push(report);
        }

        for (connector, notice) in self.overlap_notices() {
            let mut report = HealthReport::default();
            report.conditions.push(notice);

            let report = self.masked_report(&connector, None, &report);
            reports.entry(connector).or_default().push(report);
        }

        reports
    }

    fn has_recent_records(&self, connector: &str) -> bool {
        self.deps.metrics.tasks_of(connector).into_iter().any(|(task, metrics)| {
            let read_at = self.deps.health.rates.lock().last_read_at(connector, task, &reading(&metrics));
            read_at.is_some_and(|read_at| read_at.elapsed() < RECORDS_RECENT)
        })
    }

    pub(in crate::service) fn masked_report(
        &self,
        connector: &str,
        task: Option<u32>,
        report: &HealthReport,
    ) -> PluginReport {
        let conditions = report.conditions.iter().take(CONDITIONS_MAX).map(|(condition, since)| {
            let Condition { severity, message, setting, remedy, progress, .. } = condition;
            let since_ms = wall_clock_ms().saturating_sub_unsigned(millis(since.elapsed()));

            ConditionView {
                severity: match severity {
                    Severity::Info => ConditionSeverity::Info,
                    Severity::Warning => ConditionSeverity::Warning,
                    Severity::Blocked => ConditionSeverity::Blocked,
                },
                // Only this worker knows the secrets that config providers have resolved for its plugins.
                message: shorten(&self.secrets_of(connector).mask(&hide_for(connector, message))),
                task,
                setting: setting.as_deref().map(shorten),
                remedy: remedy.map(|remedy| remedy.name().to_owned()),
                // Whole seconds keep a connector's row the same from one request to the next.
                since_ms: since_ms - since_ms % 1000,
                done: progress.map(|(done, _)| done),
                total: progress.map(|(_, total)| total),
            }
        });

        let backlog = report.backlog.map(|backlog| BacklogView {
            records: backlog.records,
            bytes: backlog.bytes,
            age_ms: backlog.age(SystemTime::now()).map(millis),
            retained_bytes: backlog.retained_bytes,
        });

        PluginReport { conditions: conditions.collect(), backlog, is_caught_up: false }
    }
}
