//! Tests against a mock API server on the loopback interface.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, channel};
use std::{fs, thread};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::*;

struct ApiServer {
    url: String,
    /// The path and the `Authorization` header of each request.
    requests: Receiver<(String, String)>,
    dir: TempDir,
}

fn respond(path: &str) -> (u16, Value) {
    let status = |code, message: &str| (code, json!({"kind": "Status", "message": message}));
    match path.rsplit('/').next().unwrap() {
        "db" => {
            let entries = [("b.crt", &b"two"[..]), ("a.crt", b"one"), ("password", b"hunter2"), ("store", b"\xff")];
            let data: BTreeMap<_, _> = entries.map(|(key, value)| (key, STANDARD.encode(value))).into();
            (200, json!({"kind": "Secret", "data": data}))
        }
        "settings" => (200, json!({"kind": "ConfigMap", "data": {"topic": "orders"}})),
        "empty" => (200, json!({"kind": "Secret"})),
        "garbled" => (200, json!({"kind": "Secret", "data": "hunter2"})),
        "expired" => status(401, "Unauthorized"),
        "forbidden" => status(403, "User \"connect\" cannot get resource"),
        "overloaded" => status(429, "too many requests"),
        _ => status(404, "not found"),
    }
}

impl ApiServer {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (url, (sender, requests)) = (format!("http://{}", listener.local_addr().unwrap()), channel());
        thread::spawn(move || {
            for mut stream in listener.incoming().map(Result::unwrap) {
                let lines = BufReader::new(&stream).lines().map(Result::unwrap);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let path = head[0].split(' ').nth(1).unwrap();
                let authorization = head.iter().find_map(|line| line.strip_prefix("authorization: "));
                sender.send((path.to_owned(), authorization.unwrap_or_default().to_owned())).unwrap();
                let (status, body) = respond(path);
                let body = body.to_string();
                write!(stream, "HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
            }
        });
        ApiServer { url, requests, dir: tempfile::tempdir().unwrap() }
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.dir.path().join(name);
        fs::write(&path, text).unwrap();
        path
    }

    /// Writes a kubeconfig file whose user has these fields.
    fn kubeconfig(&self, user: &str) -> String {
        let text = format!(
            "current-context: main\ncontexts:\n- name: main\n  context: {{cluster: c, user: u, namespace: team}}\n\
             clusters:\n- name: c\n  cluster:\n    server: {}/\nusers:\n- name: u\n  user: {{{user}}}\n",
            self.url
        );
        self.write("kubeconfig", &text).display().to_string()
    }

    fn reader(&self, kind: Kind, separator: Option<&str>) -> Reader {
        Reader::new(kind, separator, &variables(&[("KUBECONFIG", &self.kubeconfig("token: first"))]))
    }
}

