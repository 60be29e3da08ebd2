//! Configures OpenSSL from the TLS options in the URL.

use std::env;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use connect_files::{FILE_BYTES_MAX, text};
use openssl::error::ErrorStack;
use openssl::pkcs12::Pkcs12;
use openssl::pkey::{PKey, Private};
use openssl::ssl::{ConnectConfiguration, SslConnector, SslConnectorBuilder, SslMethod, SslVerifyMode};
use openssl::x509::X509;
use openssl::x509::store::X509StoreBuilder;
use postgres_openssl::MakeTlsConnector;

use crate::error::{Result, SqlError};
use crate::url::{TlsConfig, TlsMode};

/// The default root certificate file of Java's driver and PostgreSQL's own clients, relative to the home directory.
const DEFAULT_ROOTS_FILE: &str = ".postgresql/root.crt";
/// The value of `sslrootcert` that stands for the system's certificates.
const SYSTEM_ROOTS: &str = "system";

/// Returns the TLS connector. The client ignores it if TLS is disabled.
pub(super) fn connector(tls: &TlsConfig) -> Result<MakeTlsConnector> {
    let mut connector = MakeTlsConnector::new(ssl_connector(tls)?);
    let verify_hostname = tls.mode == TlsMode::VerifyFull;
    connector.set_callback(move |connection, _host| {
        connection.set_verify_hostname(verify_hostname);
        Ok(())
    });
    Ok(connector)
}

/// Returns the TLS configuration for a PostgreSQL connection that the caller opens itself. The configuration is not
/// needed if TLS is disabled.
pub fn tls_configuration(tls: &TlsConfig) -> Result<ConnectConfiguration> {
    let mut connection = ssl_connector(tls)?.configure().map_err(openssl_error("TLS"))?;
    connection.set_verify_hostname(tls.mode == TlsMode::VerifyFull);
    Ok(connection)
}

/// Building a connector parses all of the system's certificates, which takes longer than connecting. Connections that
/// depend on no file therefore share one. The others must see renewed certificates.
fn ssl_connector(tls: &TlsConfig) -> Result<SslConnector> {
    static UNVERIFIED: OnceLock<SslConnector> = OnceLock::new();

    if tls.mode >= TlsMode::VerifyCa || tls.roots.is_some() || tls.certificate.is_some() || tls.key.is_some() {
        return build_ssl_connector(tls);
    }
    if let Some(connector) = UNVERIFIED.get() {
        return Ok(connector.clone());
    }

    let connector = build_ssl_connector(tls)?;
    Ok(UNVERIFIED.get_or_init(|| connector).clone())
}

/// Builds a connector with the trusted certificates and the client identity. Hostname verification is set per
/// connection.
fn build_ssl_connector(tls: &TlsConfig) -> Result<SslConnector> {
    let mut builder = SslConnector::builder(SslMethod::tls()).map_err(openssl_error("TLS"))?;
    if tls.mode < TlsMode::VerifyCa {
        builder.set_verify(SslVerifyMode::NONE);
    }
    if let Some(path) = roots(tls, env::home_dir()) {
        set_trusted_certificates(&mut builder, &path)?;
    }
    set_client_identity(&mut builder, tls)?;
    Ok(builder.build())
}

/// Returns the file of trusted certificates, or `None` to use the system's certificates.
pub fn roots(tls: &TlsConfig, home: Option<PathBuf>) -> Option<PathBuf> {
    if tls.roots.as_deref() == Some(Path::new(SYSTEM_ROOTS)) {
        return None;
    }

    let default_path =
        || home.map(|home| home.join(DEFAULT_ROOTS_FILE)).filter(|path| tls.mode >= TlsMode::VerifyCa && path.exists());
    tls.roots.clone().or_else(default_path)
}

/// Trusts the certificates in `path` instead of the system's.
fn set_trusted_certificates(builder: &mut SslConnectorBuilder, path: &Path) -> Result<()> {
    let file_name = path.display().to_string();
    let certificates = X509::stack_from_pem(read_pem(path)?.as_bytes()).map_err(openssl_error(&file_name))?;
    if certificates.is_empty() {
        return Err(SqlError::tls(format!("{file_name} does not contain a PEM certificate")));
    }
    let mut store = X509StoreBuilder::new().map_err(openssl_error(&file_name))?;
    certificates
        .into_iter()
        .try_for_each(|certificate| store.add_cert(certificate))
        .map_err(openssl_error(&file_name))?;
    builder.set_cert_store(store.build());
    Ok(())
}

