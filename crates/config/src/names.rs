//! Makes setting names safe to print in logs and responses. A secret pasted on its own line in a properties file is
//! parsed as a name and must never be printed. JSON keys do not have this problem.

use std::borrow::Cow;
use std::collections::BTreeMap;

/// The 1-based line number of each setting in a file.
pub type LineNumbers = BTreeMap<String, usize>;

/// The maximum length of a name. Kafka Connect and its connectors use far shorter ones.
const MAX_CHARS: usize = 100;

/// A random token, such as a key in base64, has at least this many characters. Each dot-separated part of a name is
/// checked separately.
const MIN_TOKEN_CHARS: usize = 16;

/// A transition is a switch between digits and other characters, or from lowercase to uppercase. A string looks like a
/// random token if its length divided by its number of transitions is at most this value. In ordinary words,
/// transitions are further apart.
const MAX_CHARS_PER_TRANSITION: usize = 5;

/// Returns `name` if it looks like a setting name rather than a secret. Otherwise returns its length and, if known, its
/// line number.
pub fn printable(name: &str, line: Option<usize>) -> Cow<'_, str> {
    let length = name.chars().count();
    match line {
        _ if is_plausible_name(name, length) => name.into(),
        Some(line) => format!("(line {line}, {length} characters)").into(),
        None => format!("({length} characters)").into(),
    }
}

/// Formats a setting that should hold the path of a secret file. Returns only its length if it does not look like a
/// path, because the user may have entered the secret itself.
pub fn printable_path(path: &str) -> Cow<'_, str> {
    match path.contains('/') && !path.split('/').any(looks_like_token) {
        true => path.into(),
        false => format!("({} characters)", path.chars().count()).into(),
    }
}

/// Returns whether `name` is a plausible setting name. This excludes the lines of a pasted PEM key: its marker lines
/// start with a dash, and its base64 lines look like random tokens.
fn is_plausible_name(name: &str, length: usize) -> bool {
    let is_name_char = |c: char| c.is_alphanumeric() || matches!(c, '.' | '_' | '-' | '$');
    length <= MAX_CHARS
        // MirrorMaker names a replication flow `source->target`.
        && name.splitn(2, "->").flat_map(str::chars).all(is_name_char)
        && !name.starts_with('-')
        && !name.split('.').any(looks_like_token)
}

fn looks_like_token(part: &str) -> bool {
    let chars: Vec<char> = part.chars().collect();
    let is_transition = |before: char, after: char| {
        before.is_ascii_digit() != after.is_ascii_digit() || before.is_lowercase() && after.is_uppercase()
    };
    let transitions = chars.windows(2).filter(|pair| is_transition(pair[0], pair[1])).count();
    chars.len() >= MIN_TOKEN_CHARS && transitions * MAX_CHARS_PER_TRANSITION >= chars.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_printed_but_secrets_are_not() {
        for name in [
            "",
            "ofset.flush.interval.ms",
            "CONNECT_CONNECTOR_CLIENT_CONFIG_OVERRIDE_ALLOWLIST",
            "camel.source.endpoint.includeHttp2Headers",
            "connector.class.Outer$Inner",
            "fields.gr\u{f6}\u{df}e.type",
            "s3.sse.kms.key-id",
            "primary->backup.topics",
        ] {
            assert_eq!(printable(name, Some(7)), name);
        }
        for (secret, length) in [
            ("-----BEGIN", 10),
            ("MIIEvQIBADANBgkqhkiG9w0BAQEFAASCBKcwggSjAgEAAoIBAQC7VJTUt9Us8cKj", 64),
            ("dXNlcjpwYXNzd29yZA", 18),
            ("9f86d081884c7d659a2feaa0c55ad015", 32),
            ("550e8400-e29b-41d4-a716-446655440000", 36),
            ("eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJtZSJ9.c2lnbmF0dXJl", 50),
            ("p@ssword", 8),
            ("a/b+c", 5),
            ("pass>word", 9),
            (&*"a.".repeat(51), 102),
        ] {
            assert_eq!(printable(secret, None), format!("({length} characters)"));
            assert_eq!(printable(secret, Some(7)), format!("(line 7, {length} characters)"));
        }
    }

    #[test]
    fn paths_are_printed_but_secrets_are_not() {
        assert_eq!(printable_path("/run/secrets/cluster"), "/run/secrets/cluster");
        for (secret, length) in [("hunter2", 7), ("p9Xk2/Qm71LwZt04BvRc83sNe5Yh", 28)] {
            assert_eq!(printable_path(secret), format!("({length} characters)"));
        }
    }
}
