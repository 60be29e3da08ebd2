//! Tests for the settings of a REST listener: which endpoints it serves, authentication and response headers.

use connect_access::Users;
use connect_api::testing::props;
use connect_node::config::WorkerConfig;
use connect_node::rest::{AccessPolicy, Endpoints, ExtraHeaders};
use tokio::process::Command;

use super::support::server_with_state;
use crate::support::process::binary;

#[tokio::test]
async fn admin_endpoints_can_have_separate_listener() {
    for (endpoints, admin_status, other_status) in
        [(Endpoints::All, 200, 200), (Endpoints::WithoutAdmin, 404, 200), (Endpoints::AdminOnly, 200, 404)]
    {
        let server = server_with_state(|state| state.access.endpoints = endpoints).await;
        assert_eq!(server.get("/admin/loggers").await.status, admin_status, "{endpoints:?}");
        assert_eq!(server.send("OPTIONS", "/admin/loggers", "", "").await.status, admin_status, "{endpoints:?}");
        for path in ["/", "/connectors", "/cluster/self"] {
            assert_eq!(server.get(path).await.status, other_status, "{endpoints:?} {path}");
        }
    }
}

/// Returns a user list with the single user `ann`, whose password is `hunter2`.
/// Returns a policy with one user and no roles.
fn password_policy() -> AccessPolicy {
    let access = AccessPolicy::default();
    access.control.set_users("users", Users::parse(&props([("ann", "hunter2")])).unwrap());
    access
}

#[tokio::test]
async fn authentication_is_required() {
    const VALID_CREDENTIALS: &str = "Authorization: Basic YW5uOmh1bnRlcjI=\r\n";
    const WRONG_CREDENTIALS: &str = "Authorization: Basic YW5uOmh1bnRlcjE=\r\n";
    let access = password_policy();
    let server = server_with_state(|state| state.access = access).await;
    for (method, path) in [("GET", "/"), ("GET", "/connectors/a"), ("PUT", "/connectors/a/pause"), ("GET", "/metrics")]
    {
        for credentials in ["", WRONG_CREDENTIALS, "Authorization: Bearer for-a-proxy\r\n"] {
            // Only the first challenge makes a browser prompt for a password.
            for (header, scheme) in [("", "Basic "), ("X-Requested-With: fetch\r\n", "Bearer ")] {
                let rejected = server.send(method, path, &format!("{credentials}{header}"), "").await;
                rejected.error(401);
                assert!(rejected.header("www-authenticate").is_some_and(|challenge| challenge.starts_with(scheme)));
            }
        }
        assert!(server.send(method, path, VALID_CREDENTIALS, "").await.status < 300, "{method} {path}");
    }
    assert_eq!(server.take_seen(), ["target \"a\" Paused"]);
    // Inter-worker requests and CORS preflights need no credentials.
    assert_eq!(server.get("/cluster/self").await.status, 200);
    assert_eq!(server.send("OPTIONS", "/connectors", "", "").await.status, 200);
    server.get("/nope").await.error(404);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn evict_command_uses_credentials_in_url() {
    let access = password_policy();
    let server = server_with_state(|state| state.access = access).await;
    let evict = async |credentials: &str| {
        let url = format!("http://{credentials}{}", server.address);
        let output = Command::new(binary()).args(["evict", "w:1", "--url", &url]).output().await.unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    assert_eq!(evict("ann:hunter%32@").await, (Some(0), String::new()));
    for credentials in ["", "ann:secret@", "ann:1/secret#,@"] {
        let (code, stderr) = evict(credentials).await;
        assert!(code == Some(1) && stderr.contains("http://NAME:PASSWORD@") && !stderr.contains("secret"), "{stderr}");
    }
}

#[tokio::test]
async fn responses_include_configured_headers() {
    let settings = props([
        ("bootstrap.servers", "a:1"),
        ("key.converter", "x.Y"),
        ("value.converter", "x.Y"),
        ("access.control.allow.origin", "http://ui.example"),
        ("response.http.headers.config", "add X-Frame-Options: DENY, set Content-Type: text/html"),
    ]);
    let config = WorkerConfig::from_props(settings).unwrap();
    let server = server_with_state(|state| state.extra_headers = ExtraHeaders::new(&config.rest)).await;
    for (path, status) in [("/connectors", 200), ("/connectors/none", 404)] {
        let response = server.send("GET", path, "Origin: http://ui.example\r\n", "").await;
        assert_eq!((response.status, response.header("x-frame-options")), (status, Some("DENY")));
        assert_eq!(response.header("access-control-allow-origin"), Some("http://ui.example"));
        assert_eq!(
            response.header("content-type"),
            Some("application/json"),
            "the endpoint's content type should take precedence"
        );
    }
    let preflight_headers = "Origin: http://ui.example\r\nAccess-Control-Request-Method: POST\r\n";
    let preflight = server.send("OPTIONS", "/connectors", preflight_headers, "").await;
    assert_eq!((preflight.status, preflight.header("access-control-allow-methods")), (200, Some("GET,POST,HEAD")));
    let other = server.send("GET", "/connectors", "Origin: http://evil.example\r\n", "").await;
    assert_eq!((other.status, other.header("access-control-allow-origin")), (200, None));
}
