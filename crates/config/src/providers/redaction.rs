//! Keeps a process-wide registry of the secrets that config providers have resolved, so that they can be redacted from
//! output. A secret is replaced with its reference, the placeholder such as `${env:PASSWORD}` that it came from. The
//! registry holds each secret in every form that a plugin may print. All workers in a process share the registry
//! because they share one log.

use std::borrow::Cow;
use std::sync::LazyLock;

use connect_api::config_def::HIDDEN;
use parking_lot::RwLock;

use super::reference::Reference;
use super::secrets::{Secrets, should_redact};

/// The number of strings per generation. The registry keeps a current and a previous generation, to bound its memory
/// use. When the current generation is full, the previous one is dropped, so at least this many recent strings are
/// kept.
const GENERATION_CAPACITY: usize = 50_000;

/// The maximum number of lines registered per value. A certificate bundle has a few thousand lines. Without a limit, a
/// large file would evict all other secrets.
const LINES_MAX: usize = 5_000;

static REGISTRY: LazyLock<RwLock<SecretRegistry>> = LazyLock::new(RwLock::default);

#[derive(Default)]
struct SecretRegistry {
    current: Secrets,
    previous: Secrets,
}

impl SecretRegistry {
    fn insert(&mut self, text: &str, reference: &str) {
        if self.current.count() >= GENERATION_CAPACITY {
            self.previous = std::mem::take(&mut self.current);
        }
        self.current.insert(text, reference);
    }
}

/// Registers the value of a reference, so that [`hide`] redacts it from now on. Returns whether the value is new.
pub fn register_secret(value: &str, setting: &str, reference: Reference<'_>) -> bool {
    let lines = value.lines().map(str::trim).take(LINES_MAX);
    let secret_lines = lines.filter(|line| should_redact(line, setting, reference));
    let secrets = secret_lines.flat_map(|line| std::iter::once(line).chain(passwords(line)));
    // Compute the escaped forms before taking the lock, because logging waits for it.
    let forms: Vec<_> = secrets.map(|text| (text, with_escapes(text))).collect();
    let mut registry = REGISTRY.write();
    let count_before = registry.current.count();
    for (text, escaped) in forms {
        registry.insert(text, reference.text);
        registry.insert(&escaped, reference.text);
    }
    registry.current.count() != count_before
}

/// Registers secrets that a configuration contains literally, so that [`hide`] replaces them with `[hidden]`.
pub fn register_literal_secrets<'a>(secrets: impl Iterator<Item = &'a str>) {
    // A value that contains a resolved secret is better shown with that secret's reference.
    for secret in secrets.filter(|secret| !matches!(hide(secret), Cow::Owned(hidden) if hidden.contains("${"))) {
        REGISTRY.write().insert(secret, HIDDEN);
    }
}

/// Replaces every secret resolved in this process with its reference, and every literal one with `[hidden]`.
pub fn hide(text: &str) -> Cow<'_, str> {
    let registry = REGISTRY.read();
    match registry.current.hide(text) {
        Cow::Borrowed(text) => registry.previous.hide(text),
        Cow::Owned(text) => Cow::Owned(registry.previous.hide(&text).into_owned()),
    }
}

/// Escapes `text` as it would appear in a log field.
fn with_escapes(text: &str) -> String {
    let quoted = format!("{text:?}");
    quoted[1..quoted.len() - 1].to_owned()
}

/// Extracts the passwords from a URL or `sasl.jaas.config`, because drivers and clients may print a password without
/// the surrounding text.
fn passwords(line: &str) -> impl Iterator<Item = &str> {
    /// Matches both `password=` and `Password=`.
    const PASSWORD_LABEL_TAIL: &str = "assword=";
    let labelled = line.match_indices(PASSWORD_LABEL_TAIL).filter_map(move |(start, _)| {
        let after = &line[start + PASSWORD_LABEL_TAIL.len()..];
        match after.strip_prefix('"') {
            Some(quoted) => quoted.split('"').next(),
            None => after.split(|c: char| c.is_whitespace() || "&;,".contains(c)).next(),
        }
    });
    let from_userinfo = line.split_once("://").and_then(|(_, after)| {
        let (userinfo, _) = after.split(['/', '?']).next()?.rsplit_once('@')?;
        Some(userinfo.split_once(':')?.1)
    });
    labelled.chain(from_userinfo)
}

#[cfg(test)]
mod tests {
    use super::super::reference::references;
    use super::*;

    /// Registers the value of a reference, for a setting whose name does not suggest a secret.
    fn register_for_test(reference: &str, value: &str) {
        let reference = references(reference).next().unwrap();
        register_secret(value, "setting", reference);
        assert!(!register_secret(value, "setting", reference), "the value is new only the first time");
    }

    #[test]
    fn resolved_values_are_redacted_in_every_form() {
        register_for_test("${file:/f:remembered}", "first \"line\" of it\n  and the second one\nremembered\n");
        for text in ["first \"line\" of it", "\"first \\\"line\\\" of it\"", "(and the second one)"] {
            let hidden = hide(text);
            assert!(hidden.contains("${file:/f:remembered}") && !hidden.contains("of it"), "{hidden}");
        }
        assert_eq!(hide("a word is remembered"), "a word is remembered");
    }

    #[test]
    fn embedded_password_is_redacted_on_its_own() {
        for (value, password) in [
            ("jdbc:postgresql://h/d?user=me&password=url-hunter2&ssl=on", "url-hunter2"),
            ("jdbc:sqlserver://h;encrypt=true;Password=server-hunter2;", "server-hunter2"),
            ("x.PlainLoginModule required username=\"me\" password=\"jaas; hunter2\";", "jaas; hunter2"),
            ("mongodb://me:mongo@hunter2@h1,h2/d?w=1", "mongo@hunter2"),
        ] {
            register_for_test("${env:LOGIN}", value);
            assert_eq!(hide(&format!("no login with {password}")), "no login with ${env:LOGIN}", "{value}");
            assert_eq!(hide(value), "${env:LOGIN}");
        }
        assert_eq!(passwords("http://h:1/a@b:c").count(), 0);
    }

    #[test]
    fn large_file_does_not_evict_other_secrets() {
        register_for_test("${env:SMALL}", "hunter2-before-a-large-file");
        let large: String = (0..2 * GENERATION_CAPACITY).map(|line| format!("{line}-of-a-large-file\n")).collect();
        (0..2).for_each(|_| register_for_test("${dir:/d:large}", &large));
        assert_eq!(hide("hunter2-before-a-large-file"), "${env:SMALL}");
    }
}
