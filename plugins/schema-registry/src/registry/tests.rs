//! Tests for the schema registry client, using a fake registry that injects every kind of fault.

use std::io;
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use connect_api::testing::props;
use connect_api::{ConnectError, ErrorKind};
use connect_json::{Json, Object};
use openssl::ssl::{SslAcceptor, SslMethod};

use super::fake::{FakeRegistry, Fault, Stream};
use super::wire::SchemaId::Id;
use super::*;

/// The certificate helpers from the broker integration tests.
#[path = "../../../../tests/it/secure/certificates.rs"]
mod certificates;

const SCHEMA: &str = r#""string""#;

fn new_schema(text: &str) -> NewSchema {
    NewSchema { kind: SchemaKind::Avro, text: text.to_owned(), references: Vec::new() }
}

/// Creates a client with a short retry backoff.
fn registry_at(url: &str, settings: &[(&str, &str)]) -> Result<Registry> {
    let mut props = props([
        ("converter.type", "value"),
        ("schema.registry.url", url),
        ("retries.wait.ms", "1"),
        ("max.retries", "2"),
    ]);
    props.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
    Registry::new(&settings::definition().parse(&props)?, &props, false, SchemaKind::Avro)
}

fn registry(fake: &FakeRegistry, settings: &[(&str, &str)]) -> Registry {
    registry_at(&fake.url(), settings).unwrap()
}

/// Returns the URL of a closed port.
fn closed_port_url() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    format!("http://127.0.0.1:{}", listener.local_addr().unwrap().port())
}

fn assert_fails<T: std::fmt::Debug>(result: Result<T>, kind: ErrorKind, expected: &[&str]) -> ConnectError {
    let error = result.unwrap_err();
    assert_eq!(error.kind(), kind, "{error}");
    assert!(expected.iter().all(|expected| error.message().contains(expected)), "{error}");
    error
}

#[test]
fn schemas_are_registered_and_found_again() {
    let fake = FakeRegistry::start();
    let mut registry = registry(&fake, &[]);
    let subject = registry.subject("my topic", None).unwrap();
    let chosen = registry.schema_for_writing(&subject, &new_schema(SCHEMA)).unwrap();
    assert_eq!(chosen, SelectedSchema { id: 1, registered: None });
    let found = registry.schema_for_reading(Id(1)).unwrap();
    assert_eq!((found.text.as_str(), found.kind), (SCHEMA, SchemaKind::Avro));
    assert_eq!(registry.version(&subject, &found).unwrap(), Some(1));
    assert_eq!(registry.version("another", &found).unwrap(), None);
    assert_eq!(fake.requests()[0], "POST /subjects/my%20topic-value/versions");
}

#[test]
fn requests_go_through_the_proxy() {
    let proxy = FakeRegistry::start();
    let port = proxy.port().to_string();
    let url = "http://registry.invalid";
    let mut registry = registry_at(url, &[("proxy.host", "127.0.0.1"), ("proxy.port", &port)]).unwrap();

    registry.schema_for_reading(Id(1)).unwrap_err();

    assert!(proxy.requests()[0].starts_with(&format!("GET {url}/schemas/ids/1")), "{:?}", proxy.requests());
}

#[test]
fn tokens_come_from_the_configured_source() {
    let fake = FakeRegistry::start();
    fake.require_authorization("Bearer abc");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "abc").unwrap();
    let url = format!("file:{}", file.path().display());
    for (source, setting) in [
        ("OAUTHBEARER", "bearer.auth.issuer.endpoint.url"),
        ("SASL_OAUTHBEARER_INHERIT", "sasl.oauthbearer.token.endpoint.url"),
    ] {
        let mut registry = registry(&fake, &[("bearer.auth.credentials.source", source), (setting, &url)]);
        assert_eq!(registry.schema_for_writing("a", &new_schema(SCHEMA)).unwrap().id, 1);
    }
}

