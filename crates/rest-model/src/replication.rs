//! Defines the REST bodies for setting up a copy of a database, and for cleaning up after one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{CheckOutcome, ConnectionCheck};

/// The body of `POST /replications`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReplicationRequest {
    pub source: ReplicationDatabase,
    pub target: ReplicationDatabase,
    /// A comma-separated list of `TABLE` or `SCHEMA.TABLE`, in which `*` matches any text. The default is all tables.
    pub tables: Option<String>,
    /// The prefix of the connectors and topics. The default is derived from the source database's name.
    pub name: Option<String>,
}

/// The source or the target of a copy.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReplicationDatabase {
    /// `postgres://USER@HOST:PORT/DATABASE`, the same with `mysql` or `mariadb`, or `sqlite:/PATH`.
    pub url: String,
    /// The password or a config provider reference, unless the URL has one.
    pub password: Option<String>,
    /// Connector settings that override the planned ones.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
}

/// The response to `POST /replications`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReplicationPlan {
    /// The prefix of the connectors and topics.
    pub name: String,
    pub source: PlannedConnector,
    pub sink: PlannedConnector,
}

impl ReplicationPlan {
    /// Returns whether a check has failed. Nothing is created then.
    pub fn has_failure(&self) -> bool {
        self.source.checks.iter().chain(&self.sink.checks).any(|check| check.outcome == CheckOutcome::Failure)
    }
}

/// One of the two connectors of a copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PlannedConnector {
    pub name: String,
    /// The database's URL, without its login and parameters.
    pub database: String,
    /// The settings, with their secrets hidden.
    pub config: BTreeMap<String, String>,
    /// Whether the connector exists after this request.
    pub exists: bool,
    /// What the connector creates in its database and in Kafka.
    pub creates: Vec<String>,
    pub checks: Vec<ConnectionCheck>,
    /// Whether the request had no password, and the login failed.
    pub needs_password: bool,
}

/// The response to `GET /replications/plugins`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CopyPlugins {
    pub sources: Vec<CopyPlugin>,
    pub targets: Vec<CopyPlugin>,
}

/// A connector that can be the source or the sink of a copy. Its JAR may not be installed yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CopyPlugin {
    pub classes: Vec<String>,
    /// The names of its database products.
    pub products: Vec<String>,
    /// The form of each product's URL.
    pub url_forms: Vec<String>,
    /// The recommended settings, whatever is at the other end of the topics.
    pub settings: BTreeMap<String, String>,
    /// The further settings of a copy. With them, a source's records may suit only the sink of a copy.
    pub copy_settings: BTreeMap<String, String>,
    /// Explains what `copy_settings` do.
    pub copy_effects: Vec<String>,
    /// For a source, the field of an event's `source` that qualifies the table's name: `schema` or `db`.
    pub namespace_field: Option<String>,
}

/// The response to `GET /connectors/{name}/external-resources`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ExternalResources {
    /// What outlives the connector in the external system, such as a replication slot.
    pub resources: Vec<String>,
}
