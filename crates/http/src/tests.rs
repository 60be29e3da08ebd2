use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread::JoinHandle;

use openssl::asn1::Asn1Time;
use openssl::ec::{EcGroup, EcKey};
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{PKey, Private};
use openssl::ssl::{SslAcceptor, SslMethod, SslVerifyMode};
use openssl::x509::extension::SubjectAlternativeName;
use openssl::x509::{X509, X509Name};

use super::*;

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello";

/// Accepts one connection, and returns the address of the listener.
fn serve(handle: impl FnOnce(TcpStream) -> String + Send + 'static) -> (String, JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (address, thread::spawn(move || handle(listener.accept().unwrap().0)))
}

/// Reads the head of a request, writes `response`, and returns the head.
fn respond(mut stream: impl Read + Write, response: &str) -> String {
    let (mut head, mut byte) = (Vec::new(), [0]);
    while !head.ends_with(b"\r\n\r\n") && stream.read_exact(&mut byte).is_ok() {
        head.push(byte[0]);
    }
    stream.write_all(response.as_bytes()).ok();
    String::from_utf8(head).unwrap()
}

fn self_signed(name: &str) -> (X509, PKey<Private>) {
    let key = EcKey::generate(&EcGroup::from_curve_name(Nid::X9_62_PRIME256V1).unwrap()).unwrap();
    let key = PKey::from_ec_key(key).unwrap();
    let mut subject = X509Name::builder().unwrap();
    subject.append_entry_by_text("CN", name).unwrap();
    let subject = subject.build();
    let mut builder = X509::builder().unwrap();
    builder.set_version(2).unwrap();
    builder.set_subject_name(&subject).unwrap();
    builder.set_issuer_name(&subject).unwrap();
    builder.set_pubkey(&key).unwrap();
    builder.set_not_before(&Asn1Time::from_unix(0).unwrap()).unwrap();
    builder.set_not_after(&Asn1Time::days_from_now(1).unwrap()).unwrap();
    let address = SubjectAlternativeName::new().ip("127.0.0.1").build(&builder.x509v3_context(None, None)).unwrap();
    builder.append_extension(address).unwrap();
    builder.sign(&key, MessageDigest::sha256()).unwrap();
    (builder.build(), key)
}

fn pem(certificate: &X509) -> String {
    String::from_utf8(certificate.to_pem().unwrap()).unwrap()
}

#[tokio::test]
async fn works_inside_a_runtime_and_does_not_follow_redirects() {
    let client = Client::new(Options::default()).unwrap();
    let (address, server) = serve(|stream| respond(stream, OK));
    let response = client.send(Request::get(&format!("http://{address}/a")).bearer("abc")).unwrap();
    assert_eq!((response.status, &response.body[..]), (200, &b"hello"[..]));
    assert!(server.join().unwrap().contains("authorization: Bearer abc\r\n"));

    let (address, _) = serve(|stream| respond(stream, "HTTP/1.1 307 X\r\nLocation: /b\r\nContent-Length: 0\r\n\r\n"));
    assert_eq!(client.send(Request::put(&format!("http://{address}/a"))).unwrap().status, 307);
}

#[test]
fn limits_size_and_time_and_keeps_secrets_out_of_errors() {
    let client = Client::new(Options { max_response_bytes: 4, ..Options::default() }).unwrap();
    let (address, _) = serve(|stream| respond(stream, OK));
    let error = client.send(Request::get(&format!("http://user:secret@{address}/a?key=secret"))).unwrap_err();
    assert_eq!(error.to_string(), format!("the response from http://{address}/a is larger than 4 bytes"));

    let error = client.send(Request::get(&format!("http://{address}/")).bearer("secret\nX: y")).unwrap_err();
    assert!(!error.is_retriable() && !error.to_string().contains("secret"), "{error}");

    let client = Client::new(Options { timeout: Duration::from_millis(100), ..Options::default() }).unwrap();
    let (address, _) = serve(|mut stream| {
        let head = respond(&stream, "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhe");
        stream.read_to_end(&mut Vec::new()).ok();
        head
    });
    let error = client.send(Request::get(&format!("http://{address}/"))).unwrap_err();
    assert_eq!(error, Error::Timeout { url: format!("http://{address}/") });
}

