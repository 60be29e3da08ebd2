//! Presigns GET requests with AWS Signature Version 4.

use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::pkey::PKey;
use openssl::sha::sha256;
use openssl::sign::Signer;

use super::LIFETIME_SECONDS;
use super::credentials::Keys;
use crate::TokenError;
use crate::connection::form;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// Returns `endpoint` with the parameters and their signature as its query.
pub(super) fn presign(
    endpoint: &str,
    parameters: &[(&str, &str)],
    [region, service]: [&str; 2],
    keys: &Keys,
    now_ms: i64,
) -> Result<String, TokenError> {
    let url = connect_http::parse_url(endpoint)?;
    let host = url.host_str().unwrap_or_default();
    let host = url.port().map_or(host.to_owned(), |port| format!("{host}:{port}"));
    let now = jiff::Timestamp::from_millisecond(now_ms).unwrap_or_default();
    let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
    let scope = format!("{}/{region}/{service}/aws4_request", now.strftime("%Y%m%d"));
    let (credential, lifetime) = (format!("{}/{scope}", keys.id), LIFETIME_SECONDS.to_string());
    let mut query = parameters.to_vec();
    query.extend([
        ("X-Amz-Algorithm", ALGORITHM),
        ("X-Amz-Credential", &credential),
        ("X-Amz-Date", &time),
        ("X-Amz-Expires", &lifetime),
        ("X-Amz-SignedHeaders", "host"),
    ]);
    query.extend(keys.session.as_deref().map(|session| ("X-Amz-Security-Token", session)));
    query.sort_unstable();
    let query = form(&query);
    let request = format!("GET\n{}\n{query}\nhost:{host}\n\nhost\n{}", url.path(), hex::encode(sha256(b"")));
    let text = format!("{ALGORITHM}\n{time}\n{scope}\n{}", hex::encode(sha256(request.as_bytes())));
    // Each part of the scope derives the next key, and the last key signs the text.
    let signature = scope.split('/').chain([&*text]).try_fold(format!("AWS4{}", keys.secret).into_bytes(), hmac);
    let signature = signature.map_err(|error| TokenError::permanent(format!("cannot sign a request: {error}")))?;
    Ok(format!("{url}?{query}&X-Amz-Signature={}", hex::encode(signature)))
}

fn hmac(key: Vec<u8>, text: &str) -> Result<Vec<u8>, ErrorStack> {
    let key = PKey::hmac(&key)?;
    Signer::new(MessageDigest::sha256(), &key)?.sign_oneshot_to_vec(text.as_bytes())
}
