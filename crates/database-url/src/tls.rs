//! Derives one TLS mode from the many ways in which clients ask for it. The strongest demand wins.

use crate::parameters::{Parameters, canonical, has_reference};
use crate::{Product, UrlProblem};

/// Ordered from the weakest to the strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum TlsMode {
    Disabled,
    /// TLS if the server supports it, without certificate verification.
    #[default]
    Preferred,
    /// TLS without certificate verification.
    Required,
    /// TLS with a certificate signed by a trusted authority.
    VerifyCa,
    /// Like `VerifyCa`, and the certificate must match the host name.
    VerifyFull,
}

/// Parameters of other clients, and what each demands if it is true.
const FLAGS: [(&str, TlsMode); 10] = [
    ("ssl", TlsMode::Required),
    ("useSSL", TlsMode::Required),
    ("requireSSL", TlsMode::Required),
    ("tls", TlsMode::VerifyFull),
    ("sslaccept", TlsMode::VerifyFull),
    ("verifyServerCertificate", TlsMode::VerifyCa),
    ("ssl_verify_cert", TlsMode::VerifyCa),
    ("ssl_verify_identity", TlsMode::VerifyFull),
    ("ssl_check_hostname", TlsMode::VerifyFull),
    ("ssl-verify-server-cert", TlsMode::VerifyFull),
];

/// The flags that Java's drivers ignore if the URL has a mode or `useSSL=false`.
const SUPERSEDED_FLAGS: [&str; 3] = ["useSSL", "requireSSL", "verifyServerCertificate"];

/// Parameters that restrict the accepted certificates, and that no connector supports.
const UNSUPPORTED_CHECKS: [&str; 6] = ["sslcrl", "sslcrldir", "sslcrlpath", "sslcapath", "sslfp", "sslfplist"];

impl TlsMode {
    /// Returns whether two strings mean the same mode.
    pub fn is_same(one: &str, other: &str) -> bool {
        one == other || TlsMode::parse(one).is_some_and(|mode| TlsMode::parse(other) == Some(mode))
    }

    /// Accepts the words of all clients.
    pub fn parse(word: &str) -> Option<TlsMode> {
        match canonical(word).as_str() {
            "disable" | "disabled" | "false" | "no" | "none" | "off" | "0" => Some(TlsMode::Disabled),
            "allow" | "prefer" | "preferred" => Some(TlsMode::Preferred),
            "require" | "required" | "trust" | "noverify" | "skipverify" | "acceptinvalidcerts" => {
                Some(TlsMode::Required)
            }
            "verifyca" => Some(TlsMode::VerifyCa),
            "verifyfull" | "verifyidentity" | "strict" | "true" | "1" => Some(TlsMode::VerifyFull),
            _ => None,
        }
    }

    /// Returns the word of the product's Java driver. MariaDB's has none for `Preferred`.
    pub(crate) fn word(self, product: Product) -> &'static str {
        let words = match product {
            Product::MySql => ["disabled", "preferred", "required", "verify_ca", "verify_identity"],
            Product::MariaDb => ["disable", "preferred", "trust", "verify-ca", "verify-full"],
            _ => ["disable", "prefer", "require", "verify-ca", "verify-full"],
        };

        words[self as usize]
    }
}

/// Removes the parameters that choose a mode, and returns that mode. The file of trusted authorities remains as
/// `sslrootcert` if it is used, and `sslmode` remains if it is a reference.
pub(crate) fn take_mode(
    product: Product,
    parameters: &mut Parameters,
    problems: &mut Vec<UrlProblem>,
) -> Option<TlsMode> {
    rename_authorities(product, parameters);

    if parameters.get("sslmode").is_some_and(|value| has_reference(&value)) {
        return None;
    }

    let named = take_named_mode(parameters, problems);
    let mode = named.max(take_flags(product, parameters, named.is_some()));

    let Some(authorities) = parameters.get("sslrootcert").filter(|file| !file.is_empty()) else {
        parameters.take("sslrootcert");
        return mode;
    };

    let is_postgres = product == Product::Postgres;
    if is_postgres && authorities == "system" {
        // Anyone can get a certificate from a public authority, so only its host name proves something.
        return Some(TlsMode::VerifyFull);
    }

    // For `psql`, the file turns `require` into `verify-ca`. For `mysql`, it changes the default.
    let is_implied = if is_postgres { mode == Some(TlsMode::Required) } else { named.is_none() };
    if is_implied || mode >= Some(TlsMode::VerifyCa) {
        return mode.max(Some(TlsMode::VerifyCa));
    }

    let message = "the URL names a certificate authority, but its TLS mode accepts any server";
    problems.push(UrlProblem::warning(message, "Set sslmode=verify-full."));
    parameters.take("sslrootcert");
    mode
}