#[test]
fn verifies_the_server_and_presents_a_client_certificate() {
    let ((server, server_key), (client, client_key)) = (self_signed("server"), self_signed("client"));
    let mut acceptor = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls()).unwrap();
    acceptor.set_certificate(&server).unwrap();
    acceptor.set_private_key(&server_key).unwrap();
    acceptor.cert_store_mut().add_cert(client.clone()).unwrap();
    acceptor.set_verify(SslVerifyMode::PEER | SslVerifyMode::FAIL_IF_NO_PEER_CERT);
    let acceptor = acceptor.build();
    let sec1_key = String::from_utf8(client_key.ec_key().unwrap().private_key_to_pem().unwrap()).unwrap();
    let get = |trusted: &X509| {
        let acceptor = acceptor.clone();
        let (address, _) = serve(move |stream| acceptor.accept(stream).map(|tls| respond(tls, OK)).unwrap_or_default());
        let identity_pem = Some(pem(&client) + &sec1_key);
        let tls = Tls { trusted_pem: Some(pem(trusted)), identity_pem, ..Tls::default() };
        Client::new(Options { tls, ..Options::default() }).unwrap().send(Request::get(&format!("https://{address}/")))
    };
    assert_eq!(get(&server).unwrap().status, 200);
    let error = get(&client).unwrap_err().to_string();
    assert!(error.contains("certificate verify failed"), "{error}");
}

#[test]
fn rejects_unusable_tls_material() {
    let text = Some("not PEM".to_owned());
    for tls in [Tls { trusted_pem: text.clone(), ..Tls::default() }, Tls { identity_pem: text, ..Tls::default() }] {
        assert!(matches!(Client::new(Options { tls, ..Options::default() }), Err(Error::Invalid(_))));
    }
}

#[test]
fn only_local_hosts_bypass_the_proxy() {
    let local = |host: &str| is_local(&parse_url(&format!("http://{host}/")).unwrap());
    assert!(["localhost", "127.0.0.2:80", "[::1]", "169.254.1.1", "[fe80::1]"].into_iter().all(local));
    assert!(!["example.com", "192.0.2.1", "localhost.example.com"].into_iter().any(local));
}

#[test]
fn sends_requests_through_the_configured_proxy() {
    let (address, proxy) = serve(|stream| respond(stream, OK));
    let client = Client::new(Options { proxy: Some(format!("http://{address}")), ..Options::default() }).unwrap();
    assert!(client.send(Request::get("http://issuer.invalid/token")).unwrap().is_success());
    assert!(proxy.join().unwrap().starts_with("GET http://issuer.invalid/token "));
}

#[test]
fn certificates_are_loaded_only_when_the_caller_follows_a_redirect_to_https() {
    let (certificate, key) = self_signed("server");
    let mut acceptor = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls()).unwrap();
    acceptor.set_certificate(&certificate).unwrap();
    acceptor.set_private_key(&key).unwrap();
    let acceptor = acceptor.build();

    let (secure, _) = serve(move |stream| respond(acceptor.accept(stream).unwrap(), OK));
    let redirect = format!("HTTP/1.1 307 X\r\nLocation: https://{secure}/\r\nContent-Length: 0\r\n\r\n");
    let (address, _) = serve(move |stream| respond(stream, &redirect));

    let tls = Tls { trusted_pem: Some(pem(&certificate)), ..Tls::default() };
    let client = Client::new(Options { tls, ..Options::default() }).unwrap();

    let response = client.send(Request::get(&format!("http://{address}/"))).unwrap();
    assert!(client.direct.get().is_none() && client.proxied.get().is_none());

    let (_, location) = response.headers.iter().find(|(name, _)| name == "location").unwrap();
    assert_eq!(client.send(Request::get(location)).unwrap().body, b"hello");
}

#[test]
fn plain_requests_behave_like_those_through_reqwest() {
    let client = Client::new(Options { max_response_bytes: 5, ..Options::default() }).unwrap();
    let chunked = "HTTP/1.1 404 X\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhe\r\n1\r\ny\r\n0\r\n\r\n";
    let truncated = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhe";
    let too_large = "HTTP/1.1 200 OK\r\n\r\nhello!";

    for response in [OK, chunked, truncated, too_large, "not HTTP", ""] {
        // A login in the URL selects reqwest.
        let [plain, through_reqwest] = ["", "user@"].map(|login| {
            let (address, server) = serve(move |stream| respond(stream, response));
            let result = client.send(Request::put(&format!("http://{login}{address}/a b?c=d#e")));

            let head = server.join().unwrap();
            let mut lines: Vec<_> = head.lines().filter(|line| !line.starts_with("authorization")).collect();
            lines.sort_unstable();

            format!("{lines:?} {result:?}").replace(&address, "server")
        });

        assert_eq!(plain, through_reqwest);
    }
}

#[test]
fn http_request_still_uses_the_proxy() {
    let (address, server) = serve(|stream| respond(stream, OK));
    let client = Client::new(Options { proxy: Some(format!("http://{address}")), ..Options::default() }).unwrap();

    client.send(Request::get("http://service.invalid/a")).unwrap();
    assert!(server.join().unwrap().starts_with("GET http://service.invalid/a "));
}

#[test]
fn header_values_may_be_utf8() {
    let request = Request::get("http://127.0.0.1/").header("X-Team", "Zürich");

    assert_eq!(request.header_map("the server").unwrap()["X-Team"].as_bytes(), "Zürich".as_bytes());
}
