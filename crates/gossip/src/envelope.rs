//! Encrypts the requests and responses that workers exchange over their REST ports, with a key that is derived from
//! the gossip secret but independent of the gossip key.
//!
//! An envelope is a random XChaCha20-Poly1305 nonce followed by the ciphertext. A request opens only for the recipient
//! that it was sealed for. The nonce of a request is also its id, and a response opens only for the request with that
//! id, so an old response cannot be passed off as a new one. A request can be replayed, so it must be safe to repeat.

use chacha20poly1305::aead::{Aead, Payload};
use chacha20poly1305::{KeyInit, XChaCha20Poly1305, XNonce};
use hkdf::Hkdf;
use sha2::Sha256;

use super::seal::{expand, random, wipe};

const NONCE_BYTES: usize = 24;

/// Identifies a request, and binds the response to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestId([u8; NONCE_BYTES]);

/// The key for a cluster's requests and responses.
pub struct EnvelopeKey(XChaCha20Poly1305);

impl EnvelopeKey {
    /// Derives the key. Takes the same arguments as [`GossipKeys::from_secret`](crate::GossipKeys::from_secret). A byte
    /// order mark at the start of the secret is ignored.
    pub fn from_secret(secret: &str, group_id: &str) -> Self {
        let secret = secret.strip_prefix('\u{feff}').unwrap_or(secret);
        let hkdf = Hkdf::<Sha256>::new(Some(b"connect-node observe key v1"), secret.as_bytes());
        let mut bytes = chacha20poly1305::Key::default();
        expand(&hkdf, b"seal", group_id, &mut bytes);
        let cipher = XChaCha20Poly1305::new(&bytes);
        wipe(&mut bytes);
        EnvelopeKey(cipher)
    }

    /// Seals a request for the worker that joined the group with the nonce `recipient`.
    pub fn seal_request(&self, recipient: u64, request: &[u8]) -> anyhow::Result<(RequestId, Vec<u8>)> {
        let id = random()?;
        Ok((RequestId(id), self.seal(id, &request_context(recipient), request)?))
    }

    /// Returns `None` if the envelope was modified, or sealed with another key or for another recipient.
    pub fn open_request(&self, recipient: u64, envelope: &[u8]) -> Option<(RequestId, Vec<u8>)> {
        Some((RequestId(*envelope.first_chunk()?), self.open(&request_context(recipient), envelope)?))
    }

    pub fn seal_response(&self, id: RequestId, response: &[u8]) -> anyhow::Result<Vec<u8>> {
        self.seal(random()?, &response_context(id), response)
    }

    /// Returns `None` if the envelope was modified, or sealed with another key or for another request.
    pub fn open_response(&self, id: RequestId, envelope: &[u8]) -> Option<Vec<u8>> {
        self.open(&response_context(id), envelope)
    }

    fn seal(&self, nonce: [u8; NONCE_BYTES], context: &[u8], plain: &[u8]) -> anyhow::Result<Vec<u8>> {
        let sealed = self.0.encrypt(&XNonce::from(nonce), Payload { msg: plain, aad: context });
        let sealed = sealed.map_err(|_| anyhow::anyhow!("the message is too long to encrypt"))?;
        Ok([&nonce[..], &sealed].concat())
    }

    fn open(&self, context: &[u8], envelope: &[u8]) -> Option<Vec<u8>> {
        let (nonce, sealed) = envelope.split_first_chunk::<NONCE_BYTES>()?;
        self.0.decrypt(&XNonce::from(*nonce), Payload { msg: sealed, aad: context }).ok()
    }
}

fn request_context(recipient: u64) -> Vec<u8> {
    [&b"request"[..], &recipient.to_le_bytes()].concat()
}

fn response_context(id: RequestId) -> Vec<u8> {
    [&b"response"[..], &id.0].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_opens_only_for_its_cluster_and_recipient() {
        let key = EnvelopeKey::from_secret("secret", "group");
        let (id, envelope) = key.seal_request(7, b"query").unwrap();
        let with_bom = EnvelopeKey::from_secret("\u{feff}secret", "group");
        assert_eq!(with_bom.open_request(7, &envelope), Some((id, b"query".to_vec())));
        assert_eq!(key.open_request(8, &envelope), None);
        assert_eq!(EnvelopeKey::from_secret("other", "group").open_request(7, &envelope), None);
        assert_eq!(EnvelopeKey::from_secret("secret", "other").open_request(7, &envelope), None);
        assert!((0..envelope.len()).all(|length| key.open_request(7, &envelope[..length]).is_none()));
    }

    #[test]
    fn response_opens_only_for_its_request() {
        let key = EnvelopeKey::from_secret("secret", "group");
        let ((first, request), (second, _)) = (key.seal_request(7, b"a").unwrap(), key.seal_request(7, b"a").unwrap());
        let response = key.seal_response(first, b"answer").unwrap();
        assert_eq!(key.open_response(first, &response), Some(b"answer".to_vec()));
        assert_eq!(key.open_response(second, &response), None);
        assert_eq!(key.open_response(first, &request), None, "a reflected request is not a response");
    }
}
