//! Tests for workers with HTTPS listeners. The clients are curl and other workers.

use std::fs::{self, File};
use std::io::Write;

use tempfile::TempDir;
use tokio::process::Command;

use crate::secure::certificates::Authority;
use crate::support::broker;
use crate::support::process::{WAIT_TIMEOUT, Worker, binary, free_port};

const PASSWORD: &str = "store-secret";
const WRONG_PASSWORD: &str = "another-secret";

/// The keystore settings of the HTTPS listener. `DIR` is replaced by the directory of a [`TlsFixture`].
const KEYSTORE_SETTINGS: &str = "listeners.https.ssl.keystore.location=DIR/worker.p12\n\
                   listeners.https.ssl.keystore.password=store-secret\n";
const CLIENT_AUTH_SETTINGS: &str = "listeners.https.ssl.client.auth=required\n\
                       listeners.https.ssl.truststore.location=DIR/ca.pem\n";

/// A certificate authority, and a directory with the certificates that it has issued.
struct TlsFixture {
    files: TempDir,
    authority: Authority,
}

impl TlsFixture {
    fn new() -> TlsFixture {
        let tls = TlsFixture { files: tempfile::tempdir().unwrap(), authority: Authority::new("test authority") };
        tls.write("ca.pem", tls.authority.certificate_pem());
        tls.write("worker.p12", tls.authority.issue("worker").pkcs12(PASSWORD));
        tls.write("worker.pem", tls.authority.issue("worker").pem());
        tls.write("client.pem", tls.authority.issue("client").pem());
        tls.write("stranger.pem", Authority::new("another authority").issue("client").pem());
        tls
    }

    fn path(&self, name: &str) -> String {
        self.files.path().join(name).display().to_string()
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path(name), content).unwrap();
    }

    /// Returns an unstarted worker with its own data directory.
    fn worker(&self) -> Worker {
        Worker::new(&format!("embedded:{}", self.path("data")), &[])
    }

    /// Adds an HTTPS listener with these settings to the worker and returns its URL.
    fn add_https_listener(&self, worker: &Worker, settings: &str) -> String {
        let url = format!("https://127.0.0.1:{}", free_port());
        let lines = settings.replace("DIR", &self.files.path().display().to_string());
        let mut file = File::options().append(true).open(worker.properties()).unwrap();
        writeln!(file, "listeners={},{url}\n{lines}", worker.url()).unwrap();
        url
    }

    /// Returns the response body, or curl's error message.
    async fn curl(&self, url: &str, options: &[&str]) -> Result<String, String> {
        let mut command = Command::new("curl");
        command.args(["--silent", "--show-error", "--max-time", "30", "--cacert", &self.path("ca.pem")]);
        let output = command.args(options).arg(url).output().await.unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }
}