/// Sets the client certificate and key, if the URL specifies them.
fn set_client_identity(builder: &mut SslConnectorBuilder, tls: &TlsConfig) -> Result<()> {
    let Some(path) = tls.key.as_ref().or(tls.certificate.as_ref()) else { return Ok(()) };
    let to_error = openssl_error(&path.display().to_string());

    let (chain, key) = tls_identity(tls)?;
    let mut chain = chain.into_iter();

    if let Some(leaf) = chain.next() {
        builder.set_certificate(&leaf).map_err(&to_error)?;
    }
    chain.try_for_each(|issuer| builder.add_extra_chain_cert(issuer)).map_err(&to_error)?;

    key.map_or(Ok(()), |key| builder.set_private_key(&key).map_err(to_error))
}

/// Reads the client's certificate followed by its issuers, and its key.
pub fn tls_identity(tls: &TlsConfig) -> Result<(Vec<X509>, Option<PKey<Private>>)> {
    let password = tls.key_password.as_ref().map(|password| password.value());
    let mut chain = Vec::new();

    if let Some(path) = &tls.certificate {
        let file_name = path.display().to_string();
        chain = X509::stack_from_pem(read_pem(path)?.as_bytes()).map_err(openssl_error(&file_name))?;
        if chain.is_empty() {
            return Err(SqlError::tls(format!("{file_name} does not contain a PEM certificate")));
        }
    }

    let Some(path) = &tls.key else { return Ok((chain, None)) };
    let (file_name, bytes) = (path.display().to_string(), read(path)?);

    let is_pkcs12 = path.extension().is_some_and(|extension| extension == "p12" || extension == "pfx");
    if !is_pkcs12 {
        return Ok((chain, Some(parse_private_key(&bytes, password).map_err(openssl_error(&file_name))?)));
    }

    let store = Pkcs12::from_der(&bytes).and_then(|store| store.parse2(password.unwrap_or_default()));
    let store = store.map_err(openssl_error(&file_name))?;
    let key = store.pkey.ok_or_else(|| SqlError::tls(format!("{file_name} does not contain a private key")))?;

    if let Some(leaf) = store.cert {
        chain = [leaf].into_iter().chain(chain.into_iter().skip(1)).collect();
    }
    chain.extend(store.ca.into_iter().flatten());

    Ok((chain, Some(key)))
}

/// Parses a PEM or DER key, which may be encrypted.
fn parse_private_key(bytes: &[u8], password: Option<&str>) -> std::result::Result<PKey<Private>, ErrorStack> {
    let pem = text::decode_lossy(bytes);
    match (pem.contains("-----BEGIN"), password) {
        // Always pass a password. Without one, OpenSSL prompts on the terminal if the key is encrypted.
        (true, _) => PKey::private_key_from_pem_passphrase(pem.as_bytes(), password.unwrap_or_default().as_bytes()),
        (false, Some(password)) => PKey::private_key_from_pkcs8_passphrase(bytes, password.as_bytes()),
        (false, None) => PKey::private_key_from_pkcs8(bytes),
    }
}

fn read(path: &Path) -> Result<Vec<u8>> {
    let content = connect_files::read(path, FILE_BYTES_MAX);
    content.map_err(|error| SqlError::tls(format!("cannot read {}: {error}", path.display())))
}

/// OpenSSL would not find a certificate after a byte order mark.
fn read_pem(path: &Path) -> Result<String> {
    Ok(text::decode_lossy(&read(path)?).into_owned())
}