#[test]
fn tokens_from_an_identity_provider_are_renewed() {
    use std::io::{BufRead, Read, Write};

    let issuer = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/token", issuer.local_addr().unwrap());
    std::thread::spawn(move || {
        for ((token, seconds), mut stream) in [("first", 1), ("second", 3600)].iter().zip(issuer.incoming().flatten()) {
            let (mut reader, mut request) = (io::BufReader::new(&stream), String::new());
            while reader.read_line(&mut request).unwrap() > 2 {}
            let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            reader.take(length.unwrap_or(0)).read_to_string(&mut request).unwrap();
            let body = format!(r#"{{"access_token":"{token}","expires_in":{seconds}}}"#);
            write!(stream, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len())
                .unwrap();
        }
    });
    let fake = FakeRegistry::start();
    fake.require_authorization("Bearer second");
    let settings = [
        ("bearer.auth.credentials.source", "OAUTHBEARER"),
        ("bearer.auth.issuer.endpoint.url", &url),
        ("bearer.auth.client.id", "converter"),
        ("bearer.auth.client.secret", "secret"),
    ];
    let mut registry = registry(&fake, &settings);
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
    while let Err(error) = registry.schema_for_writing("a", &new_schema(SCHEMA)) {
        assert!(error.kind() == ErrorKind::Retriable && std::time::Instant::now() < deadline, "{error}");
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
}

#[test]
fn settings_select_the_schema_for_writing() {
    let fake = FakeRegistry::start();
    let mut lookup_only = registry(&fake, &[("auto.register.schemas", "false")]);
    assert_fails(
        lookup_only.schema_for_writing("a", &new_schema(SCHEMA)),
        ErrorKind::Retriable,
        &["40401", "subject a", &fake.url()],
    );
    fake.add("a", r#""int""#, Object::new());
    assert_fails(lookup_only.schema_for_writing("a", &new_schema(SCHEMA)), ErrorKind::Data, &["40403", "register"]);
    fake.add("a", SCHEMA, Object::new());
    assert_eq!(
        lookup_only.schema_for_writing("a", &new_schema(SCHEMA)).unwrap(),
        SelectedSchema { id: 2, registered: None }
    );

    let no_auto_register = ("auto.register.schemas", "false");
    let mut latest = registry(&fake, &[no_auto_register, ("use.latest.version", "true")]);
    let (selected, strict) = latest.schema_for_writing("a", &new_schema(r#""int""#)).unwrap().registered.unwrap();
    assert_eq!((selected.id, selected.version, selected.text.as_str(), strict), (Id(2), Some(2), SCHEMA, true));
    let mut by_id = registry(&fake, &[no_auto_register, ("use.schema.id", "1"), ("id.compatibility.strict", "false")]);
    assert_eq!(
        by_id
            .schema_for_writing("a", &new_schema(SCHEMA))
            .unwrap()
            .registered
            .map(|(selected, strict)| (selected.id, strict)),
        Some((Id(1), false))
    );
}

#[test]
fn references_are_returned_in_dependency_order() {
    let reference = |name: &str, version: i32| {
        Json::Object(Object::new().with("name", name).with("subject", name).with("version", version))
    };
    let fake = FakeRegistry::start();
    let with_references = |references: Vec<Json>| Object::new().with("references", references);
    fake.add("c", "c", Object::new());
    fake.add("c", "c of another version", Object::new());
    fake.add("b", "b", with_references(vec![reference("c", 1)]));
    let id = fake.add("a", "a", with_references(vec![reference("b", 1), reference("c", 2)]));
    let mut registry = registry(&fake, &[]);
    let schema = registry.schema_for_reading(Id(u32::try_from(id).unwrap())).unwrap();
    let found = registry.referenced(&schema).unwrap();
    let names: Vec<&str> = found.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["c", "b"]);
    assert_eq!(found[0].1.text, "c", "the first reference with a name wins");
    assert!(fake.requests().contains(&"GET /subjects/b/versions/1?deleted=true".to_owned()));
}

#[test]
fn transient_errors_are_retried_and_fail_over_to_next_url() {
    let fake = FakeRegistry::start();
    fake.fail([Fault::Status(500, "busy"), Fault::Status(429, "slowly")]);
    assert_eq!(registry(&fake, &[]).schema_for_writing("a", &new_schema(SCHEMA)).unwrap().id, 1);
    assert_eq!(fake.requests().len(), 3);
    let both = format!("{},{}", closed_port_url(), fake.url());
    let mut registry = registry_at(&both, &[("max.retries", "0")]).unwrap();
    for _ in 0..2 {
        assert_eq!(registry.schema_for_reading(Id(1)).unwrap().id, Id(1));
    }
}

#[test]
fn outages_are_retriable_and_name_the_registry() {
    let url = closed_port_url();
    let url_with_credentials = url.replace("http://", "http://user:secret@");
    let read = registry_at(&url_with_credentials, &[]).unwrap().schema_for_reading(Id(1));
    let error = assert_fails(read, ErrorKind::Retriable, &[&url, "attempts: 3"]);
    assert!(!format!("{error:?}").contains("secret"), "{error:?}");

    let fake = FakeRegistry::start();
    fake.fail([Fault::NoResponse]);
    let short_timeouts = [("http.connect.timeout.ms", "100"), ("http.read.timeout.ms", "100"), ("max.retries", "0")];
    assert_fails(
        registry(&fake, &short_timeouts).schema_for_reading(Id(1)),
        ErrorKind::Retriable,
        &[&fake.url(), "timed out"],
    );
}

#[test]
fn non_transient_failures_are_not_retried() {
    let fake = FakeRegistry::start();
    for (fault, expected) in [
        (
            Fault::Status(409, r#"{"error_code":409,"message":"field x was removed"}"#),
            ["field x was removed", "compatibility"],
        ),
        (Fault::Status(422, r#"{"error_code":42201,"message":"bad"}"#), ["42201", "does not accept"]),
        (Fault::Status(404, "<html>"), ["404", "schema.registry.url"]),
        (Fault::Status(302, ""), ["302", "redirects"]),
        (Fault::Status(200, "[]"), ["200", "schema.registry.url"]),
        (Fault::Status(200, "{}"), ["unexpected response", "schema.registry.url"]),
        (Fault::EndlessBody, ["longer than", "bytes"]),
    ] {
        let before = fake.requests().len();
        let kind = if matches!(fault, Fault::Status(409 | 422, _)) { ErrorKind::Data } else { ErrorKind::Retriable };
        fake.fail([fault]);
        assert_fails(registry(&fake, &[]).schema_for_writing("a", &new_schema(SCHEMA)), kind, &expected);
        assert_eq!(fake.requests().len(), before + 1, "{expected:?}");
    }
}

#[test]
fn credentials_are_sent_and_auth_errors_name_the_setting() {
    let fake = FakeRegistry::start();
    fake.require_authorization("Basic dTpw");
    let credentials = [("basic.auth.credentials.source", "USER_INFO"), ("basic.auth.user.info", "u:p")];
    assert_eq!(registry(&fake, &credentials).schema_for_writing("a", &new_schema(SCHEMA)).unwrap().id, 1);
    let wrong = [credentials[0], ("basic.auth.user.info", "u:secret")];
    let error = assert_fails(
        registry(&fake, &wrong).schema_for_reading(Id(1)),
        ErrorKind::Retriable,
        &["401", "basic.auth.user.info"],
    );
    assert!(!error.message().contains("secret"), "{error}");
    let in_header = [wrong[0], wrong[1], ("request.header.authorization", "Basic dTpw")];
    assert!(
        registry(&fake, &in_header).schema_for_reading(Id(1)).is_ok(),
        "a configured header replaces the built-in one"
    );
}

#[test]
fn header_values_need_not_be_ascii() {
    let fake = FakeRegistry::start();
    let mut registry = registry(&fake, &[("request.header.X-Team", "Zürich")]);

    assert_eq!(registry.schema_for_writing("a", &new_schema(SCHEMA)).unwrap().id, 1);
    assert!(fake.headers().contains(&"x-team: Zürich".to_owned()), "{:?}", fake.headers());
}

#[test]
fn schemas_of_other_types_or_with_rules_are_rejected() {
    let fake = FakeRegistry::start();
    fake.add("a", "{}", Object::new().with("schemaType", "JSON"));
    let rule = |mode: &str| Json::Object(Object::new().with("name", "encrypt").with("mode", mode));
    for mode in ["WRITEREAD", "WRITE"] {
        let rules = Object::new().with("encodingRules", vec![rule(mode)]);
        fake.add("a", SCHEMA, Object::new().with("ruleSet", rules));
    }
    let mut registry = registry(&fake, &[]);
    assert_fails(registry.schema_for_reading(Id(1)), ErrorKind::Data, &["JSON", "JsonSchemaConverter"]);
    assert_fails(registry.schema_for_reading(Id(2)), ErrorKind::Config, &["'encrypt'"]);
    assert!(registry.schema_for_reading(Id(3)).is_ok(), "the rule applies only to writing");
}

#[test]
fn mutual_tls_verifies_both_certificates() {
    let authority = certificates::Authority::new("authority");
    let (server, client) = (authority.issue("registry"), authority.issue("client"));
    let mut acceptor = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls_server()).unwrap();
    let (key, certificate) = (server.pem(), server.pem());
    acceptor.set_private_key(&openssl::pkey::PKey::private_key_from_pem(key.as_bytes()).unwrap()).unwrap();
    acceptor.set_certificate(&openssl::x509::X509::from_pem(certificate.as_bytes()).unwrap()).unwrap();
    let trusted = openssl::x509::X509::from_pem(authority.certificate_pem().as_bytes()).unwrap();
    acceptor.cert_store_mut().add_cert(trusted).unwrap();
    acceptor.set_verify(openssl::ssl::SslVerifyMode::PEER | openssl::ssl::SslVerifyMode::FAIL_IF_NO_PEER_CERT);
    let acceptor = acceptor.build();
    let fake = FakeRegistry::wrapped(Arc::new(move |stream: TcpStream| -> io::Result<Box<dyn Stream>> {
        match acceptor.accept(stream) {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => Err(io::Error::other(error.to_string())),
        }
    }));

    let url = format!("https://localhost:{}", fake.port());
    let (trust, identity) = (authority.certificate_pem(), client.pem());
    let settings = [
        ("schema.registry.ssl.truststore.type", "PEM"),
        ("schema.registry.ssl.truststore.certificates", trust.as_str()),
        ("schema.registry.ssl.keystore.type", "PEM"),
        ("schema.registry.ssl.keystore.key", identity.as_str()),
        ("schema.registry.ssl.keystore.certificate.chain", identity.as_str()),
        ("max.retries", "0"),
    ];
    assert_eq!(registry_at(&url, &settings).unwrap().schema_for_writing("a", &new_schema(SCHEMA)).unwrap().id, 1);
    let store = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(store.path(), client.pkcs12("password")).unwrap();
    let pkcs12_settings = [
        settings[0],
        settings[1],
        ("schema.registry.ssl.keystore.type", "PKCS12"),
        ("schema.registry.ssl.keystore.location", store.path().to_str().unwrap()),
        ("schema.registry.ssl.keystore.password", "password"),
    ];
    assert_eq!(registry_at(&url, &pkcs12_settings).unwrap().schema_for_reading(Id(1)).unwrap().text, SCHEMA);
    let without_client_certificate = registry_at(&url, &settings[..2]).unwrap().schema_for_reading(Id(1));
    assert_fails(without_client_certificate, ErrorKind::Retriable, &[&url]);
    assert_fails(registry_at(&url, &[]).unwrap().schema_for_reading(Id(1)), ErrorKind::Config, &["not trusted", &url]);

    // An alternative spelling of 127.0.0.1 that the certificate does not list.
    let unlisted_url = url.replace("localhost", "[::ffff:127.0.0.1]");
    let wrong_host = registry_at(&unlisted_url, &settings).unwrap().schema_for_reading(Id(1));
    assert_fails(wrong_host, ErrorKind::Config, &["ssl.endpoint.identification.algorithm", &unlisted_url]);
    let unchecked = [&settings[..], &[("schema.registry.ssl.endpoint.identification.algorithm", "none")]].concat();
    assert_eq!(registry_at(&unlisted_url, &unchecked).unwrap().schema_for_reading(Id(1)).unwrap().text, SCHEMA);
}

/// Returns the outcome and the setting of each finding.
fn findings(url: &str, settings: &[(&str, &str)]) -> Vec<String> {
    findings_of(&connect_api::ConnectionTest::default(), url, settings)
}

fn findings_of(test: &connect_api::ConnectionTest, url: &str, settings: &[(&str, &str)]) -> Vec<String> {
    registry_at(url, settings).unwrap().test_connection(test);

    let describe = |finding: connect_api::TestFinding| {
        assert!(finding.message.contains("127.0.0.1") && !finding.message.contains("hunter2"), "{finding:?}");
        format!("{:?} {}", finding.outcome, finding.setting.unwrap_or_default())
    };
    test.findings().into_iter().map(describe).collect()
}

#[test]
fn connection_test_checks_each_url_and_only_reads() {
    let (fake, closed) = (FakeRegistry::start(), closed_port_url());

    assert_eq!(findings(&fake.url(), &[]), ["Passed "]);
    assert_eq!(findings(&closed, &[]), ["Failed schema.registry.url"]);
    assert_eq!(findings(&format!("{closed},{}", fake.url()), &[]), ["Warning schema.registry.url", "Passed "]);
    assert_eq!(findings(&format!("{}/wrong", fake.url()), &[]), ["Failed schema.registry.url"]);
    assert!(fake.requests().iter().all(|request| request.starts_with("GET ")));
}

#[test]
fn connection_test_names_the_rejected_credentials() {
    let fake = FakeRegistry::start();
    fake.require_authorization("Bearer abc");

    assert_eq!(findings(&fake.url(), &[("bearer.auth.token", "abc")]), ["Passed "]);
    assert_eq!(findings(&fake.url(), &[("bearer.auth.token", "hunter2")]), ["Failed bearer.auth.token"]);
    assert_eq!(findings(&fake.url().replace("//", "//me:hunter2@"), &[]), ["Failed basic.auth.user.info"]);
}

#[test]
fn connection_test_inspects_the_responses() {
    let (subjects, types, read_only) = ((200, "[]"), (200, r#"["AVRO"]"#), (200, r#"{"mode":"READONLY"}"#));

    for (responses, registers, expected) in [
        (&[(200, "<html>a web server</html>")][..], "true", &["Failed schema.registry.url"][..]),
        (&[(403, "{}")], "true", &["Warning basic.auth.user.info"]),
        (&[subjects, (200, r#"["JSON"]"#)], "true", &["Passed ", "Failed schema.registry.url"]),
        (&[subjects, types, read_only], "true", &["Passed ", "Warning auto.register.schemas"]),
        (&[subjects, types, read_only], "false", &["Passed "]),
    ] {
        let fake = FakeRegistry::start();
        fake.fail(responses.iter().map(|&(status, body)| Fault::Status(status, body)));

        assert_eq!(findings(&fake.url(), &[("auto.register.schemas", registers)]), expected);
    }
}

#[test]
fn read_only_registry_does_not_concern_a_sink() {
    let fake = FakeRegistry::start();
    fake.fail(["[]", r#"["AVRO"]"#, r#"{"mode":"READONLY"}"#].map(|body| Fault::Status(200, body)));

    let test = connect_api::ConnectionTest::default().for_sink(true);
    assert_eq!(findings_of(&test, &fake.url(), &[("auto.register.schemas", "true")]), ["Passed "]);
}

#[test]
#[ignore = "slow: runs in .ci/full"]
fn connection_test_gives_up_on_a_registry_that_hangs() {
    let fake = FakeRegistry::start();
    fake.fail([Fault::NoResponse]);

    let started = Instant::now();
    assert_eq!(findings(&fake.url(), &[]), ["Failed schema.registry.url"]);
    assert!(started.elapsed() < Duration::from_secs(60), "the configured timeouts should not apply");
}

#[test]
fn pending_request_names_the_registry() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (mut registry, health) = (registry_at(&url, &[("max.retries", "0")]).unwrap(), HealthReporter::default());
    registry.set_health(health.clone());

    let request = thread::spawn(move || registry.schema_for_reading(Id(1)));
    let connection = listener.accept().unwrap();
    assert_eq!(health.report().waiting_for.unwrap().0, format!("a response from the schema registry at {url}"));

    drop(connection);
    assert_fails(request.join().unwrap(), ErrorKind::Retriable, &[&url]);
    assert_eq!(health.report().waiting_for, None);
}
