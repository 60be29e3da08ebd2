//! Decides which endpoints a listener serves, and who may call them.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use warp::http::{HeaderMap, StatusCode, header};

use super::error::ApiError;
use connect_config::worker::rest::{HostPattern, OriginPattern, RestConfig, Users};

/// The paths that other workers call. As in Java, they need no credentials. Their responses contain no connector data.
const INTER_WORKER_PATHS: [&str; 3] = ["/cluster/self", "/cluster/reaches", "/cluster/gossip"];

/// The set of endpoints that a listener serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Endpoints {
    #[default]
    All,
    /// All endpoints except those under `/admin`.
    WithoutAdmin,
    /// Only the endpoints under `/admin`.
    AdminOnly,
    /// Only `/metrics`.
    MetricsOnly,
}

impl Endpoints {
    /// Returns whether the set includes the route with this path.
    pub(super) fn includes(self, path: &str) -> bool {
        match self {
            Endpoints::All => true,
            Endpoints::WithoutAdmin => !path.starts_with("/admin/"),
            Endpoints::AdminOnly => path.starts_with("/admin/"),
            Endpoints::MetricsOnly => path == "/metrics",
        }
    }
}

/// The access rules of one listener.
#[derive(Debug, Clone, Default)]
pub struct AccessPolicy {
    /// The endpoints that the listener serves.
    pub endpoints: Endpoints,
    /// The users for basic authentication. `None` disables authentication.
    pub users: Option<Arc<Users>>,
    /// The origins of other websites that may send write requests.
    pub origins: Vec<OriginPattern>,
    /// The allowed values of the `Host` header. An empty list disables the check.
    pub hosts: Vec<HostPattern>,
}

impl AccessPolicy {
    /// Creates a policy with the configured origin and host rules, all endpoints and no authentication. `own_names`
    /// always pass the host check, because other workers use them.
    pub fn new(config: &RestConfig, own_names: &[String]) -> Self {
        let mut hosts = config.allowed_hosts.clone();
        if !hosts.is_empty() {
            hosts.extend(own_names.iter().map(|name| HostPattern::new(name)));
        }
        AccessPolicy { origins: config.allowed_origins.clone(), hosts, ..AccessPolicy::default() }
    }

    /// Rejects a request without valid credentials with 401.
    pub(super) fn authenticate(&self, path: &str, headers: &HeaderMap) -> Result<(), ApiError> {
        let Some(users) = self.users.as_ref().filter(|_| !INTER_WORKER_PATHS.contains(&path)) else { return Ok(()) };
        match basic_credentials(headers) {
            Some((name, password)) if users.authenticate(&name, &password) => Ok(()),
            Some(_) => Err(unauthorized("invalid user name or password")),
            None => Err(unauthorized("authentication is required: curl -u NAME:PASSWORD")),
        }
    }
}

fn unauthorized(message: &str) -> ApiError {
    ApiError::new(StatusCode::UNAUTHORIZED, message)
}

/// Returns the user name and password from an `Authorization: Basic` header.
fn basic_credentials(headers: &HeaderMap) -> Option<(String, String)> {
    let (scheme, encoded) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let decoded = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let (name, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
    // A stray `=` in the password file defines a user with an empty name and password, which must not be able to log
    // in.
    (!name.is_empty()).then(|| (name.to_owned(), password.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admin_endpoints_can_be_served_separately() {
        let included_in = |path| {
            [Endpoints::All, Endpoints::WithoutAdmin, Endpoints::AdminOnly].map(|endpoints| endpoints.includes(path))
        };
        assert_eq!(included_in("/admin/loggers"), [true, false, true]);
        assert_eq!(included_in("/connectors/{connector}"), [true, true, false]);
    }

    #[test]
    fn empty_user_list_allows_only_inter_worker_paths() {
        let access = AccessPolicy { users: Some(Arc::default()), ..AccessPolicy::default() };
        let basic_credentials = format!("Basic {}", STANDARD.encode("ann:a")).parse().unwrap();
        let headers = HeaderMap::from_iter([(header::AUTHORIZATION, basic_credentials)]);
        let is_allowed = |path| access.authenticate(path, &headers).is_ok();
        assert_eq!(["/connectors", "/metrics", "/cluster/self"].map(is_allowed), [false, false, true]);
    }

    #[test]
    fn basic_credentials_are_parsed() {
        let read =
            |value: &str| basic_credentials(&HeaderMap::from_iter([(header::AUTHORIZATION, value.parse().unwrap())]));
        let encoded = STANDARD.encode("ann:a:b");
        let ann = Some(("ann".to_owned(), "a:b".to_owned()));
        assert_eq!((read(&format!("Basic {encoded}")), read(&format!("bAsIc  {encoded}"))), (ann.clone(), ann));
        for wrong in ["Basic", "Basic !", &format!("Bearer {encoded}")] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
        for wrong in ["ann", ":", ":a"] {
            assert_eq!(read(&format!("Basic {}", STANDARD.encode(wrong))), None, "{wrong}");
        }
        assert_eq!(basic_credentials(&HeaderMap::new()), None);
    }
}
