//! An OAuth token endpoint that issues short-lived signed JWTs for client credentials.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use openssl::hash::MessageDigest;
use openssl::pkey::{PKey, Private};
use openssl::rsa::Rsa;
use openssl::sign::Signer;
use serde_json::json;

/// The secret of every client.
pub const CLIENT_SECRET: &str = "client-secret-7f3a";
const TOKEN_SECONDS: u64 = 15;

pub struct Issuer {
    pub url: String,
    key: PKey<Private>,
    is_down: AtomicBool,
    /// The client and the token of each successful request.
    issued: Mutex<Vec<(String, String)>>,
}

impl Issuer {
    /// Serves requests until the process exits.
    pub fn start() -> Arc<Issuer> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let issuer = Arc::new(Issuer {
            url: format!("http://{}/token", listener.local_addr().unwrap()),
            key: PKey::from_rsa(Rsa::generate(2048).unwrap()).unwrap(),
            is_down: AtomicBool::new(false),
            issued: Mutex::default(),
        });
        let server = issuer.clone();
        thread::spawn(move || listener.incoming().flatten().for_each(|stream| _ = server.serve(&stream)));
        issuer
    }

    /// Returns the public key as a JSON Web Key Set.
    pub fn key_set(&self) -> String {
        let key = self.key.rsa().unwrap();
        let [n, e] = [key.n(), key.e()].map(|number| URL_SAFE_NO_PAD.encode(number.to_vec()));
        json!({"keys": [{"kty": "RSA", "kid": "1", "alg": "RS256", "use": "sig", "n": n, "e": e}]}).to_string()
    }

    /// Starts or ends an outage, during which every response has the status 503.
    pub fn set_down(&self, is_down: bool) {
        self.is_down.store(is_down, Ordering::SeqCst);
    }

    pub fn tokens(&self) -> Vec<String> {
        self.issued.lock().unwrap().iter().map(|(_, token)| token.clone()).collect()
    }

    pub fn tokens_issued_to(&self, client: &str) -> usize {
        self.issued.lock().unwrap().iter().filter(|(name, _)| name == client).count()
    }

    fn serve(&self, mut stream: &TcpStream) -> std::io::Result<()> {
        let mut reader = BufReader::new(stream);
        let head: Vec<String> =
            reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let header = |name: &str| {
            let mut headers = head.iter().filter_map(|line| line.split_once(": "));
            headers.find(|(key, _)| key.eq_ignore_ascii_case(name)).map_or("", |(_, value)| value)
        };
        let mut form = String::new();
        reader.take(header("content-length").parse().unwrap_or(0)).read_to_string(&mut form)?;
        let credentials = STANDARD.decode(header("authorization").trim_start_matches("Basic ")).unwrap_or_default();
        let (status, body) = match String::from_utf8_lossy(&credentials).split_once(':') {
            _ if self.is_down.load(Ordering::SeqCst) => (503, json!({"error": "temporarily_unavailable"})),
            Some((client, CLIENT_SECRET)) if form.contains("grant_type=client_credentials") => {
                (200, json!({"access_token": self.issue(client), "token_type": "Bearer"}))
            }
            _ => (401, json!({"error": "invalid_client"})),
        };
        let body = body.to_string();
        write!(stream, "HTTP/1.1 {status} -\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len())
    }

    fn issue(&self, client: &str) -> String {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        let claims = json!({"sub": client, "iss": "issuer", "aud": "kafka", "iat": now, "exp": now + TOKEN_SECONDS});
        let parts = [json!({"alg": "RS256", "kid": "1"}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let mut signer = Signer::new(MessageDigest::sha256(), &self.key).unwrap();
        let signature = signer.sign_oneshot_to_vec(parts.join(".").as_bytes()).unwrap();
        let token = format!("{}.{}", parts.join("."), URL_SAFE_NO_PAD.encode(signature));
        self.issued.lock().unwrap().push((client.to_owned(), token.clone()));
        token
    }
}
