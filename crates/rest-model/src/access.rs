//! Defines the REST body that tells a client who it is and what it may do. Java workers do not have this endpoint.

use serde::{Deserialize, Serialize};

/// The response to `GET /whoami`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WhoAmI {
    /// The user name, or `None` if the client has not signed in.
    pub user: Option<String>,
    /// How the client signed in: `password`, `token`, `certificate` or `oidc`.
    pub method: Option<String>,
    /// The user's groups that the access file mentions.
    pub groups: Vec<String>,
    /// What the client may do. On each connector, it has the highest role of the grants whose pattern matches.
    pub grants: Vec<GrantView>,
    /// Whether the worker has an access file. Without one, a client has either every grant or none.
    pub has_roles: bool,
    /// The values of `method` that the worker accepts.
    pub sign_in_methods: Vec<String>,
    /// Where to obtain a bearer token. Absent unless the worker accepts OpenID Connect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oidc: Option<OidcView>,
}

/// A role on the connectors whose names match a pattern.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GrantView {
    /// `monitor`, `view`, `operate`, `edit` or `admin`. Each role includes the ones before it.
    pub role: String,
    /// A glob such as `shop-*`.
    pub pattern: String,
    /// Whether the client may see the content of these connectors' records.
    pub records: bool,
}

/// The OpenID Connect issuer whose tokens the worker accepts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OidcView {
    /// The issuer's URL.
    pub issuer: String,
    /// A token must be meant for one of these audiences.
    pub audiences: Vec<String>,
    /// The client id with which a browser signs in, if one is configured.
    pub client_id: Option<String>,
}