/// Returns a function that converts an OpenSSL error. These errors contain no secrets.
fn openssl_error(file_name: &str) -> impl Fn(ErrorStack) -> SqlError + use<> {
    let file_name = file_name.to_owned();
    move |error| SqlError::tls(format!("{file_name}: {error}"))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use openssl::asn1::Asn1Time;
    use openssl::hash::MessageDigest;
    use openssl::rsa::Rsa;
    use openssl::stack::Stack;

    use super::*;
    use crate::error::ErrorReason;

    fn self_signed_certificate() -> (PKey<Private>, X509) {
        let key = PKey::from_rsa(Rsa::generate(2048).unwrap()).unwrap();
        let mut builder = X509::builder().unwrap();
        builder.set_pubkey(&key).unwrap();
        builder.set_not_before(&Asn1Time::days_from_now(0).unwrap()).unwrap();
        builder.set_not_after(&Asn1Time::days_from_now(1).unwrap()).unwrap();
        builder.sign(&key, MessageDigest::sha256()).unwrap();
        (key, builder.build())
    }

    #[test]
    fn issuers_in_pkcs12_file_are_sent_with_client_certificate() {
        let ((key, leaf), (_, issuer)) = (self_signed_certificate(), self_signed_certificate());
        let mut issuers = Stack::new().unwrap();
        issuers.push(issuer.clone()).unwrap();
        let store = Pkcs12::builder().pkey(&key).cert(&leaf).ca(issuers).build2("").unwrap();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("client.p12");
        fs::write(&path, store.to_der().unwrap()).unwrap();

        let connector = ssl_connector(&TlsConfig { key: Some(path), ..TlsConfig::default() }).unwrap();

        let sent: Vec<X509> = connector.context().extra_chain_certs().iter().map(ToOwned::to_owned).collect();
        assert_eq!(sent, [issuer]);
    }

    #[test]
    fn only_unverified_connections_share_a_connector() {
        let [preferred, required, verified] = [TlsMode::Preferred, TlsMode::Required, TlsMode::VerifyCa]
            .map(|mode| ssl_connector(&TlsConfig { mode, ..TlsConfig::default() }).unwrap());

        assert!(std::ptr::eq(preferred.context(), required.context()));
        assert_eq!(verified.context().verify_mode(), SslVerifyMode::PEER);
    }

    #[test]
    fn errors_name_the_invalid_file() {
        let dir = tempfile::tempdir().unwrap();
        let empty = dir.path().join("empty.pem");
        fs::write(&empty, "").unwrap();
        let roots = |path: PathBuf| TlsConfig { mode: TlsMode::VerifyFull, roots: Some(path), ..TlsConfig::default() };
        for tls in [
            roots(empty.clone()),
            roots(dir.path().join("absent.pem")),
            TlsConfig { certificate: Some(empty.clone()), ..TlsConfig::default() },
            TlsConfig { key: Some(empty), ..TlsConfig::default() },
        ] {
            let error = connector(&tls).err().unwrap();
            assert_eq!(error.reason(), ErrorReason::Settings);
            assert!(error.to_string().contains(".pem"), "{error}");
        }
        assert!(connector(&TlsConfig::default()).is_ok());
    }

    #[test]
    fn default_root_certificate_path_matches_java_driver() {
        let home = tempfile::tempdir().unwrap();
        let default_path = home.path().join(DEFAULT_ROOTS_FILE);
        let found = |mode, configured: Option<&Path>| {
            roots(
                &TlsConfig { mode, roots: configured.map(Path::to_owned), ..TlsConfig::default() },
                Some(home.path().to_owned()),
            )
        };
        assert_eq!(found(TlsMode::VerifyFull, None), None, "the default file does not exist");
        fs::create_dir(home.path().join(".postgresql")).unwrap();
        fs::write(&default_path, "").unwrap();
        assert_eq!(found(TlsMode::VerifyFull, None), Some(default_path));
        assert_eq!(found(TlsMode::Required, None), None);
        assert_eq!(found(TlsMode::VerifyFull, Some(Path::new("system"))), None);
        assert_eq!(found(TlsMode::VerifyFull, Some(Path::new("a.pem"))), Some(PathBuf::from("a.pem")));
    }

    #[test]
    fn byte_order_mark_is_stripped() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), "\u{feff}-----BEGIN CERTIFICATE-----\n").unwrap();
        assert_eq!(read_pem(file.path()).unwrap(), "-----BEGIN CERTIFICATE-----\n");
    }

    #[test]
    fn large_file_is_not_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(FILE_BYTES_MAX + 1).unwrap();

        assert!(read(file.path()).unwrap_err().to_string().contains("it is larger than"));
    }
}
