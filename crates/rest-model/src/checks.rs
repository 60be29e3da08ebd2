//! Defines the results of `connect-node doctor` and `GET /cluster/checks`.

use serde::{Deserialize, Serialize};

/// The response to `GET /cluster/checks`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterChecks {
    pub checks: Vec<Check>,
}

/// One finding. A subject can have several.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Check {
    /// The subject, such as `brokers` or `internal topics`.
    pub name: String,
    pub outcome: CheckOutcome,
    /// What was found. It is empty if the outcome is `ok`.
    pub message: String,
    /// What to do about it. It is empty if the outcome is `ok`.
    pub remedy: String,
    /// The workers that reported the finding. It is empty for a finding about the cluster as a whole.
    #[serde(default)]
    pub workers: Vec<String>,
}

/// How a check ended, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum CheckOutcome {
    Ok,
    /// The check could not be made, or only by changing something.
    Skipped,
    /// Workers run, but not as well as they could.
    Warning,
    /// A worker or connector does not run, or is not safe.
    Failure,
}

impl Check {
    pub fn new(name: &str, outcome: CheckOutcome, message: impl ToString, remedy: impl ToString) -> Check {
        let (message, remedy) = (message.to_string(), remedy.to_string());
        Check { name: name.to_owned(), outcome, message, remedy, workers: Vec::new() }
    }

    pub fn ok(name: &str) -> Check {
        Check::new(name, CheckOutcome::Ok, "", "")
    }

    pub fn skipped(name: &str, message: impl ToString, remedy: impl ToString) -> Check {
        Check::new(name, CheckOutcome::Skipped, message, remedy)
    }

    pub fn warning(name: &str, message: impl ToString, remedy: impl ToString) -> Check {
        Check::new(name, CheckOutcome::Warning, message, remedy)
    }

    pub fn failure(name: &str, message: impl ToString, remedy: impl ToString) -> Check {
        Check::new(name, CheckOutcome::Failure, message, remedy)
    }

    /// Returns the findings about a subject, or one `ok` if there are none.
    pub fn or_ok(name: &str, findings: impl IntoIterator<Item = Check>) -> Vec<Check> {
        let findings: Vec<Check> = findings.into_iter().collect();
        if findings.is_empty() { vec![Check::ok(name)] } else { findings }
    }
}
