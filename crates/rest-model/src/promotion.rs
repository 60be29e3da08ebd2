//! Defines the REST bodies for moving an application to the target of a copy.

use serde::{Deserialize, Serialize};

/// The body of `POST /replications/{copy}/promotion`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct PromotionRequest {
    /// From the dry run that preceded the sink's latest verification. Only that dry run omits it.
    pub checkpoint: Option<String>,
    /// Whether the worker creates what the target's schema lacks, if the copy has private topics and is between two
    /// PostgreSQL databases. Without a checkpoint, it then only builds indexes and the like, and returns one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub complete_schema: bool,
}

/// The result of a promotion or of its dry run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Promotion {
    /// Whether the copy is stopped permanently. If an earlier request has done that, `findings` says so.
    pub promoted: bool,
    /// Identifies the state of the source. Null if the copy cannot be verified now, or is promoted.
    pub checkpoint: Option<String>,
    /// Signs that the source still gets writes. Each prevents the promotion.
    pub writes: Vec<String>,
    /// What the target lacks or has differently. Each prevents the promotion.
    pub findings: Vec<PromotionFinding>,
    /// The number of further findings that are not listed.
    pub omitted_findings: usize,
    /// What the user should know, although it does not prevent the promotion.
    pub notes: Vec<String>,
    /// The number of sequences that this request has advanced.
    pub sequences: usize,
    /// Set if the request runs in the background. The other fields are empty until that has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<PromotionProgress>,
}

/// The state of a request that completes the target's schema.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PromotionProgress {
    pub id: String,
    /// What it is doing. Null once it has ended.
    pub activity: Option<String>,
}

impl Promotion {
    pub fn has_obstacles(&self) -> bool {
        !self.writes.is_empty() || !self.findings.is_empty()
    }
}

/// A reason why the application cannot use the target yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PromotionFinding {
    /// The kind of object, such as `index` or `rows`.
    pub kind: String,
    pub name: String,
    pub problem: String,
    /// The statement that creates what the source has. An object that differs may have to be dropped first.
    pub statement: Option<String>,
}

impl PromotionFinding {
    pub fn new(kind: &str, name: &str, problem: impl Into<String>) -> Self {
        PromotionFinding { kind: kind.to_owned(), name: name.to_owned(), problem: problem.into(), statement: None }
    }
}
