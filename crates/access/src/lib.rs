//! Identities, roles and secret masking for the REST API.
//!
//! A [`Caller`] is the client of one request, with the [`Grant`]s that the access file gives it. Each route states a
//! [`Requirement`] that the caller must meet. [`secrets`] decides which parts of a configuration are secret, and
//! [`audit`] logs who did what.

pub mod audit;
mod caller;
mod grant;
pub mod secrets;

pub use caller::{ANONYMOUS, Caller, Forbidden, Requirement, SignInMethod};
pub use grant::{Grant, Role};
