//! Derives the health of connectors, and groups their problems by cause. It also holds the recent rates and log lines
//! that a worker reports to its peers. This crate performs no I/O and reads no clock.
//!
//! [`assess`] is the only place that decides a connector's health, for the REST API, the metrics and the command line.
//! A *unit* is a connector instance or a task.

mod assess;
mod cause;
pub mod checks;
mod details;
mod evidence;
mod facts;
mod guess;
mod headline;
pub mod legacy;
pub mod logs;
mod overview;
mod probation;
mod problems;
pub mod rates;
mod remedy;
mod reports;
mod seen_problems;
mod site;
mod statuses;
pub mod tables;
#[cfg(test)]
mod tests;

pub use assess::{Assessment, Criteria, DEFAULT_LAG_MAX_MS, REJECTIONS_RECENT_MS, assess, describe_skipped};
pub use cause::shorten;
pub use details::{StepRates, TaskDetails, describe_connector};
pub use evidence::Evidence;
pub use facts::{
    ConnectorFacts, FailureFacts, FlushFailure, LatestRejections, StallFacts, TaskUsage, UnitFacts, UsageGap, WaitStage,
};
pub use overview::{RowTracker, summarize};
pub use problems::{is_idle_since_change, offer_rollback};
pub use remedy::{Settings, is_rejected_login};
pub use reports::{CONDITIONS_MAX, PluginReport};
pub use seen_problems::SeenProblems;
pub use statuses::{TOPICS_MAX, health_from_status, overview_from_statuses, subscribed_topics};

/// Rounds a rate to two decimal places, which still shows one record in 20 seconds.
pub fn round_rate(rate: f64) -> f64 {
    // The sum of no rates is -0.0, which adding 0.0 turns into 0.0.
    (rate * 100.0).round() / 100.0 + 0.0
}
