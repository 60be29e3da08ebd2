//! Decides which endpoints a listener serves, and who may call them.

use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect_access::{AccessControl, Caller, Credentials, Requirement, Role, SignInMethod};
use warp::http::{HeaderMap, StatusCode, header};

use super::audit::AuditLine;
use super::error::ApiError;
use super::origin;
use super::sign_in::{self, Refusal, SignIn};
use connect_config::worker::rest::{HostPattern, OriginPattern, RestConfig};

/// The values of `WWW-Authenticate`. The first makes browsers prompt for a password.
const BASIC_CHALLENGE: &str = r#"Basic realm="Kafka Connect", charset="UTF-8""#;
const BEARER_CHALLENGE: &str = r#"Bearer realm="Kafka Connect""#;

/// The header with which a web page says that it has its own sign-in form. Other values do not count, because libraries
/// send `XMLHttpRequest` on behalf of pages that rely on the browser's prompt.
const OWN_FORM_HEADER: (&str, &str) = ("x-requested-with", "fetch");

/// The routes for probes and scrapers, which show no configuration.
const PUBLIC_PATHS: [&str; 3] = ["/", "/health", "/metrics"];

/// What a connection says about its client.
#[derive(Debug, Default)]
pub(super) struct Client {
    pub(super) address: Option<IpAddr>,
    /// The name in the client's verified certificate.
    pub(super) certificate: Option<String>,
}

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
    /// The users and their roles. The default lets everyone do everything.
    pub control: Arc<AccessControl>,
    /// The origins of other websites that may send write requests.
    pub origins: Vec<OriginPattern>,
    /// The allowed values of the `Host` header. An empty list disables the check.
    pub hosts: Vec<HostPattern>,
    /// The names, other than `localhost`, by which a client on this machine may address the worker.
    pub local_names: Vec<HostPattern>,
    /// Whether other machines get only [`PUBLIC_PATHS`] and the routes for peers.
    pub is_local_only: bool,
}

impl AccessPolicy {
    /// Creates a policy with the configured origin and host rules, all endpoints and no authentication. `own_names`
    /// always pass the host check, because other workers use them.
    pub fn new(config: &RestConfig, own_names: &[String]) -> Self {
        let mut local_names = config.allowed_hosts.clone();
        local_names.extend(own_names.iter().map(|name| HostPattern::new(name)));

        AccessPolicy {
            origins: config.allowed_origins.clone(),
            hosts: if config.allowed_hosts.is_empty() { Vec::new() } else { local_names.clone() },
            local_names,
            is_local_only: config.is_local_only,
            ..AccessPolicy::default()
        }
    }

    /// Returns whether a request comes from this machine, and neither through a proxy nor from a web page whose name
    /// resolves to it.
    fn is_local(&self, client: &Client, headers: &HeaderMap) -> bool {
        client.address.is_none_or(|address| address.to_canonical().is_loopback())
            && !origin::has_passed_proxy(headers)
            && origin::other_host(headers, &self.local_names).is_none()
    }

    /// Rejects a request from another machine if nobody has opened the API to it.
    pub(super) fn check_reach(&self, client: &Client, path: &str, headers: &HeaderMap) -> Result<(), ApiError> {
        if !self.is_local_only || PUBLIC_PATHS.contains(&path) || self.is_local(client, headers) {
            return Ok(());
        }

        let message = "this worker has no login, so it serves only direct requests from its own machine to localhost. \
                       To serve others, set access.file and access.users.file, or open it to everyone with the worker \
                       setting listeners=http://:8083";
        Err(ApiError::new(StatusCode::FORBIDDEN, message))
    }

    /// Finds out who is calling. Rejects invalid credentials with 401, or with 429 if the client keeps sending them.
    pub(super) async fn identify(
        &self,
        client: &Arc<Client>,
        headers: &HeaderMap,
        audit: &mut AuditLine,
    ) -> Result<Caller, ApiError> {
        let sign_in = SignIn {
            control: self.control.clone(),
            client: client.clone(),
            credentials: credentials(headers),
            forwarded_for: sign_in::forwarded_for(headers),
        };

        let caller = sign_in.identify().await.map_err(|refusal| match refusal {
            Refusal::Invalid(reason) => ApiError::unauthorized(reason, self.challenge(headers)),
            Refusal::Failed(error) => error.into(),
            Refusal::Throttled { was_checked, unreported } => {
                audit.throttled(unreported);
                let outcome = if was_checked { "are invalid" } else { "were not checked" };
                let message = format!(
                    "the credentials {outcome}, and too many sign-ins from this address have failed; wait a few \
                     seconds before the next attempt"
                );
                ApiError::new(StatusCode::TOO_MANY_REQUESTS, message)
            }
        })?;

        // A Java worker's open API shows no records, so a cluster that relies on its network must not begin to.
        let is_unknown = caller.user.is_none() && !self.control.has_roles() && !self.is_local(client, headers);
        Ok(if is_unknown { caller.without_records() } else { caller })
    }

    /// Checks a route's requirement. A caller who could still sign in gets 401, and any other 403.
    pub(super) fn authorize(
        &self,
        caller: &Caller,
        requirement: Requirement,
        connector: Option<&str>,
        headers: &HeaderMap,
    ) -> Result<(), ApiError> {
        let Err(forbidden) = caller.check(requirement, connector) else {
            if let (Requirement::Role(Role::Edit) | Requirement::RoleAndRecords(Role::Edit), Some(connector)) =
                (requirement, connector)
            {
                self.control.check_team_is_certain(caller, connector)?;
            }

            return Ok(());
        };

        let (methods, has_roles) = (self.control.sign_in_methods(), self.control.has_roles());
        let hint = match methods.iter().find(|method| **method != SignInMethod::Certificate) {
            _ if caller.user.is_some() => return Err(forbidden.into()),
            None if has_roles || caller.is_admin() => return Err(forbidden.into()),
            None | Some(SignInMethod::Password) => "curl -u NAME:PASSWORD",
            Some(_) => "curl -H 'Authorization: Bearer TOKEN'",
        };
        let missing = if has_roles { format!(". Without credentials, {forbidden}") } else { String::new() };
        Err(ApiError::unauthorized(format!("authentication is required: {hint}{missing}"), self.challenge(headers)))
    }

