//! Gives `jsonwebtoken` its signature checks from OpenSSL, so that the worker needs no second cryptography library.

use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::signature::{self, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind};
use openssl::bn::{BigNum, BigNumContext};
use openssl::ec::{EcGroup, EcKey, EcPoint};
use openssl::ecdsa::EcdsaSig;
use openssl::error::ErrorStack;
use openssl::hash::{MessageDigest, hash};
use openssl::nid::Nid;
use openssl::pkey::{Id, PKey};
use openssl::rsa::{Padding, Rsa};
use openssl::sign::{self, RsaPssSaltlen};

/// The minimum size of an RSA key (RFC 7518, section 3.3).
const RSA_BITS_MIN: u32 = 2048;

static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::InvalidAlgorithm.into()),
    verifier_factory: |algorithm, key| Ok(Box::new(OpensslVerifier { algorithm: *algorithm, key: key.clone() })),
    key_utils: KeyUtils::new_unimplemented(),
};

/// Installs the provider for the process, unless a plugin of a custom worker has brought one.
pub(super) fn install() {
    if CryptoProvider::try_get_default().is_none() {
        // This fails only if another thread has just installed one.
        _ = PROVIDER.install_default();
    }
}

struct OpensslVerifier {
    algorithm: Algorithm,
    key: DecodingKey,
}

impl JwtVerifier for OpensslVerifier {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

impl Verifier<Vec<u8>> for OpensslVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        if matches!(self.is_valid(message, signature), Ok(true)) { Ok(()) } else { Err(signature::Error::new()) }
    }
}

impl OpensslVerifier {
    fn is_valid(&self, message: &[u8], signature: &[u8]) -> Result<bool, ErrorStack> {
        use Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};
        let digest = match self.algorithm {
            RS384 | PS384 | ES384 => MessageDigest::sha384(),
            RS512 | PS512 => MessageDigest::sha512(),
            _ => MessageDigest::sha256(),
        };
        match (self.algorithm, self.key.kind()) {
            (RS256 | RS384 | RS512 | PS256 | PS384 | PS512, DecodingKeyKind::RsaModulusExponent { n, e }) => {
                let rsa = Rsa::from_public_components(BigNum::from_slice(n)?, BigNum::from_slice(e)?)?;
                let key = PKey::from_rsa(rsa)?;
                let mut verifier = sign::Verifier::new(digest, &key)?;
                if matches!(self.algorithm, PS256 | PS384 | PS512) {
                    verifier.set_rsa_padding(Padding::PKCS1_PSS)?;
                    verifier.set_rsa_pss_saltlen(RsaPssSaltlen::DIGEST_LENGTH)?;
                }
                Ok(key.bits() >= RSA_BITS_MIN && verifier.verify_oneshot(signature, message)?)
            }
            // The signature is two numbers, each as long as the digest.
            (ES256 | ES384, DecodingKeyKind::SecretOrDer(point)) if signature.len() == 2 * digest.size() => {
                let curve = if self.algorithm == ES256 { Nid::X9_62_PRIME256V1 } else { Nid::SECP384R1 };
                let (group, mut context) = (EcGroup::from_curve_name(curve)?, BigNumContext::new()?);
                let point = EcPoint::from_bytes(&group, point, &mut context)?;
                let key = EcKey::from_public_key(&group, &point)?;
                let (r, s) = signature.split_at(digest.size());
                let signature = EcdsaSig::from_private_components(BigNum::from_slice(r)?, BigNum::from_slice(s)?)?;
                signature.verify(&hash(digest, message)?, &key)
            }
            (EdDSA, DecodingKeyKind::SecretOrDer(bytes)) => {
                let key = PKey::public_key_from_raw_bytes(bytes, Id::ED25519)?;
                sign::Verifier::new_without_digest(&key)?.verify_oneshot(signature, message)
            }
            _ => Ok(false),
        }
    }
}
