//! Tests how the worker serves the files of the web UI. The browser tests are in ui/tests.

use connect_access::Users;
use connect_config::WorkerConfig;
use connect_node::rest::WebUi;

use super::support::{Server, server_with_state};
use crate::support::process::Worker;
use crate::support::unique;

async fn server(settings: &[(&str, &str)]) -> Server {
    let required = [("bootstrap.servers", "a:1"), ("key.converter", "K"), ("value.converter", "V")];
    let props = required.iter().chain(settings).map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let config = WorkerConfig::from_props(props.collect()).unwrap();
    server_with_state(|state| {
        state.ui = WebUi::new(&config.rest.ui);
        state.access.control.set_users("users", Users::parse(&[("ann".into(), "a".into())].into()).unwrap());
    })
    .await
}

#[tokio::test]
async fn embedded_files_are_public_and_revalidated() {
    let server = server(&[]).await;
    server.get("/connectors").await.error(401);
    let redirect = server.get("/ui").await;
    assert_eq!((redirect.status, redirect.header("location")), (302, Some("ui/")));
    for (path, content_type) in [("/ui/", "text/html"), ("/ui/app.js", "text/javascript"), ("/ui/app.css", "text/css")]
    {
        let file = server.get(path).await;
        assert_eq!(file.status, 200, "{path}: {}", String::from_utf8_lossy(&file.body));
        assert!(file.header("content-type").unwrap().starts_with(content_type), "{path}");
        let policy = file.header("content-security-policy").unwrap();
        assert!(policy.starts_with("default-src 'self';") && !policy.contains("connect-src"), "{policy}");
        let cached = format!("If-None-Match: W/{}\r\n", file.header("etag").unwrap());
        assert_eq!(server.send("GET", path, &cached, "").await.status, 304);
        assert_eq!(server.send("GET", path, "If-None-Match: \"0\"\r\n", "").await.body, file.body);
    }
    server.get("/ui/other.js").await.error(404);
    server.json("POST", "/ui/", "{}").await.error(405);
}

#[tokio::test]
async fn ui_directory_serves_only_its_own_files() {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("ui");
    std::fs::create_dir(&directory).unwrap();
    for name in ["ui/index.html", "ui/users.properties", "ui/.hidden.txt", "outside.txt"] {
        std::fs::write(root.path().join(name), name).unwrap();
    }
    let server = server(&[("ui.directory", directory.to_str().unwrap())]).await;
    assert_eq!(server.get("/ui/").await.body, b"ui/index.html");
    let absolute = root.path().join("outside.txt").display().to_string();
    for name in ["app.js", "users.properties", ".hidden.txt", "../outside.txt", "%2e%2e%2foutside.txt", &absolute] {
        server.get(&format!("/ui/{name}")).await.error(404);
    }
}

#[tokio::test]
async fn ui_may_contact_only_the_sign_in_origins() {
    let server = server(&[
        ("access.file", "roles.properties"),
        ("access.oidc.issuer", "https://id.test/realms/a"),
        ("access.oidc.audience", "connect"),
        ("ui.oidc.origins", "https://token.test:8443/"),
    ])
    .await;
    let page = server.get("/ui/").await;
    let policy = page.header("content-security-policy").unwrap();
    assert!(policy.ends_with("; connect-src 'self' https://id.test https://token.test:8443"), "{policy}");
}

#[tokio::test]
async fn worker_serves_the_ui_unless_it_is_disabled() {
    for (settings, status) in [(&[][..], 200), (&[("ui.enabled", "false")][..], 404)] {
        let mut worker = Worker::new(&format!("memory:{}", unique("ui")), settings);
        worker.start();
        worker.ready().await;
        assert_eq!(worker.get("/ui/").await.status, status);
    }
}