    /// Chooses the `WWW-Authenticate` header of a 401 response.
    fn challenge(&self, headers: &HeaderMap) -> &'static str {
        let methods = self.control.sign_in_methods();
        let accepts_bearer = methods.contains(&SignInMethod::Token) || methods.contains(&SignInMethod::Oidc);
        let expects_bearer =
            matches!(credentials(headers), Credentials::Bearer(_)) || !methods.contains(&SignInMethod::Password);
        let has_own_form = headers.get(OWN_FORM_HEADER.0).is_some_and(|value| value == OWN_FORM_HEADER.1);
        if has_own_form || (accepts_bearer && expects_bearer) { BEARER_CHALLENGE } else { BASIC_CHALLENGE }
    }
}

/// Reads the `Authorization` header.
fn credentials(headers: &HeaderMap) -> Credentials {
    let Some(value) = headers.get(header::AUTHORIZATION) else { return Credentials::Absent };
    let parsed = value.to_str().ok().and_then(|value| value.split_once(' ')).and_then(|(scheme, text)| {
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Credentials::Bearer(text.trim().to_owned()));
        }
        let decoded = STANDARD.decode(text.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
        let (name, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
        Some(Credentials::Basic { name: name.to_owned(), password: password.to_owned() })
    });
    parsed.unwrap_or(Credentials::Malformed)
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

    #[tokio::test]
    async fn empty_user_list_rejects_everyone() {
        let access = AccessPolicy::default();
        access.control.set_users("users", connect_access::Users::default());
        let basic_credentials = format!("Basic {}", STANDARD.encode("ann:a")).parse().unwrap();
        let headers = HeaderMap::from_iter([(header::AUTHORIZATION, basic_credentials)]);
        let mut audit = AuditLine::new(&Client::default(), &warp::http::Method::GET, "/", &headers);
        assert!(access.identify(&Arc::default(), &headers, &mut audit).await.is_err());
        assert!(access.identify(&Arc::default(), &HeaderMap::new(), &mut audit).await.unwrap().grants.is_empty());
    }

    fn request(address: &str, header: (&'static str, &str)) -> (Arc<Client>, HeaderMap) {
        let client = Client { address: Some(address.parse().unwrap()), certificate: None };

        (Arc::new(client), HeaderMap::from_iter([(header.0.parse().unwrap(), header.1.parse().unwrap())]))
    }

    /// Requests, each with whether it is local.
    const REQUESTS: [(&str, (&str, &str), bool); 6] = [
        ("127.0.0.1", ("host", "localhost:8083"), true),
        ("::ffff:127.0.0.1", ("host", "worker-1"), true),
        ("::1", ("host", "[::1]"), true),
        ("192.0.2.1", ("host", "localhost"), false),
        ("127.0.0.1", ("host", "other.test"), false),
        ("127.0.0.1", ("x-forwarded-for", "192.0.2.1"), false),
    ];

    #[test]
    fn unopened_api_serves_other_machines_only_probes_and_metrics() {
        let config = RestConfig { is_local_only: true, ..RestConfig::default() };
        let access = AccessPolicy::new(&config, &["worker-1".into()]);

        for (address, header, is_local) in REQUESTS {
            let (client, headers) = request(address, header);
            let is_served = |path| access.check_reach(&client, path, &headers).is_ok();

            assert_eq!(is_served("/connectors"), is_local, "{address} {header:?}");
            assert!(PUBLIC_PATHS.into_iter().all(is_served));
        }
    }

    #[tokio::test]
    async fn records_need_a_local_client_or_a_grant() {
        let access = AccessPolicy::new(&RestConfig::default(), &["worker-1".into()]);
        let identify = async |address, header| {
            let (client, headers) = request(address, header);
            let mut audit = AuditLine::new(&client, &warp::http::Method::GET, "/", &headers);
            access.identify(&client, &headers, &mut audit).await.unwrap()
        };

        for (address, header, is_local) in REQUESTS {
            let caller = identify(address, header).await;
            assert_eq!((caller.is_admin(), caller.can_see_records("a")), (true, is_local), "{address} {header:?}");
        }

        let grants = [("anonymous".to_owned(), "admin+records".to_owned())];
        access.control.set_rules(connect_access::Rules::parse(&grants.into()).unwrap());
        assert!(identify("192.0.2.1", ("host", "other.test")).await.can_see_all_records());
    }

    #[test]
    fn credentials_are_parsed() {
        let read = |value: &str| credentials(&HeaderMap::from_iter([(header::AUTHORIZATION, value.parse().unwrap())]));
        let encoded = STANDARD.encode("ann:a:b");
        let ann = Credentials::Basic { name: "ann".into(), password: "a:b".into() };
        assert!(read(&format!("Basic {encoded}")) == ann && read(&format!("bAsIc  {encoded}")) == ann);
        assert!(read("bearer cn_a") == Credentials::Bearer("cn_a".into()));
        for wrong in ["Basic", "Basic !", &format!("Digest {encoded}"), &format!("Basic {}", STANDARD.encode("ann"))] {
            assert!(read(wrong) == Credentials::Malformed, "{wrong}");
        }
        assert!(credentials(&HeaderMap::new()) == Credentials::Absent);
    }
}
