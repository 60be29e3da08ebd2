//! Tests for certificate loading and reloading, using both sides of an in-memory TLS connection.

use std::fs;
use std::pin::Pin;

use connect_config::worker::rest::{ClientAuth, TlsVersion};
use openssl::ssl::{SslRef, SslSession};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio_openssl::SslStream;

use super::*;

/// The certificate generator that the tests with real brokers also use.
#[path = "../../../../tests/it/secure/certificates.rs"]
mod signed;

use signed::Authority;

const PASSWORD: &str = "hunter2";
/// Larger than a whole handshake.
const BUFFER_BYTES: usize = 64 << 10;

/// Returns a worker TLS config with the given key store.
fn config(key_store: StoreSource, trusted: &Authority, client_auth: ClientAuth) -> TlsConfig {
    TlsConfig {
        prefix: "listeners.https.",
        key_store,
        key_store_password: PASSWORD.to_owned(),
        key_password: PASSWORD.to_owned(),
        trust_store: Some(StoreSource::InlinePem(trusted.certificate_pem())),
        trust_store_password: String::new(),
        client_auth,
        versions: (TlsVersion::V1_2, TlsVersion::V1_3),
        cipher_suites: None,
    }
}

fn write_key_store(directory: &TempDir, content: impl AsRef<[u8]>) -> StoreSource {
    let path = directory.path().join("keystore");
    fs::write(&path, content).unwrap();
    StoreSource::File(path.display().to_string())
}

/// Returns whether the client receives a response from the server.
async fn gets_response(server: &TlsServer, client: &TlsClient) -> bool {
    let (client_io, server_io) = duplex(BUFFER_BYTES);
    let serve = async {
        let (mut stream, _) = server.accept(server_io).await?;
        stream.write_all(b"well").await?;
        stream.shutdown().await?;
        anyhow::Ok(())
    };
    let request = async {
        let (mut stream, mut text) = (client.connect("localhost", client_io).await?, String::new());
        stream.read_to_string(&mut text).await?;
        anyhow::Ok(text)
    };
    let (_, text) = tokio::join!(serve, request);
    text.is_ok_and(|text| text == "well")
}

/// Performs a handshake with the worker's own client context and returns the result of `inspect`.
async fn handshake<T>(
    certificates: &Certificates,
    previous_session: Option<&SslSession>,
    inspect: impl Fn(&SslRef) -> T,
) -> T {
    let (client_io, server_io) = duplex(BUFFER_BYTES);
    let client = certificates.contexts.borrow().client.clone();
    let mut ssl = client.configure().unwrap().verify_hostname(false).into_ssl("localhost").unwrap();
    if let Some(previous_session) = previous_session {
        // SAFETY: the session was created by the same context.
        unsafe { ssl.set_session(previous_session).unwrap() };
    }
    let mut stream = SslStream::new(ssl, client_io).unwrap();
    let server = certificates.server();
    let (accepted, connected) = tokio::join!(server.accept(server_io), Pin::new(&mut stream).connect());
    assert!(accepted.is_ok() && connected.is_ok(), "{:?} {connected:?}", accepted.err());
    let inspected = inspect(stream.ssl());
    // A session can be resumed only if its connection was shut down cleanly.
    stream.shutdown().await.unwrap();
    inspected
}

/// Returns the subject name of the certificate that clients see.
async fn served_subject_name(certificates: &Certificates) -> String {
    let subject_name = |ssl: &SslRef| {
        let certificate = ssl.peer_certificate().unwrap();
        certificate.subject_name().entries().next().unwrap().data().to_string().unwrap()
    };
    handshake(certificates, None, subject_name).await
}

#[tokio::test]
async fn certificate_reloads_unless_new_file_is_invalid() {
    let (directory, authority) = (tempfile::tempdir().unwrap(), Authority::new("authority"));
    let key_store = write_key_store(&directory, authority.issue("first").pem());
    let mut certificates = Certificates::read(config(key_store, &authority, ClientAuth::None)).unwrap();
    assert_eq!(served_subject_name(&certificates).await, "first");
    for (content, expected) in [
        (b"half a fi".to_vec(), "first"),
        (authority.issue("second").pkcs12("another password"), "first"),
        (authority.issue("third").pkcs12(PASSWORD), "third"),
    ] {
        write_key_store(&directory, content);
        certificates.reload_if_changed();
        assert_eq!(served_subject_name(&certificates).await, expected);
    }
}

