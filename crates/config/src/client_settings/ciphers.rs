//! Translates the standard cipher suite names used by Java to OpenSSL names.

use crate::list::elements;

/// The TLS 1.3 suites. OpenSSL always offers them, regardless of its cipher list.
const TLS13_SUITES: [&str; 3] = ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"];

/// TLS 1.2 suites that are as strong as the TLS 1.3 suites. They are used if the user lists only TLS 1.3 suites,
/// because OpenSSL would also offer weaker TLS 1.2 suites if it were given no list.
const STRONG_TLS12_SUITES: &str = "ECDHE+AESGCM:ECDHE+CHACHA20";

/// A pseudo-suite that signals secure renegotiation. OpenSSL always sends it.
const RENEGOTIATION_SCSV: &str = "TLS_EMPTY_RENEGOTIATION_INFO_SCSV";

/// Key exchange algorithms and their OpenSSL name prefixes.
const KEY_EXCHANGES: [(&str, &str); 4] =
    [("ECDHE_ECDSA", "ECDHE-ECDSA-"), ("ECDHE_RSA", "ECDHE-RSA-"), ("DHE_RSA", "DHE-RSA-"), ("RSA", "")];

/// Translates a Java cipher list. Returns the OpenSSL list (`None` if no suite is supported) and the unsupported names.
pub fn translate(list: &str) -> (Option<String>, Vec<&str>) {
    let (tls13_names, other_names): (Vec<&str>, Vec<&str>) =
        elements(list).filter(|name| *name != RENEGOTIATION_SCSV).partition(|name| TLS13_SUITES.contains(name));
    let (mut supported, mut unsupported) = (Vec::new(), Vec::new());
    for name in other_names {
        match openssl_name(name) {
            Some(suite) => supported.push(suite),
            None => unsupported.push(name),
        }
    }
    let fallback = (!tls13_names.is_empty()).then(|| STRONG_TLS12_SUITES.to_owned());
    (if supported.is_empty() { fallback } else { Some(supported.join(":")) }, unsupported)
}

/// Returns the OpenSSL name of a TLS 1.2 suite, such as `ECDHE-RSA-AES128-SHA256` for
/// `TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256`.
fn openssl_name(name: &str) -> Option<String> {
    let (exchange, cipher) = name.strip_prefix("TLS_")?.split_once("_WITH_")?;
    let (_, exchange) = KEY_EXCHANGES.iter().find(|(java, _)| *java == exchange)?;
    if cipher == "CHACHA20_POLY1305_SHA256" {
        return Some(format!("{exchange}CHACHA20-POLY1305"));
    }
    let (bits, mode) = cipher.strip_prefix("AES_")?.split_once('_')?;
    // OpenSSL names include `GCM`, but omit `CBC`.
    let suffix = mode.strip_prefix("CBC_").or(Some(mode).filter(|mode| mode.starts_with("GCM_")))?;
    Some(format!("{exchange}AES{bits}-{}", suffix.replace('_', "-")))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected names come from `openssl ciphers -stdname`.
    #[test]
    fn suites_map_to_openssl_names() {
        for (java, openssl) in [
            ("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", "ECDHE-ECDSA-AES256-GCM-SHA384"),
            ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256", "ECDHE-RSA-CHACHA20-POLY1305"),
            ("TLS_DHE_RSA_WITH_AES_128_CBC_SHA256", "DHE-RSA-AES128-SHA256"),
            ("TLS_RSA_WITH_AES_256_CBC_SHA", "AES256-SHA"),
            ("TLS_RSA_WITH_AES_128_GCM_SHA256", "AES128-GCM-SHA256"),
        ] {
            assert_eq!(openssl_name(java).as_deref(), Some(openssl), "{java}");
        }
        for missing in ["TLS_DHE_DSS_WITH_AES_128_CBC_SHA", "TLS_RSA_WITH_3DES_EDE_CBC_SHA", "AES256-SHA", "TLS_x"] {
            assert_eq!(openssl_name(missing), None, "{missing}");
        }
    }

    #[test]
    fn translated_list_adds_no_weaker_suites() {
        let mixed = "TLS_AES_256_GCM_SHA384, TLS_RSA_WITH_AES_256_CBC_SHA,TLS_RSA_WITH_AES_128_CBC_SHA,x,";
        assert_eq!(translate(mixed), (Some("AES256-SHA:AES128-SHA".to_owned()), vec!["x"]));
        let tls13_only = format!("TLS_AES_256_GCM_SHA384,{RENEGOTIATION_SCSV}");
        assert_eq!(translate(&tls13_only), (Some(STRONG_TLS12_SUITES.to_owned()), vec![]));
        assert_eq!(translate("x,y"), (None, vec!["x", "y"]));
    }
}
