//! Token sources for OAUTHBEARER logins: OAuth, Amazon MSK IAM and Google Cloud.
//!
//! [`Login::new`] turns the settings of a Java login handler into a validated description, without any I/O.
//! [`Login::share`] starts a [`SharedToken`], which fetches and renews one token for all clients of that login.
//! [`Policy`] decides whether a connector may use a login. Nothing in this crate knows about Kafka connections.

pub mod aws;
mod connection;
mod google;
mod jwt;
mod login;
mod oauth;
mod policy;
mod refresh;
mod settings;
mod shared;
#[cfg(test)]
mod testing;
mod token;
mod unsecured;

pub use connection::{encode, form, json_body, rejection};
pub use login::{Inputs, Login, MSK_IAM_HANDLER, is_built_in};
pub use policy::{Policy, Usage};
pub use refresh::Refresh;
pub use settings::ConfigError;
pub use shared::{SharedToken, Subscription};
pub use token::{Token, TokenError, TokenSource};

/// Settings, JAAS options, system properties or environment variables.
pub type Props = std::collections::BTreeMap<String, String>;