#[tokio::test]
async fn java_stores_load_without_conversion() {
    const KEYTOOL_PASSWORD: &str = "changeit";
    let store = |name| StoreSource::File(format!("{}/../keystores/testdata/{name}", env!("CARGO_MANIFEST_DIR")));
    let config = TlsConfig {
        key_store_password: KEYTOOL_PASSWORD.to_owned(),
        key_password: KEYTOOL_PASSWORD.to_owned(),
        trust_store: Some(store("trust.p12")),
        trust_store_password: KEYTOOL_PASSWORD.to_owned(),
        ..config(store("key.jks"), &Authority::new("authority"), ClientAuth::None)
    };
    assert_eq!(served_subject_name(&Certificates::read(config).unwrap()).await, "worker");
}

#[tokio::test]
async fn client_certificates_follow_client_auth_mode() {
    let (authority, untrusted) = (Authority::new("authority"), Authority::new("stranger"));
    let read = |issuer: &Authority, client_auth| {
        let key_store = StoreSource::InlinePem(issuer.issue("worker").pem());
        Certificates::read(config(key_store, &authority, client_auth)).unwrap()
    };
    let anonymous_client = TlsClient::default();
    let trusted_client = read(&authority, ClientAuth::None).client();
    let untrusted_client = read(&untrusted, ClientAuth::None).client();
    let clients = [anonymous_client, trusted_client, untrusted_client];
    for (client_auth, expected) in [
        (ClientAuth::None, [true, true, true]),
        (ClientAuth::Requested, [true, true, false]),
        (ClientAuth::Required, [false, true, false]),
    ] {
        let server = read(&authority, client_auth).server();
        for (client, expected) in clients.iter().zip(expected) {
            assert_eq!(gets_response(&server, client).await, expected, "{client_auth:?}");
        }
    }
    let server = read(&authority, ClientAuth::None).server();
    assert!(!gets_response(&server, &TlsClient::verifying()).await, "the system does not trust this CA");
}

/// OpenSSL rejects session resumption unless the server sets a session ID context.
#[tokio::test]
async fn session_resumes_with_client_certificates() {
    let authority = Authority::new("authority");
    let key_store = StoreSource::InlinePem(authority.issue("worker").pem());
    let worker_config = config(key_store, &authority, ClientAuth::Required);
    // Use TLS 1.2, because TLS 1.3 issues the session only after the handshake.
    let tls_1_2_config = TlsConfig { versions: (TlsVersion::V1_2, TlsVersion::V1_2), ..worker_config };
    let certificates = Certificates::read(tls_1_2_config).unwrap();
    let session = handshake(&certificates, None, |ssl| ssl.session().unwrap().to_owned()).await;
    assert!(handshake(&certificates, Some(&session), SslRef::session_reused).await);
}

#[test]
fn invalid_store_error_names_setting() {
    let (directory, authority) = (tempfile::tempdir().unwrap(), Authority::new("authority"));
    let (one, other) = (authority.issue("one"), authority.issue("other"));
    let (one_pem, other_pem) = (one.pem(), other.pem());
    let (key, _) = one_pem.split_once("-----BEGIN CERTIFICATE").unwrap();
    let (_, certificate) = other_pem.split_once("-----END PRIVATE KEY-----").unwrap();
    for (content, expected_error) in [
        (one.pkcs12("another password"), "the store password is wrong"),
        (format!("{key}{certificate}").into_bytes(), "no certificate matches the private key"),
        (certificate.as_bytes().to_vec(), "no private key was found"),
        (b"\xfe\xed\xfe\xed\0\0\0\x02".to_vec(), "the store is truncated"),
        (b"no store".to_vec(), "expected PEM"),
    ] {
        let key_store = write_key_store(&directory, content);
        let error = Certificates::read(config(key_store, &authority, ClientAuth::None)).err().unwrap();
        let has_prefix = error.starts_with("listeners.https.ssl.keystore.location: /");
        assert!(has_prefix && error.contains(expected_error) && !error.contains(PASSWORD), "{error}");
    }
    let key_store = StoreSource::InlinePem(one_pem);
    let missing = Some(StoreSource::File("/no/such.p12".to_owned()));
    let config = TlsConfig { trust_store: missing, ..config(key_store, &authority, ClientAuth::None) };
    let error = Certificates::read(config).err().unwrap();
    assert!(error.starts_with("listeners.https.ssl.truststore.location: /no/such.p12"), "{error}");
}
