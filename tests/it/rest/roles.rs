//! Tries every role against every endpoint. The endpoints come from the route table, so a new one is covered at once.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect_access::{Requirement, Role, Rules, Users};
use connect_node::rest::endpoints;

use super::support::{HttpResponse, Server, server_with_state};

/// The endpoints that do not follow the rule that reading needs `view` and writing needs `edit`. This repeats the route
/// table on purpose: relaxing a requirement takes a second, deliberate change.
const EXCEPTIONS: &[(Requirement, &[&str])] = &[
    (
        Requirement::Peer,
        &["GET /cluster/self", "GET /cluster/reaches", "POST /cluster/gossip", "POST /cluster/observe"],
    ),
    (Requirement::Anyone, &["GET /whoami"]),
    (Requirement::Role(Role::Probe), &["GET /health"]),
    (Requirement::Role(Role::Monitor), &["GET /", "GET /metrics", "GET /openapi.json"]),
    (
        Requirement::Role(Role::Operate),
        &[
            "PUT /connectors/{connector}/pause",
            "PUT /connectors/{connector}/resume",
            "PUT /connectors/{connector}/stop",
            "POST /connectors/{connector}/restart",
            "POST /connectors/{connector}/tasks/{task}/restart",
            "POST /connectors/{connector}/savepoints",
            "POST /connectors/{connector}/isolate-failure",
            "POST /connectors/{connector}/publish",
            "POST /connectors/{connector}/verification",
            "DELETE /connectors/{connector}/verification",
        ],
    ),
    (Requirement::Role(Role::Edit), &["GET /replications/{copy}/promotion"]),
    (
        Requirement::Role(Role::Admin),
        &[
            "GET /cluster/rebalance",
            "GET /admin/loggers",
            "GET /admin/loggers/{logger}",
            "PUT /admin/loggers/{logger}",
            "POST /cluster/members/{member}/evict",
            "PUT /cluster/members/{member}/drain",
            "DELETE /cluster/members/{member}/drain",
            "POST /cluster/moves",
            "DELETE /cluster/moves",
            "GET /topics",
            "GET /topics/{topic}",
        ],
    ),
    (
        Requirement::RoleAndRecords(Role::View),
        &["GET /connectors/{connector}/tap", "POST /connectors/{connector}/trial"],
    ),
    (
        Requirement::RoleAndRecords(Role::Admin),
        &[
            "POST /topics",
            "PATCH /topics/{topic}",
            "DELETE /topics/{topic}",
            "GET /topics/{topic}/records",
            "POST /topics/{topic}/records",
        ],
    ),
];

fn expected_requirement(method: &str, path: &str) -> Requirement {
    let exception = EXCEPTIONS.iter().find(|(_, endpoints)| endpoints.contains(&format!("{method} {path}").as_str()));
    let by_rule = Requirement::Role(if method == "GET" { Role::View } else { Role::Edit });
    exception.map_or(by_rule, |(requirement, _)| *requirement)
}

/// A user with one role on `shop-*`, or on everything in the case of `admin`.
#[derive(Debug, Clone, Copy)]
struct User {
    role: Option<Role>,
    records: bool,
}

impl User {
    fn all() -> Vec<User> {
        let users =
            Role::ALL.into_iter().flat_map(|role| [false, true].map(|records| User { role: Some(role), records }));
        let users = users.filter(|user| !(user.records && user.role < Some(Role::View)));
        users.chain([User { role: None, records: false }]).collect()
    }

    fn name(self) -> String {
        format!("{}{}", self.role.map_or("nobody", Role::as_str), if self.records { "+records" } else { "" })
    }

    /// Returns what the user lacks for a request, in the words of the error.
    fn lacks(self, requirement: Requirement, is_inside_pattern: bool) -> Option<String> {
        let (role, needs_records) = match requirement {
            Requirement::Peer | Requirement::Anyone => return None,
            Requirement::Role(role) => (role, false),
            Requirement::RoleAndRecords(role) => (role, true),
        };
        let held = self.role.filter(|role| is_inside_pattern || *role == Role::Admin);
        if held < Some(role) {
            return Some(format!("needs the role {role}"));
        }
        (needs_records && !self.records).then(|| "needs the grant records".to_owned())
    }
}

