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
    /// Whether the copy may set replica identities in the source. The default is true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alter_source: Option<bool>,
    /// Whether the copy may drop, rename and retype its tables and columns in the target. The default is true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drop_in_target: Option<bool>,
    /// The tables of the target whose rows from elsewhere the copy may replace: a comma-separated list of `TABLE`,
    /// `SCHEMA.TABLE`, `SCHEMA.*` or `*`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub take_over: Option<String>,
    /// Whether the topics have blocks of rows, as with `connect-node copy`. Other programs cannot read those.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub private_topics: bool,
    /// The tables to omit, with the syntax of `tables`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exclude_tables: Option<String>,
    /// The columns to omit, as `TABLE.COLUMN` or `SCHEMA.TABLE.COLUMN` with the syntax of `tables`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exclude_columns: Option<String>,
    /// The text columns whose values become asterisks, with the syntax of `exclude_columns`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mask_columns: Option<String>,
    /// The schema of all tables in the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_schema: Option<String>,
    /// Creates the source's schema in the target first, with the database's own dump program.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub prepare_schema: bool,
    /// Finds the existing copy of these databases, and changes it like `PATCH /replications/{name}`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub update: bool,
}

impl ReplicationRequest {
    pub fn options(&self) -> CopyOptions {
        CopyOptions {
            alter_source: self.alter_source,
            drop_in_target: self.drop_in_target,
            take_over: self.take_over.clone(),
            private_topics: self.private_topics.then_some(true),
            tables: self.tables.clone(),
            exclude_tables: self.exclude_tables.clone(),
            exclude_columns: self.exclude_columns.clone(),
            mask_columns: self.mask_columns.clone(),
            target_schema: self.target_schema.clone(),
        }
    }
}

/// The options of `POST /replications` that can be changed later, and the body of `PATCH /replications/{name}`.
///
/// An empty string means all tables, no rule, or the default schema. In a request, an absent option stays as it is. In
/// a response, an option is absent if its setting was written by hand and has no equivalent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct CopyOptions {
    /// Whether the copy may set replica identities in the source.
    /// Any change grants this, unless it was withheld.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alter_source: Option<bool>,
    /// Whether the copy may drop, rename and retype its tables and columns in the target.
    /// Any change grants this, unless it was withheld.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drop_in_target: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub take_over: Option<String>,
    /// Converts the topics to blocks of rows. It cannot be turned off. A response has `has_private_topics` beside the
    /// options instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub private_topics: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tables: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exclude_tables: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exclude_columns: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mask_columns: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target_schema: Option<String>,
}

/// The source or the target of a copy.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReplicationDatabase {
    /// `postgres://USER@HOST:PORT/DATABASE`, the same with `mysql` or `mariadb`, `sqlite:/PATH`, `iceberg:/DIRECTORY`,
    /// or `iceberg:https://HOST/PATH?warehouse=NAME`.
    pub url: String,
    /// The password or a config provider reference, unless the URL has one.
    pub password: Option<String>,
    /// Connector settings that override the planned ones.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
}

/// The response to `POST /replications` and `PATCH /replications/{name}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReplicationPlan {
    /// The prefix of the connectors and topics.
    pub name: String,
    pub source: PlannedConnector,
    pub sink: PlannedConnector,
    /// Sentences about the copy as a whole.
    #[serde(default)]
    pub notes: Vec<String>,
    /// For an update, the version of the copy that was planned from. Send it as `If-Match` to apply exactly this plan.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<i64>,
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
    /// Sentences that say what the connector may do, and what that costs.
    #[serde(default)]
    pub permits: Vec<String>,
    /// Sentences that say what an update changes.
    #[serde(default)]
    pub changes: Vec<String>,
    /// The entries in `changes` that remove data from the target, or reveal hidden values.
    #[serde(default)]
    pub destructive_changes: Vec<String>,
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

/// A connector that can be the source or the sink of a copy.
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