fn assert_no_secrets_logged(worker: &Worker) {
    let log = worker.log();
    for secret in [PASSWORD, WRONG_PASSWORD, "BEGIN PRIVATE"] {
        assert!(!log.contains(secret), "{secret} appears in {log}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_certificates_are_required_per_listener() {
    let tls = TlsFixture::new();
    let (mut worker, admin) = (tls.worker(), format!("https://127.0.0.1:{}", free_port()));
    let admin_settings =
        format!("admin.listeners={admin}\nadmin.listeners.https.ssl.keystore.location=DIR/worker.pem\n");
    let url = tls.add_https_listener(&worker, &[KEYSTORE_SETTINGS, CLIENT_AUTH_SETTINGS, &admin_settings].concat());
    worker.start();
    worker.ready().await;
    let (client, untrusted_client) = (tls.path("client.pem"), tls.path("stranger.pem"));
    let connectors = format!("{url}/connectors");
    assert_eq!(tls.curl(&connectors, &["--cert", &client]).await, Ok("[]".to_owned()));
    let no_certificate: &[&str] = &[];
    for options in [no_certificate, &["--cert", &untrusted_client]] {
        assert!(tls.curl(&connectors, options).await.is_err(), "{options:?}");
    }
    // The admin listener does not require a client certificate.
    let level = tls.curl(&format!("{admin}/admin/loggers/root"), &[]).await.unwrap();
    assert!(level.contains("\"level\""), "{level}");
    let rejected = tls.curl(&format!("{admin}/connectors"), &[]).await.unwrap();
    assert!(rejected.contains("404"), "{rejected}");
    assert_no_secrets_logged(&worker);
    worker.kill().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_certificate_identifies_its_holder() {
    let tls = TlsFixture::new();
    tls.write("access", "client=view *\nanonymous=monitor\n");
    let mut worker = tls.worker();
    let optional_certificates = CLIENT_AUTH_SETTINGS.replace("required", "requested");
    let url =
        tls.add_https_listener(&worker, &format!("{KEYSTORE_SETTINGS}{optional_certificates}access.file=DIR/access"));
    worker.start();
    worker.ready().await;
    let (client, connectors) = (tls.path("client.pem"), format!("{url}/connectors"));
    let whoami = tls.curl(&format!("{url}/whoami"), &["--cert", &client]).await.unwrap();
    assert!(whoami.contains(r#""user":"client","method":"certificate""#), "{whoami}");
    assert_eq!(tls.curl(&connectors, &["--cert", &client]).await, Ok("[]".to_owned()));
    let other = tls.curl(&connectors, &["--cert", &tls.path("worker.pem")]).await.unwrap();
    assert!(other.contains("needs the role view, but worker has only"), "{other}");
    assert!(tls.curl(&connectors, &[]).await.unwrap().contains("but anonymous has only"));
    // This certificate has the same name, but another issuer.
    assert!(tls.curl(&connectors, &["--cert", &tls.path("stranger.pem")]).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn workers_probe_each_other_over_advertised_protocol() {
    let (tls, broker) = (TlsFixture::new(), broker().await);
    let advertised = [("rest.advertised.listener", "https")];
    let mut one = Worker::new(broker.bootstrap(), &advertised);
    let mut other = one.new_peer(broker.bootstrap(), &advertised);
    let [_, url] = [&one, &other]
        .map(|worker| tls.add_https_listener(worker, &[KEYSTORE_SETTINGS, CLIENT_AUTH_SETTINGS].concat()));
    one.start();
    other.start();
    one.ready().await;
    other.ready().await;
    let id = url.trim_start_matches("https://");
    let is_reached = async || {
        let identity = other.get("/cluster/self").await;
        let nonce = identity.body.json()["nonce"].as_str().unwrap_or_default().to_owned();
        one.get(&format!("/cluster/reaches?worker_id={id}&nonce={nonce}")).await.body.json()["reaches"] == true
    };
    one.eventually("the worker reaches the other worker", is_reached).await;
    let view = one.get("/cluster?units=false").await;
    let members = view.body.json()["members"].as_array().unwrap();
    let urls: Vec<_> = members.iter().filter_map(|member| member["rest_url"].as_str()).collect();
    assert!(urls.len() == 2 && urls.iter().all(|url| url.starts_with("https://")), "{urls:?}");
    for worker in [&mut one, &mut other] {
        assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
        assert_no_secrets_logged(worker);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn renewed_certificate_is_loaded_without_restart() {
    let tls = TlsFixture::new();
    let expired = tls.authority.issue_until("worker", -1).pem();
    tls.write("worker.pem", expired);
    let mut worker = tls.worker();
    let url = tls.add_https_listener(&worker, "listeners.https.ssl.keystore.location=DIR/worker.pem\n");
    worker.start();
    worker.ready().await;
    let health = format!("{url}/health");
    let error = tls.curl(&health, &[]).await.unwrap_err();
    assert!(error.contains("expired") && worker.log().contains("the certificate has expired"), "{error}");
    tls.write("worker.pem", tls.authority.issue("worker").pem());
    worker.eventually("clients accept the renewed certificate", async || tls.curl(&health, &[]).await.is_ok()).await;

    // `evict` must verify the server's certificate, because its URL may contain a password.
    for (trusted, expected) in [(tls.path("ca.pem"), "returned 404"), (tls.path("none.pem"), "is not trusted")] {
        let mut evict = Command::new(binary());
        evict.args(["evict", "none:1", "--url", &url]).env("SSL_CERT_FILE", trusted);
        let output = evict.output().await.unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(1) && error.contains(expected), "{error}");
    }
    worker.kill().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unusable_key_fails_startup_and_names_the_setting() {
    let tls = TlsFixture::new();
    let (one, other) = (tls.authority.issue("one").pem(), tls.authority.issue("other").pem());
    // Combine the key of one identity with the certificate of another.
    let (key, certificate) = (one.split("-----BEGIN CERTIFICATE").next(), other.split("PRIVATE KEY-----").nth(2));
    tls.write("pair.pem", [key.unwrap(), certificate.unwrap()].concat());
    tls.write("half.jks", b"\xfe\xed\xfe\xed\0\0\0\x02");
    let key_store = "listeners.https.ssl.keystore.location";
    for (settings, fragments) in [
        (String::new(), [key_store, "is not set"]),
        (
            format!("{KEYSTORE_SETTINGS}listeners.https.ssl.keystore.password={WRONG_PASSWORD}\n"),
            [key_store, "password is wrong"],
        ),
        (format!("{key_store}=DIR/pair.pem\n"), [key_store, "no certificate matches the private key"]),
        (format!("{key_store}=DIR/half.jks\n"), [key_store, "the store is truncated"]),
        (
            format!("{KEYSTORE_SETTINGS}listeners.https.ssl.client.auth=yes\n"),
            ["listeners.https.ssl.client.auth", "required"],
        ),
        (
            format!(
                "{KEYSTORE_SETTINGS}admin.listeners=https://127.0.0.1:0\n{}",
                KEYSTORE_SETTINGS.replace("listeners", "admin.listeners").replace(PASSWORD, WRONG_PASSWORD)
            ),
            ["admin.listeners.https.ssl.keystore.location", "password is wrong"],
        ),
    ] {
        let mut worker = tls.worker();
        tls.add_https_listener(&worker, &settings);
        worker.start();
        let status = worker.wait_for_exit(WAIT_TIMEOUT).await;
        let log = worker.log();
        assert!(
            status.code() == Some(1) && fragments.iter().all(|fragment| log.contains(fragment)),
            "{settings}: {log}"
        );
        assert_no_secrets_logged(&worker);
    }
}
