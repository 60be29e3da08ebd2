//! Reads and signs JSON Web Tokens. Signatures are not verified, because that is the job of the token's recipient.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use openssl::ecdsa::EcdsaSig;
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::pkey::{Id, PKey, Private};
use openssl::sign::Signer;
use serde_json::Value;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Algorithm {
    Rs256,
    Es256,
}

impl Algorithm {
    pub fn name(self) -> &'static str {
        match self {
            Algorithm::Rs256 => "RS256",
            Algorithm::Es256 => "ES256",
        }
    }
}

pub(crate) fn base64url(data: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(data)
}

/// Returns the claims of a token, or `None` if it is not a JWT.
pub(crate) fn claims(token: &str) -> Option<Value> {
    let [_, payload, _] = token.splitn(4, '.').collect::<Vec<_>>()[..] else { return None };
    let payload = URL_SAFE_NO_PAD.decode(payload.trim_end_matches('=')).ok()?;
    serde_json::from_slice(&payload).ok().filter(Value::is_object)
}

/// Converts seconds to milliseconds. Some issuers send the number as a string.
pub(crate) fn millis(seconds: &Value) -> Option<i64> {
    let seconds = seconds.as_f64().or_else(|| seconds.as_str()?.parse().ok())?;
    // The limit leaves room for sums, and for clients that count in microseconds.
    Some((seconds.clamp(0.0, 1e12) * 1000.0) as i64)
}

/// Returns the first two parts of a token.
pub(crate) fn unsigned(header: &Value, claims: &Value) -> String {
    format!("{}.{}", base64url(header.to_string()), base64url(claims.to_string()))
}

/// Parses a PEM private key. The error is a reason for a message.
pub(crate) fn private_key(pem: &[u8], passphrase: &str) -> Result<PKey<Private>, &'static str> {
    // The variant without a passphrase would prompt on the terminal, and this one panics if it contains a NUL.
    let key = (!passphrase.contains('\0')).then(|| PKey::private_key_from_pem_passphrase(pem, passphrase.as_bytes()));
    key.and_then(Result::ok).ok_or("it is not a PEM private key, or the passphrase is wrong or missing")
}

/// Returns a signed token. The error is a reason for a message.
pub(crate) fn sign(
    algorithm: Algorithm,
    key: &PKey<Private>,
    header: &Value,
    claims: &Value,
) -> Result<String, String> {
    match algorithm {
        Algorithm::Rs256 if key.id() != Id::RSA => return Err("RS256 needs an RSA key".into()),
        Algorithm::Es256 if key.id() != Id::EC || key.bits() != 256 => return Err("ES256 needs a P-256 key".into()),
        _ => {}
    }
    let text = unsigned(header, claims);
    let signature = signature(algorithm, key, &text).map_err(|error| format!("signing failed: {error}"))?;
    Ok(format!("{text}.{}", base64url(signature)))
}

fn signature(algorithm: Algorithm, key: &PKey<Private>, text: &str) -> Result<Vec<u8>, ErrorStack> {
    let signature = Signer::new(MessageDigest::sha256(), key)?.sign_oneshot_to_vec(text.as_bytes())?;
    if algorithm == Algorithm::Rs256 {
        return Ok(signature);
    }
    // A JWT holds the two numbers of an ECDSA signature side by side, whereas OpenSSL returns DER.
    let signature = EcdsaSig::from_der(&signature)?;
    Ok([signature.r().to_vec_padded(32)?, signature.s().to_vec_padded(32)?].concat())
}