fn variables(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn get(reader: &Reader, path: &str, key: &str) -> Result<String, Error> {
    Ok(reader.get(path, &[key].into())?[key].clone())
}

#[test]
fn all_keys_of_an_object_are_read_with_one_request() {
    let server = ApiServer::start();
    let values = server.reader(Kind::Secret, None).get("prod/db", &["password", "*.crt", "missing"].into());
    assert_eq!(values, Ok(variables(&[("password", "hunter2"), ("*.crt", "one\ntwo"), ("missing", "")])));
    let requests: Vec<_> = server.requests.try_iter().collect();
    assert_eq!(requests, [("/api/v1/namespaces/prod/secrets/db".to_owned(), "Bearer first".to_owned())]);

    assert_eq!(get(&server.reader(Kind::ConfigMap, None), "settings", "topic").unwrap(), "orders");
    assert_eq!(server.requests.recv().unwrap().0, "/api/v1/namespaces/team/configmaps/settings");
    let with_separator = server.reader(Kind::Secret, Some(", "));
    assert_eq!(get(&with_separator, "db", "*.crt").unwrap(), "one, two");
    assert_eq!(get(&with_separator, "empty", "*").unwrap(), "");
}

#[test]
fn errors_name_the_object_and_the_remedy() {
    let server = ApiServer::start();
    let reader = server.reader(Kind::Secret, None);
    for (path, words, is_retriable) in [
        ("gone", &["the Secret gone in namespace team does not exist"][..], false),
        ("a/forbidden", &["the user u of ", "forbidden in namespace a", "\"connect\"", "get on secrets"], false),
        ("expired", &["rejected the credentials of the user u", "401"], true),
        ("overloaded", &["HTTP 429: too many requests"], true),
        ("settings", &["is not a Secret"], false),
        ("garbled", &["is not a Secret"], false),
        ("db", &["the key store ", "UTF-8"], false),
    ] {
        let error = get(&reader, path, "*").unwrap_err();
        assert!(words.iter().all(|word| error.message.contains(word)), "{path}: {error}");
        assert!(!error.message.contains("hunter2") && !error.message.contains("first"), "{path}: {error}");
        assert_eq!(error.is_retriable, is_retriable, "{path}");
    }
}

#[test]
fn invalid_names_are_rejected_without_a_request() {
    let server = ApiServer::start();
    let reader = server.reader(Kind::Secret, None);
    for path in ["", ".", "..", "../db", "a/..", "a/b/db", "a/", "/db", "db?watch=1", "db#a", "%2e%2e/db", "Db", "a b"]
    {
        let error = get(&reader, path, "password").unwrap_err();
        assert!(error.message.contains("not a valid Kubernetes name") && !error.is_retriable, "{path}: {error}");
    }
    assert_eq!(server.requests.try_iter().count(), 0);
}

#[test]
fn rotated_token_file_is_used_by_the_next_request() {
    let server = ApiServer::start();
    let reader = Reader::new(Kind::Secret, None, &variables(&[("KUBECONFIG", &server.kubeconfig("tokenFile: token"))]));
    for token in ["old", "new"] {
        server.write("token", &format!("{token}\n"));
        get(&reader, "db", "password").unwrap();
        assert_eq!(server.requests.recv().unwrap().1, format!("Bearer {token}"));
    }
}

#[test]
fn service_account_is_reread_and_used_only_without_a_kubeconfig() {
    let server = ApiServer::start();
    let sources = |more: &[(&str, &str)]| {
        let pod = [("KUBERNETES_SERVICE_HOST", "::1"), ("KUBERNETES_SERVICE_PORT", "6443")];
        let sources = Sources::from_environment(&variables(&[&pod, more].concat()));
        Sources { service_account_dir: server.dir.path().to_owned(), ..sources }
    };
    let in_pod = sources(&[("KUBECONFIG", "/no/such/file")]);
    assert!(in_pod.connection().err().unwrap().contains("automountServiceAccountToken"));
    server.write("namespace", "pods\n");
    for version in ["old", "new"] {
        server.write("token", version);
        server.write("ca.crt", version);
        let Connection { server: url, tls, authorization, namespace, .. } = in_pod.connection().unwrap();
        assert_eq!((&*url, &*namespace), ("https://[::1]:6443", "pods"));
        assert_eq!((tls.trusted_pem.as_deref(), authorization), (Some(version), Some(format!("Bearer {version}"))));
    }
    assert_eq!(sources(&[("KUBERNETES_NAMESPACE", "other")]).connection().unwrap().namespace, "other");
    assert_eq!(sources(&[("KUBECONFIG", &server.kubeconfig("token: a"))]).connection().unwrap().namespace, "team");
    let outside = Sources::from_environment(&BTreeMap::new()).connection().err().unwrap();
    assert!(outside.contains("set KUBECONFIG"), "{outside}");
}

#[test]
fn kubeconfig_files_are_merged_and_the_first_wins() {
    let server = ApiServer::start();
    let user = json!({"client-key-data": STANDARD.encode("KEY"), "client-certificate": "user.crt"});
    let cluster = json!({"server": "https://first.example", "certificate-authority-data": STANDARD.encode("CA")});
    let first = json!({"users": [{"name": "u", "user": user}], "clusters": [{"name": "c", "cluster": cluster}]});
    server.write("user.crt", "CERTIFICATE");
    let paths = format!("{}:{}", server.write("first", &first.to_string()).display(), server.kubeconfig("token: a"));
    let connection = Sources::from_environment(&variables(&[("KUBECONFIG", &paths)])).connection().unwrap();
    assert_eq!((&*connection.server, connection.authorization), ("https://first.example", None));
    assert_eq!(connection.tls.trusted_pem.as_deref(), Some("CA"));
    assert_eq!(connection.tls.identity_pem.as_deref(), Some("KEY\nCERTIFICATE"));
}

#[test]
fn unusable_kubeconfig_is_explained_without_its_credentials() {
    let server = ApiServer::start();
    for (user, words) in [
        ("exec: {command: login}", "exec is not supported; use token"),
        ("token: hunter2, as: admin", "as is not supported"),
        ("tokenFile: gone", "tokenFile: cannot read"),
        ("client-key-data: S0VZ", "must be set together"),
        ("client-key-data: hunter2!", "client-key-data is not PEM"),
        ("token: [hunter2", "not valid YAML at line"),
    ] {
        let sources = Sources::from_environment(&variables(&[("KUBECONFIG", &server.kubeconfig(user))]));
        let error = sources.connection().err().expect(user);
        assert!(error.contains(words) && error.contains("kubeconfig") && !error.contains("hunter2"), "{error}");
    }
}