/// Removes other clients' TLS flags, such as `tls=true`, and returns the mode that they demand. Pass only the
/// parameters that the JDBC driver has not read.
pub fn take_demand(product: Product, parameters: &mut Parameters) -> Option<TlsMode> {
    take_flags(product, parameters, false)
}

fn rename_authorities(product: Product, parameters: &mut Parameters) {
    parameters.rename("ssl-ca", "sslrootcert");

    // This is Prisma's name for it. A client certificate is `ssl-cert`.
    let has_prisma_name = parameters.iter().any(|(name, _)| name == "sslcert") && parameters.get("sslkey").is_none();
    if product != Product::Postgres && has_prisma_name {
        parameters.rename("sslcert", "sslrootcert");
    }
}

fn take_named_mode(parameters: &mut Parameters, problems: &mut Vec<UrlProblem>) -> Option<TlsMode> {
    let mut strongest = None;

    for (name, value) in parameters.iter().filter(|(name, _)| canonical(name) == "sslmode") {
        let mode = TlsMode::parse(&value);
        strongest = strongest.max(mode);

        if mode.is_none() {
            let remedy = "Use disable, prefer, require, verify-ca or verify-full.";
            problems.push(UrlProblem::fatal(format!("the parameter {name} has an unknown value"), remedy));
        }
    }

    parameters.take("sslmode");
    strongest
}

fn take_flags(product: Product, parameters: &mut Parameters, has_mode: bool) -> Option<TlsMode> {
    let trusts_server = parameters.get("trustServerCertificate").is_some_and(|value| is_true(&value));
    let is_superseded = has_mode || parameters.get("useSSL").is_some_and(|value| value.eq_ignore_ascii_case("false"));
    let mut strongest = None;

    for (name, if_true) in FLAGS {
        let Some(value) = parameters.get(name).filter(|value| !has_reference(value)) else { continue };

        // Java's drivers verify the server for these, unlike the databases' own clients.
        let if_true = match (product, name) {
            (Product::Postgres, "ssl") if !has_mode => TlsMode::VerifyFull,
            (Product::MariaDb, "useSSL") if !trusts_server => TlsMode::VerifyFull,
            _ => if_true,
        };

        let demand = flag_demand(&value, if_true);
        let is_for_java = product != Product::Postgres && SUPERSEDED_FLAGS.contains(&name);
        if demand >= TlsMode::Required && !(is_for_java && is_superseded) {
            strongest = strongest.max(Some(demand));
        }

        // The connectors read these themselves, including `useSSL=false`.
        if !is_for_java {
            parameters.take(name);
        }
    }
    strongest
}

fn flag_demand(value: &str, if_true: TlsMode) -> TlsMode {
    if is_true(value) {
        return if_true;
    }

    // Node.js clients take JSON or the name of a profile, and verify the server unless they are told not to.
    let accepts_any = value.replace(' ', "").contains("\"rejectUnauthorized\":false");
    TlsMode::parse(value).unwrap_or(if accepts_any { TlsMode::Required } else { TlsMode::VerifyFull })
}

/// Returns whether a parameter that no connector reads appears to ask for more than `mode` provides.
pub(crate) fn is_unmet_demand(name: &str, value: &str, mode: Option<TlsMode>) -> bool {
    let name = canonical(name);
    if UNSUPPORTED_CHECKS.contains(&name.as_str()) {
        return !value.is_empty();
    }

    let mentions = |words: &[&str]| words.iter().any(|word| name.contains(word));
    if !mentions(&["ssl", "tls", "encrypt"]) || mentions(&["disable", "skip", "insecure", "sni", "compression"]) {
        return false;
    }

    let demand = if is_true(value) && !value.is_empty() { Some(TlsMode::Required) } else { TlsMode::parse(value) };
    demand > mode.max(Some(TlsMode::Preferred))
}

/// As in Java's drivers, a name without a value is true.
fn is_true(value: &str) -> bool {
    matches!(canonical(value).as_str(), "" | "true" | "yes" | "on" | "1")
}
