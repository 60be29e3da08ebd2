//! Provides a throwaway certificate authority for tests, and the certificates that it issues.

use std::time::{SystemTime, UNIX_EPOCH};

use openssl::asn1::Asn1Time;
use openssl::bn::BigNum;
use openssl::ec::{EcGroup, EcKey};
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkcs12::Pkcs12;
use openssl::pkey::{PKey, Private};
use openssl::x509::extension::{BasicConstraints, SubjectAlternativeName};
use openssl::x509::{X509, X509Builder, X509NameBuilder};

/// The validity period of certificates, in days.
const VALID_DAYS: i64 = 2;

/// A certificate and its key.
pub struct Identity {
    key: PKey<Private>,
    certificate: X509,
}

/// A certificate authority.
pub struct Authority(Identity);

impl Authority {
    /// Creates an authority with a self-signed certificate.
    pub fn new(name: &str) -> Authority {
        let (key, mut builder) = unsigned_certificate(name);
        let issuer = x509_name(name);
        builder.set_issuer_name(&issuer).unwrap();
        builder.append_extension(BasicConstraints::new().critical().ca().build().unwrap()).unwrap();
        builder.sign(&key, MessageDigest::sha256()).unwrap();
        Authority(Identity { key, certificate: builder.build() })
    }

    /// Issues a certificate for 127.0.0.1 and localhost.
    pub fn issue(&self, name: &str) -> Identity {
        self.issue_until(name, VALID_DAYS)
    }

    /// Issues a certificate that expires in `days` days. A negative value gives an expired certificate.
    pub fn issue_until(&self, name: &str, days: i64) -> Identity {
        let (key, mut builder) = unsigned_certificate(name);
        builder.set_not_after(&in_days(days)).unwrap();
        let issuer = &self.0.certificate;
        builder.set_issuer_name(issuer.subject_name()).unwrap();
        let context = builder.x509v3_context(Some(issuer), None);
        let names = SubjectAlternativeName::new().dns("localhost").ip("127.0.0.1").build(&context).unwrap();
        builder.append_extension(names).unwrap();
        builder.sign(&self.0.key, MessageDigest::sha256()).unwrap();
        Identity { key, certificate: builder.build() }
    }

    /// Returns the CA certificate, for use in trust stores.
    pub fn certificate_pem(&self) -> String {
        String::from_utf8(self.0.certificate.to_pem().unwrap()).unwrap()
    }
}

impl Identity {
    /// Returns the key and the certificate as PEM.
    pub fn pem(&self) -> String {
        let key = self.key.private_key_to_pem_pkcs8().unwrap();
        String::from_utf8([key, self.certificate.to_pem().unwrap()].concat()).unwrap()
    }

    /// Returns the key and the certificate as an encrypted PKCS12 store.
    pub fn pkcs12(&self, password: &str) -> Vec<u8> {
        let mut store = Pkcs12::builder();
        store.name("client").pkey(&self.key).cert(&self.certificate);
        store.build2(password).unwrap().to_der().unwrap()
    }
}

fn x509_name(name: &str) -> openssl::x509::X509Name {
    let mut builder = X509NameBuilder::new().unwrap();
    builder.append_entry_by_text("CN", name).unwrap();
    builder.build()
}

fn in_days(days: i64) -> Asn1Time {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    Asn1Time::from_unix(i64::try_from(now).unwrap() + days * 24 * 60 * 60).unwrap()
}

/// Generates a key and a certificate builder that still needs an issuer and a signature.
fn unsigned_certificate(name: &str) -> (PKey<Private>, X509Builder) {
    let group = EcGroup::from_curve_name(Nid::X9_62_PRIME256V1).unwrap();
    let key = PKey::from_ec_key(EcKey::generate(&group).unwrap()).unwrap();
    let mut builder = X509::builder().unwrap();
    let x509_v3 = 2;
    builder.set_version(x509_v3).unwrap();
    let serial = BigNum::from_u32(fastrand::u32(1..)).unwrap().to_asn1_integer().unwrap();
    builder.set_serial_number(&serial).unwrap();
    builder.set_subject_name(&x509_name(name)).unwrap();
    builder.set_pubkey(&key).unwrap();
    builder.set_not_before(&in_days(-VALID_DAYS)).unwrap();
    builder.set_not_after(&in_days(VALID_DAYS)).unwrap();
    (key, builder)
}
