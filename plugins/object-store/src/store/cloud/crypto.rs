//! Supplies the hashes and signatures for requests from the system's libssl.

use object_store::Result;
use object_store::client::{CryptoProvider, DigestAlgorithm, DigestContext, HmacContext, Signer, SigningAlgorithm};
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::pkey::{PKey, Private};
use openssl::sha::Sha256;

#[derive(Debug)]
pub(in crate::store) struct OpenSsl;

fn failed(error: ErrorStack) -> object_store::Error {
    object_store::Error::NotSupported { source: error.into() }
}

fn require(is_supported: bool) -> Result<()> {
    is_supported.then_some(()).ok_or_else(|| object_store::Error::NotSupported { source: "unknown algorithm".into() })
}

fn sign(key: &PKey<Private>, message: &[u8]) -> Result<Vec<u8>> {
    let mut signer = openssl::sign::Signer::new(MessageDigest::sha256(), key).map_err(failed)?;
    signer.sign_oneshot_to_vec(message).map_err(failed)
}

impl CryptoProvider for OpenSsl {
    fn digest(&self, algorithm: DigestAlgorithm) -> Result<Box<dyn DigestContext>> {
        require(algorithm == DigestAlgorithm::Sha256)?;
        Ok(Box::new(Digest { state: Sha256::new(), output: [0; 32] }))
    }

    fn hmac(&self, algorithm: DigestAlgorithm, secret: &[u8]) -> Result<Box<dyn HmacContext>> {
        require(algorithm == DigestAlgorithm::Sha256)?;
        Ok(Box::new(Hmac { key: PKey::hmac(secret).map_err(failed)?, message: Vec::new(), output: Vec::new() }))
    }

    fn sign(&self, algorithm: SigningAlgorithm, pem: &[u8]) -> Result<Box<dyn Signer>> {
        require(algorithm == SigningAlgorithm::RS256)?;
        // Without a passphrase, OpenSSL would ask for one on the terminal if the key is encrypted.
        Ok(Box::new(RsaKey(PKey::private_key_from_pem_passphrase(pem, b"").map_err(failed)?)))
    }
}

struct Digest {
    state: Sha256,
    output: [u8; 32],
}

impl DigestContext for Digest {
    fn update(&mut self, data: &[u8]) {
        self.state.update(data);
    }

    fn finish(&mut self) -> Result<&[u8]> {
        self.output = std::mem::take(&mut self.state).finish();
        Ok(&self.output)
    }
}

/// Collects its message, which is a few lines that describe a request.
struct Hmac {
    key: PKey<Private>,
    message: Vec<u8>,
    output: Vec<u8>,
}

impl HmacContext for Hmac {
    fn update(&mut self, data: &[u8]) {
        self.message.extend_from_slice(data);
    }

    fn finish(&mut self) -> Result<&[u8]> {
        self.output = sign(&self.key, &self.message)?;
        Ok(&self.output)
    }
}

struct RsaKey(PKey<Private>);

impl Signer for RsaKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>> {
        sign(&self.0, message)
    }
}
