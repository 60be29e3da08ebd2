//! Describes what a connector has read from a URL.

use connect_api::Props;
use connect_database_url::UrlProblem;
use connect_rest_model::{CheckOutcome, ConnectionCheck};

/// The name of the checks of a URL.
pub const URL_CHECK: &str = "URL";

/// A kind of URL that a connector accepts.
pub struct UrlForm {
    /// The name of the database product.
    pub product: &'static str,
    /// A URL with placeholders, such as `sqlite:/PATH`.
    pub url: &'static str,
}

/// How one connector of a copy reaches its database.
#[derive(Clone, Default)]
pub struct Endpoint {
    /// The URL without its login and parameters. Users see it, and the copy's ID is derived from it.
    pub location: String,
    /// The name of the database. A copy is named after its source by default.
    pub database: String,
    /// A source and a target that share one of these strings are the same database.
    pub identities: Vec<String>,
    /// Whether the location means another database on each worker.
    pub is_local_file: bool,
    /// The connection settings, including the password.
    pub settings: Props,
    pub problems: Vec<UrlProblem>,
}

/// A part of a repeated request that an existing connector does not follow.
pub enum Unapplied {
    Setting,
    /// A parameter of the URL in the setting.
    Parameter(String),
    /// The schema of the target's tables.
    Schema,
}

impl Unapplied {
    /// Returns this part, or nothing if the connector has exactly this value.
    pub fn unless_stored(self, setting: &str, value: &str, stored: &Props) -> Vec<Unapplied> {
        if stored.get(setting).is_some_and(|stored| stored == value) { Vec::new() } else { vec![self] }
    }
}

/// Returns a finding about a planned connector.
pub fn check(outcome: CheckOutcome, name: &str, message: &str, remedy: &str) -> ConnectionCheck {
    ConnectionCheck { name: name.into(), outcome, message: message.into(), setting: None, remedy: remedy.into() }
}