async fn server() -> Server {
    let grant =
        |user: &User| format!("{} {}", user.name(), if user.role == Some(Role::Admin) { "*" } else { "shop-*" });
    let users = User::all();
    let grants = users.iter().filter(|user| user.role.is_some()).map(|user| (user.name(), grant(user)));
    let passwords: BTreeMap<_, _> = users.iter().map(|user| (user.name(), "a".to_owned())).collect();
    server_with_state(|state| {
        state.access.control.set_rules(Rules::parse(&grants.collect()).unwrap());
        state.access.control.set_users("users", Users::parse(&passwords).unwrap());
    })
    .await
}

/// Sends a request about a connector. Only `POST /connectors` gets a valid body, because the body names its connector.
async fn send(server: &Server, user: Option<User>, (method, path): (&str, &str), connector: &str) -> HttpResponse {
    let fill = |part| match part {
        "{connector}" => connector,
        _ if str::starts_with(part, '{') => "0",
        _ => part,
    };
    let target = path.split('/').map(fill).collect::<Vec<_>>().join("/");
    let credentials = user.map(|user| format!("Authorization: Basic {}\r\n", STANDARD.encode(user.name() + ":a")));
    let headers = format!("Content-Type: application/json\r\n{}", credentials.unwrap_or_default());
    let is_create = (method, path) == ("POST", "/connectors");
    let body = if is_create { format!(r#"{{"name": "{connector}", "config": {{}}}}"#) } else { String::new() };
    server.send(method, &target, &headers, body).await
}

#[test]
fn every_endpoint_has_the_intended_requirement() {
    for (path, method, requirement) in endpoints() {
        assert_eq!(requirement, expected_requirement(method, path), "{method} {path}");
        // Under any other name, the router would not check the role on the connector.
        assert!(!path.starts_with("/connectors/") || path.starts_with("/connectors/{connector}"), "{path}");
    }
    for endpoint in EXCEPTIONS.iter().flat_map(|(_, endpoints)| *endpoints) {
        assert!(endpoints().any(|(path, method, _)| format!("{method} {path}") == *endpoint), "{endpoint}");
    }
}

#[tokio::test]
async fn every_role_is_tried_against_every_endpoint() {
    let server = server().await;
    for (path, method, requirement) in endpoints() {
        let names_connector = path.contains("{connector}") || (method, path) == ("POST", "/connectors");
        let connectors: &[&str] = if names_connector { &["shop-a", "web-shop-a"] } else { &["shop-a"] };
        for (user, connector) in User::all().into_iter().flat_map(|user| connectors.iter().map(move |it| (user, *it))) {
            let response = send(&server, Some(user), (method, path), connector).await;
            let case = format!("{method} {path} by {} on {connector}: {response:?}", user.name());
            let seen = server.take_seen();
            match user.lacks(requirement, connector == "shop-a") {
                Some(missing) => {
                    assert!(response.status == 403 && response.error(403).contains(&missing), "{missing}: {case}");
                    assert!(seen.is_empty(), "{seen:?}: {case}");
                }
                None => assert!(![401, 403].contains(&response.status), "{case}"),
            }
        }
        let is_public = matches!(requirement, Requirement::Peer | Requirement::Anyone);
        let response = send(&server, None, (method, path), "shop-a").await;
        assert_eq!(response.status != 401, is_public, "{method} {path} without credentials: {response:?}");
    }
}

#[tokio::test]
async fn head_and_dry_runs_need_the_role_of_the_real_request() {
    let server = server().await;
    let viewer = Some(User { role: Some(Role::View), records: false });
    assert_eq!(send(&server, viewer, ("HEAD", "/connectors/{connector}"), "web-a").await.status, 403);
    send(&server, viewer, ("DELETE", "/connectors/shop-a?dryRun=true"), "").await.error(403);
    send(&server, viewer, ("GET", "/connectors/shop-a?secrets=shown"), "").await.error(400);
}
