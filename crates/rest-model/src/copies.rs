//! Defines the REST bodies that treat the two connectors of a database copy as one thing.

use serde::{Deserialize, Serialize};

use crate::CopyOptions;

/// An element of the response to `GET /replications`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CopySummary {
    pub name: String,
    /// The name of the source connector.
    pub source: String,
    /// The name of the sink connector.
    pub sink: String,
    /// Whether its topics have blocks of rows.
    #[serde(default)]
    pub has_private_topics: bool,
    /// The connector that does not exist, if the copy is half created or half deleted.
    pub missing_connector: Option<String>,
}

impl CopySummary {
    /// Returns the connectors that exist, the source first.
    pub fn connectors(&self) -> impl Iterator<Item = &String> {
        [&self.source, &self.sink].into_iter().filter(|name| self.missing_connector.as_ref() != Some(name))
    }
}

/// The response to `GET /replications/{name}`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CopyDetails {
    #[serde(flatten)]
    pub summary: CopySummary,
    /// The database's URL, without its login and parameters. Empty if the connector is missing.
    pub source_database: String,
    /// The same for the target.
    pub target_database: String,
    pub options: CopyOptions,
    /// Whether the target may still have values that the last change of the copy excludes or masks.
    #[serde(default)]
    pub is_hiding_pending: bool,
    /// Whether its target was promoted. Such a copy can only be ended.
    pub is_promoted: bool,
}

/// The response to `DELETE /replications/{name}`. For a dry run, it says what would happen.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EndedCopy {
    /// The deleted connectors.
    pub connectors: Vec<String>,
    /// The deleted topics.
    pub topics: Vec<String>,
    /// What the source has in its database, such as a replication slot. It is dropped only on request.
    pub resources: Vec<String>,
    /// Which topics remain and why. They keep the name taken, and the offsets and marks remain with them.
    pub warnings: Vec<String>,
}
