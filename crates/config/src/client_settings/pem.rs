//! Normalizes pasted PEM data that is indented, or has spaces or a literal `\n` instead of line breaks. Java accepts
//! most of these forms, but OpenSSL requires proper lines.

use crate::text;

/// The number of base64 characters per line.
const LINE_LENGTH: usize = 64;

const NOT_PEM_ERROR: &str = "expected PEM: base64 data between -----BEGIN ...----- and -----END ...-----";

/// The prefix of PEM data that has itself been base64-encoded, as in a Kubernetes secret.
const BASE64_PEM_PREFIX: &str = "LS0tLS1CRUdJTi";

/// Returns an error message if the value of a path setting is PEM data. The message tells the user to put the data in
/// one of `settings` instead. OpenSSL would otherwise include the data, and thus the key, in its errors.
pub fn inline_pem_error(value: &str, settings: &[&str]) -> Option<String> {
    let remedy = || format!("expected the path of a file; put PEM data in {} instead", settings.join(" and "));
    value.contains("-----BEGIN ").then(remedy)
}

/// Returns the PEM blocks in `text` with correct line breaks. Errors never quote the input, which may contain a key.
pub fn normalize(text: &str) -> Result<String, &'static str> {
    // Valid PEM contains no backslashes, so drop any that remain.
    let text = text.replace("\\r", "").replace("\\n", "\n").replace('\\', "");
    if text.trim_start().starts_with(BASE64_PEM_PREFIX) {
        return Err("the PEM data has an extra layer of base64 encoding; decode it first");
    }
    let mut normalized = String::new();
    let mut rest = text.as_str();
    while let Some(begin) = rest.find("-----BEGIN ") {
        let (label, after) = rest[begin + "-----BEGIN ".len()..].split_once("-----").ok_or(NOT_PEM_ERROR)?;
        let end = format!("-----END {label}-----");
        let (body, after) = after.split_once(&end).ok_or(NOT_PEM_ERROR)?;
        normalized.push_str(&format!("-----BEGIN {label}-----\n"));
        if body.contains(':') {
            // The legacy encrypted format has headers, so its line breaks are significant.
            for line in body.trim().lines() {
                normalized.push_str(line.trim());
                normalized.push('\n');
            }
        } else {
            let base64: Vec<char> = body.chars().filter(|c| !c.is_whitespace()).collect();
            let is_base64 = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '+' | '/' | '=');
            if base64.is_empty() || !base64.iter().all(is_base64) {
                return Err(NOT_PEM_ERROR);
            }
            for line in base64.chunks(LINE_LENGTH) {
                normalized.extend(line);
                normalized.push('\n');
            }
        }
        normalized.push_str(&end);
        normalized.push('\n');
        rest = after;
    }
    if normalized.is_empty() { Err(NOT_PEM_ERROR) } else { Ok(normalized) }
}

/// Returns the normalized PEM blocks in the contents of a file.
pub fn normalize_bytes(content: &[u8]) -> Result<String, String> {
    // Comments around the blocks may use any encoding.
    normalize(&text::decode_lossy(content)).map_err(str::to_owned)
}

/// Returns the normalized PEM blocks of a file that OpenSSL cannot parse as is, or `None` if the file needs no changes.
/// Also returns `None` if the file is unreadable or not a regular file, and leaves the error reporting to OpenSSL.
///
/// For each of `required_labels`, the file must have a block whose label ends with it. For example, `PRIVATE KEY` also
/// matches `RSA PRIVATE KEY`.
pub fn normalize_file(path: &str, required_labels: &[&str]) -> Result<Option<String>, String> {
    let Ok(content) = connect_files::read(path, connect_files::FILE_BYTES_MAX) else { return Ok(None) };
    // Comments around the blocks may use any encoding.
    let text = text::decode_lossy(&content);
    // The length changes if decoding removed a byte order mark or converted the encoding.
    let is_well_formed = text.len() == content.len() && is_well_formed(&text);
    let normalized = (!is_well_formed).then(|| normalize(&text)).transpose()?;
    match required_labels.iter().find(|label| !text.contains(&format!("{label}-----"))) {
        Some(label) => Err(format!("the file has no {label} block; it must contain {}", required_labels.join(" and "))),
        None => Ok(normalized),
    }
}

