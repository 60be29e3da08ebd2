//! Tests for roles, identities, masked secrets and the audit log on a running worker. `rest/roles.rs` tries every role
//! against every endpoint.

mod compatibility;
mod isolation;
#[cfg(feature = "mirror")]
#[cfg(feature = "slow-tests")]
mod migration;
mod records;
mod secrets;
mod settings;
mod sign_in;
mod teams;

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use connect_node::rest::endpoints;
use openssl::pkey::PKey;
use openssl::sign::Signer;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;

use crate::scenarios::client::{Reply, call};
use crate::support::process::{Worker, binary, free_port};

const RULES: &str = "ops=admin+records\nci=edit *\nteam=edit+records shop-*\nviewer=view *\nshop-viewer=view shop-*\n\
                     support=operate+records shop-*, view *\nshop-admin=admin, view+records shop-*\n\
                     group.shop=operate+records shop-*\nanonymous=monitor public-*\n";

/// Each password is the user's name followed by `-password`.
const USERS: [&str; 7] = ["ops", "ci", "team", "viewer", "shop-viewer", "support", "shop-admin"];

/// A worker with an access file, whose editors may use the directory `DIR/open`.
struct Fixture {
    worker: Worker,
    files: TempDir,
}

impl Fixture {
    /// Starts the worker. `DIR` in a setting is replaced by the fixture's directory.
    async fn start(settings: &[(&str, &str)]) -> Fixture {
        let files = tempfile::tempdir().unwrap();
        let directory = files.path().to_str().unwrap();
        fs::create_dir(files.path().join("open")).unwrap();
        fs::write(files.path().join("access"), RULES).unwrap();
        fs::write(files.path().join("users"), USERS.map(|user| format!("{user}={user}-password\n")).concat()).unwrap();
        let own =
            [("access.file", "DIR/access"), ("access.users.file", "DIR/users"), ("access.allowed.paths", "DIR/open")];
        let all: Vec<_> =
            own.iter().chain(settings).map(|(name, value)| (*name, value.replace("DIR", directory))).collect();
        let all: Vec<_> = all.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let mut worker = Worker::new(&format!("embedded:{directory}/data"), &all);
        worker.start();
        worker.ready().await;
        Fixture { worker, files }
    }

    fn path(&self, name: &str) -> String {
        self.files.path().join(name).display().to_string()
    }

    /// Sends a request as one of [`USERS`], or else with `user` as a bearer token. A null body is omitted.
    async fn send(&self, user: &str, method: &str, path: &str, body: Value) -> Reply {
        let basic = || format!("Basic {}", STANDARD.encode(format!("{user}:{user}-password")));
        let credentials = if USERS.contains(&user) { basic() } else { format!("Bearer {user}") };
        let headers = [("Authorization".to_owned(), credentials), ("Content-Type".into(), "application/json".into())];
        let body = (!body.is_null()).then(|| body.to_string().replace("DIR", self.files.path().to_str().unwrap()));
        call(self.worker.url(), method, path, &headers, body).await.unwrap()
    }

    async fn get(&self, user: &str, path: &str) -> Reply {
        self.send(user, "GET", path, Value::Null).await
    }

    async fn put_config(&self, user: &str, name: &str, config: Value) -> Reply {
        self.send(user, "PUT", &format!("/connectors/{name}/config"), config).await
    }

    /// Waits until the response to a GET request contains `expected`.
    async fn wait_for(&self, user: &str, path: &str, expected: &str) {
        let is_shown = async || text(&self.get(user, path).await).contains(expected);
        self.worker.eventually(&format!("{path} shows {expected} to {user}"), is_shown).await;
    }

    /// Sends a request to each endpoint in the route table, and returns the requests and their responses. Paths name
    /// `connector`, task 0, and `a` for anything else. The connector is neither paused nor stopped.
    async fn visit_endpoints(&self, user: &str, connector: &str) -> Vec<(String, String)> {
        let mut responses = Vec::new();
        for (path, method, _) in endpoints().filter(|(path, ..)| !path.ends_with("/pause") && !path.ends_with("/stop"))
        {
            let fill = |part| match part {
                "{connector}" => connector,
                "{task}" => "0",
                _ if str::starts_with(part, '{') => "a",
                _ => part,
            };
            let path = path.split('/').map(fill).collect::<Vec<_>>().join("/");
            // Each endpoint ignores the parameters of the others.
            let query = format!("expand=info&expand=status&expand=change&includeTasks=true&connector={connector}");
            let body =
                if path.ends_with("/savepoints") && method == "POST" { json!({"name": "b"}) } else { Value::Null };
            let reply = self.send(user, method, &format!("{path}?{query}"), body).await;
            responses.push((format!("{method} {path} by {user}"), text(&reply)));
        }
        responses
    }

