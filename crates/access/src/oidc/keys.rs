//! Fetches an issuer's public keys, by way of its discovery document.

use std::net::IpAddr;

use connect_http::{Client, Request, parse_url, without_secrets};
use jsonwebtoken::{Algorithm, DecodingKey, Header};
use serde_json::Value;

/// The path of the discovery document below the issuer's URL.
const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

/// The maximum number of keys that are used. A token without a key id is tried against each of them.
const KEYS_MAX: usize = 100;

/// A key with which the issuer signs tokens.
pub(super) struct Key {
    id: Option<String>,
    /// The only algorithm that the key may be used with, if the issuer states one.
    algorithm: Option<Algorithm>,
    pub(super) public: DecodingKey,
}

impl Key {
    /// Returns whether a token with this header may have been signed with the key.
    pub(super) fn fits(&self, header: &Header) -> bool {
        (header.kid.is_none() || header.kid == self.id)
            && self.public.family() == header.alg.family()
            && self.algorithm.is_none_or(|algorithm| algorithm == header.alg)
    }

    /// Reads a JSON Web Key. Returns `None` for an encryption key, a shared secret or an unknown type.
    fn parse(key: &Value) -> Option<Key> {
        let field = |name: &str| key[name].as_str();
        let public = match (field("use").unwrap_or("sig"), field("kty")?, field("crv")) {
            ("sig", "RSA", _) => DecodingKey::from_rsa_components(field("n")?, field("e")?),
            ("sig", "EC", Some("P-256" | "P-384")) => DecodingKey::from_ec_components(field("x")?, field("y")?),
            ("sig", "OKP", Some("Ed25519")) => DecodingKey::from_ed_components(field("x")?),
            _ => return None,
        };
        let algorithm = field("alg").map(str::parse).transpose().ok()?;
        Some(Key { id: field("kid").map(str::to_owned), algorithm, public: public.ok()? })
    }
}

/// Rejects a URL from which keys could be forged on the way.
pub(super) fn check_url(text: &str) -> Result<(), String> {
    let url = parse_url(text).map_err(|error| error.to_string())?;
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let is_loopback = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    if !url.username().is_empty() || url.password().is_some() {
        return Err("the URL must not contain a user name or password".into());
    }
    if url.scheme() != "https" && !is_loopback {
        return Err(format!("{} must use https, unless it is on this machine", without_secrets(&url)));
    }
    Ok(())
}

pub(super) fn fetch(client: &Client, issuer: &str) -> Result<Vec<Key>, String> {
    let discovery = get_json(client, &format!("{}{DISCOVERY_PATH}", issuer.trim_end_matches('/')))?;
    if discovery["issuer"] != issuer {
        return Err(format!(
            "the issuer calls itself {}; set access.oidc.issuer to exactly that URL",
            discovery["issuer"]
        ));
    }
    let url = discovery["jwks_uri"].as_str().ok_or("the discovery document has no jwks_uri")?;
    check_url(url).map_err(|reason| format!("jwks_uri: {reason}"))?;
    let key_set = get_json(client, url)?;
    let keys: Vec<Key> =
        key_set["keys"].as_array().into_iter().flatten().filter_map(Key::parse).take(KEYS_MAX).collect();
    if keys.is_empty() { Err("the issuer has no RSA, P-256, P-384 or Ed25519 signing key".into()) } else { Ok(keys) }
}

fn get_json(client: &Client, url: &str) -> Result<Value, String> {
    let shown = without_secrets(&parse_url(url).map_err(|error| error.to_string())?);
    let response = client.send(Request::get(url).header("Accept", "application/json"));
    let response = response.map_err(|error| error.to_string())?;
    if !response.is_success() {
        return Err(format!("{shown} responded with status {}", response.status));
    }
    serde_json::from_slice(&response.body).map_err(|error| format!("the response from {shown} is not JSON: {error}"))
}