/// Returns whether every `BEGIN` and `END` marker is on its own line and no block has an empty line, except after
/// headers.
fn is_well_formed(text: &str) -> bool {
    let (mut in_block, mut has_headers) = (false, false);
    let mut blocks = 0;
    let is_valid_line = |line: &str| {
        let line = line.trim_end();
        let is_begin_marker = line.contains("-----BEGIN ");
        if !is_begin_marker && !line.contains("-----END ") {
            has_headers |= line.contains(':');
            return !in_block || has_headers || !line.is_empty();
        }
        (in_block, has_headers) = (is_begin_marker, false);
        blocks += usize::from(is_begin_marker);
        line.starts_with("-----") && line.matches("-----").count() == 2
    };
    text.lines().all(is_valid_line) && blocks > 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_breaks_are_restored() {
        let long = "A".repeat(65);
        let text = format!(
            " -----BEGIN CERTIFICATE----- {long} QQ== -----END CERTIFICATE----- \
             -----BEGIN X-----\nQUE=\n-----END X-----"
        );
        let expected = format!(
            "-----BEGIN CERTIFICATE-----\n{}\nAQQ==\n-----END CERTIFICATE-----\n\
             -----BEGIN X-----\nQUE=\n-----END X-----\n",
            "A".repeat(64)
        );
        assert_eq!(normalize(&text), Ok(expected.clone()));
        assert_eq!(normalize(&expected).as_ref(), Ok(&expected));
        for pasted in
            [expected.replace('\n', "\\n"), expected.replace('\n', "\\r\\n"), expected.replace('\n', "\\\\n\\\n")]
        {
            assert_eq!(normalize(&pasted).as_ref(), Ok(&expected), "{pasted}");
        }
        let legacy = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\nQUE=\n-----END RSA PRIVATE KEY-----\n";
        assert_eq!(normalize(legacy).as_deref(), Ok(legacy));
        assert_eq!(normalize(&legacy.replace('\n', "\r\n  ")).as_deref(), Ok(legacy));
    }

    #[test]
    fn files_are_normalized_only_if_openssl_cannot_read_them() {
        const GOOD: &str = "a comment\n-----BEGIN X-----\nQUE=\n-----END X-----\n";
        const BLOCK: &str = "-----BEGIN X-----\nQUE=\n-----END X-----\n";
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("ca.pem");
        let path = path.to_str().unwrap();
        assert_eq!(normalize_file(path, &["X"]), Ok(None));
        assert_eq!(normalize_file("/", &["X"]), Ok(None));
        let normalized = Ok(Some(BLOCK.to_owned()));
        for (content, expected) in [
            (GOOD.to_owned(), Ok(None)),
            (GOOD.replace('\n', "\r\n"), Ok(None)),
            (GOOD.replace("QUE=", "Proc-Type: 4,ENCRYPTED\n\nQUE="), Ok(None)),
            (GOOD.replace('\n', "\n    "), normalized.clone()),
            (GOOD.replace('\n', "\n\n"), normalized.clone()),
            (GOOD.replace('\n', " "), normalized.clone()),
            (GOOD.replace('\n', "\\n"), normalized.clone()),
            (format!("\u{feff}{GOOD}"), normalized),
            ("no certificate".to_owned(), Err(NOT_PEM_ERROR.to_owned())),
        ] {
            std::fs::write(path, &content).unwrap();
            assert_eq!(normalize_file(path, &["X"]), expected, "{content}");
        }
        // The file has no private key, like a Kubernetes certificate file whose key is stored separately.
        std::fs::write(path, GOOD).unwrap();
        let missing = normalize_file(path, &["PRIVATE KEY", "X"]).unwrap_err();
        assert_eq!(missing, "the file has no PRIVATE KEY block; it must contain PRIVATE KEY and X");
        std::fs::write(path, b"\x30\x82\x03\x05").unwrap();
        assert_eq!(normalize_file(path, &["X"]), Err(NOT_PEM_ERROR.to_owned()));
    }

    #[test]
    fn invalid_pem_is_rejected_without_quoting_it() {
        for text in [
            "",
            "secret",
            "-----BEGIN X----- secret!",
            "-----BEGIN X----- -----END X-----",
            "-----BEGIN X-----QUE=-----END Y-----",
            "LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tsecret",
        ] {
            assert!(!normalize(text).unwrap_err().contains("secret"), "{text}");
        }
    }
}