    /// Returns whether the audit log has a line with all of `parts`.
    fn is_audited(&self, parts: &[&str]) -> bool {
        self.worker.log().lines().any(|line| line.contains(" audit: ") && parts.iter().all(|part| line.contains(part)))
    }
}

/// Returns the whole body of a response as text.
fn text(reply: &Reply) -> String {
    format!("{:?}", reply.body)
}

/// Runs a subcommand that must succeed, and returns all that it prints.
async fn run(arguments: &[&str]) -> String {
    let output = Command::new(binary()).args(arguments).kill_on_drop(true).output().await.unwrap();
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

fn file_sink(file: &str) -> Value {
    json!({"connector.class": "FileStreamSink", "topics": "t", "file": file})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_show_only_permitted_connectors_and_writes_are_audited() {
    let fixture = Fixture::start(&[]).await;
    // The first two fail for the same reason, so one problem spans them.
    for (name, file) in [("shop-a", "missing/out"), ("web-a", "missing/out"), ("public-a", "out")] {
        let body = json!({"name": name, "config": file_sink(&format!("DIR/open/{file}"))});
        assert_eq!(fixture.send("ci", "POST", "/connectors", body).await.status, 201);
    }
    let overview = async |user| fixture.get(user, "/overview").await.body.json().clone();
    let spans_both = async || overview("viewer").await["problems"][0]["connectors"] == json!(["shop-a", "web-a"]);
    fixture.worker.eventually("the failures are grouped", spans_both).await;
    let own = overview("shop-viewer").await;
    assert_eq!(json!([own["counts"]["total"], own["problems"][0]["connectors"]]), json!([1, ["shop-a"]]), "{own}");
    let lists = "/connectors /connectors?expand=info /connectors?expand=status /connectors?expand=change /cluster \
                 /metrics /overview /overview/series?connector=shop-a&connector=web-a /activity";
    for path in lists.split(' ') {
        let shown = async |user| {
            let body = text(&fixture.get(user, path).await);
            ["shop-a", "web-a"].map(|name| body.contains(name))
        };
        fixture.worker.eventually(path, async || shown("viewer").await == [true, true]).await;
        assert_eq!(shown("shop-viewer").await, [true, false], "{path}");
    }
    // No other endpoint may reveal a connector outside the pattern either.
    for (request, response) in fixture.visit_endpoints("shop-viewer", "shop-a").await {
        assert!(!response.contains("web-a"), "{request}: {response}");
    }
    assert!(!text(&fixture.worker.get("/metrics").await).contains("shop-a"));
    assert_eq!(fixture.worker.get("/connectors").await.status, 401);

    assert_eq!(fixture.send("team", "DELETE", "/connectors/web-a", Value::Null).await.status, 403);
    assert_eq!(fixture.get("cn_wrong", "/connectors").await.status, 401);
    // Using one's name as a password must not remove it from the audit log.
    let mut config = file_sink("DIR/open/out");
    config["password"] = json!("user=\"team\"");
    assert_eq!(fixture.put_config("team", "shop-a", config).await.status, 200);
    for parts in [
        &["user=\"ci\"", "address=127.0.0.1", "method=\"POST\"", "connector=\"web-a\"", "status=201"][..],
        &["rejected", "user=\"team\"", "method=\"DELETE\"", "status=403", "the role edit"],
        &["rejected", "user=\"anonymous\"", "status=401", "invalid token"],
        &["user=\"team\"", "method=\"PUT\"", "status=200"],
    ] {
        assert!(fixture.is_audited(parts), "{parts:?}\n{}", fixture.worker.log_tail());
    }
    let log = fixture.worker.log();
    assert!(!fixture.is_audited(&["GET", "status=200"]) && !log.contains("cn_wrong") && !log.contains("-password"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_and_roles_change_without_a_restart() {
    let fixture = Fixture::start(&[]).await;
    let created: Value = serde_json::from_str(&run(&["token", "robot", "--json"]).await).unwrap();
    let token = created["token"].as_str().unwrap();
    let whoami = async || fixture.get(token, "/whoami").await;
    assert_eq!(whoami().await.status, 401);

    fs::write(fixture.path("users"), created["line"].as_str().unwrap()).unwrap();
    fs::write(fixture.path("access"), "robot=operate+records a-*").unwrap();
    let expected = json!({
        "user": "robot", "method": "token", "groups": [], "has_roles": true, "sign_in_methods": ["token"],
        "grants": [{"role": "operate", "pattern": "a-*", "records": true}],
    });

    // Polling with the token would count as failed sign-ins, which are throttled.
    let is_reloaded =
        async || ["reloaded the access file", "reloaded the users file"].iter().all(|line| fixture.is_audited(&[line]));
    fixture.worker.eventually("both files are reloaded", is_reloaded).await;

    assert_eq!(*whoami().await.body.json(), expected);
    assert_eq!(fixture.get("ops", "/connectors").await.status, 401);

    fs::write(fixture.path("access"), "robot=admin\nci=edt").unwrap();
    let is_reported = async || text(&fixture.get(token, "/health").await).contains("the access file is invalid");
    fixture.worker.eventually("the invalid file is reported", is_reported).await;
    assert_eq!(*whoami().await.body.json(), expected);
    assert!(fixture.worker.log().contains("line 2: unknown role \"edt\""), "{}", fixture.worker.log_tail());
}

/// Serves a discovery document and one key on the loopback interface, and returns the issuer's URL.
fn start_issuer(key: Value) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let body = json!({"issuer": url, "jwks_uri": format!("{url}/keys"), "keys": [key]}).to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            _ = write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        }
    });
    url
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oidc_tokens_get_the_roles_of_their_groups() {
    let key = PKey::generate_ed25519().unwrap();
    let issuer = start_issuer(
        json!({"kty": "OKP", "crv": "Ed25519", "x": URL_SAFE_NO_PAD.encode(key.raw_public_key().unwrap())}),
    );
    let fixture = Fixture::start(&[
        ("access.oidc.issuer", &issuer),
        ("access.oidc.audience", "connect"),
        ("access.oidc.audience.claim", "client_id"),
        ("access.oidc.algorithms", "EdDSA"),
        ("access.oidc.user.claim", "name"),
        ("access.oidc.groups.claim", "realm.roles"),
        ("access.oidc.client.id", "page"),
    ])
    .await;
    let token = |audience: &str| {
        let roles = json!({"roles": ["shop", "other"]});
        let claims = json!({"iss": issuer, "client_id": audience, "exp": u32::MAX, "name": "ann", "realm": roles});
        let message = [json!({"alg": "EdDSA"}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = Signer::new_without_digest(&key).unwrap().sign_oneshot_to_vec(message.as_bytes()).unwrap();
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
    };
    let anonymous = fixture.worker.get("/whoami").await;
    assert_eq!(anonymous.body.json()["oidc"], json!({"issuer": issuer, "audiences": ["connect"], "client_id": "page"}));
    assert_eq!(anonymous.body.json()["sign_in_methods"], json!(["password", "oidc"]));
    assert_eq!(fixture.get(&token("connect"), "/whoami").await.body.json()["groups"], json!(["shop"]));
    for (audience, connector, status) in
        [("connect", "shop-a", 404), ("connect", "web-a", 403), ("other", "shop-a", 401)]
    {
        let reply = fixture.send(&token(audience), "PUT", &format!("/connectors/{connector}/pause"), Value::Null).await;
        assert_eq!(reply.status, status, "{reply:?}");
    }
    assert!(fixture.is_audited(&["user=\"ann\"", "via=\"oidc\"", "status=404"]));
    assert!(!fixture.worker.log().contains(&token("other")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn worker_without_roles_is_open_and_warns_if_others_can_reach_it() {
    for (host, warnings) in [("127.0.0.1", 0), ("0.0.0.0", 1)] {
        let (directory, port) = (tempfile::tempdir().unwrap(), free_port());
        let mut worker = Worker::new(&format!("embedded:{}", directory.path().display()), &[]);
        let listeners = format!("listeners={},http://{host}:{port},http://{host}:0\n", worker.url());
        fs::write(worker.properties(), fs::read_to_string(worker.properties()).unwrap() + &listeners).unwrap();
        worker.start();
        worker.ready().await;
        assert_eq!(worker.log().matches("access.file is not set").count(), warnings, "{}", worker.log_tail());
        let headers = [("Authorization".to_owned(), "Bearer for a proxy".to_owned())];
        let whoami = call(worker.url(), "GET", "/whoami", &headers, None).await.unwrap();
        assert_eq!(whoami.body.json()["grants"], json!([{"role": "admin", "pattern": "*", "records": true}]));
    }
}
