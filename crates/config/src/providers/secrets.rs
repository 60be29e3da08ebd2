//! Redacts the values that config providers have resolved, by replacing each with its reference, such as
//! `${env:PASSWORD}`. This is needed because plugins quote their settings in errors, and Java plugins log all of them.
//!
//! Redacting every value, such as a topic name, would make too many messages unreadable. There are three exceptions:
//!
//! * Addresses are never redacted, because they are needed for troubleshooting.
//! * A public constant, such as a SASL mechanism, is not redacted.
//! * A plain word or number is redacted only if a name suggests a secret: the setting name, the reference's key or a
//!   label such as `password=` before the reference. Even then, it is not redacted inside a longer word.
//!
//! Every log line and dead letter queue record passes through this module. Each string is scanned once regardless of
//! the number of secrets, and most bytes cost only a [`PrefixFilter`] lookup.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::HashMap;

use super::reference::Reference;
use crate::client_settings::is_secret;

/// The minimum length of a redacted string. Shorter strings occur inside too many others.
const MIN_BYTES: usize = 4;

/// The maximum length at which a string of only letters or only digits counts as a plain word or number.
const WORD_MAX_BYTES: usize = 12;

/// The last name segments of settings that hold addresses.
const ADDRESS_SUFFIXES: [&str; 9] =
    ["servers", "listeners", "listener", "hostname", "host", "host.name", "port", "cluster.seeds", "worker.name"];

/// The last name segment of "selector" settings, which select one of a few public constants or classes, such as
/// `USER_INFO`.
const SELECTOR_SUFFIXES: [&str; 10] =
    ["source", "mechanism", "protocol", "algorithm", "type", "class", "converter", "strategy", "mode", "level"];

/// Substrings that mark a name as secret, in addition to the ones used for Kafka client settings.
const SECRET_NAME_PARTS: [&str; 5] = ["pass", "pwd", "token", "credential", "user.info"];

/// The first bytes of a secret.
pub type SecretPrefix = [u8; MIN_BYTES];

/// A set of secrets. `R` says what replaces a secret, and is its reference by default.
#[derive(Clone, Default)]
pub struct Secrets<R = String> {
    /// Secrets grouped by their first bytes, longest first.
    by_prefix: HashMap<SecretPrefix, Vec<Secret<R>>>,
    filter: PrefixFilter,
    /// The number of removed prefixes that `filter` still contains.
    stale_prefixes: usize,
}

#[derive(Clone)]
struct Secret<R> {
    text: String,
    replacement: R,
}

impl<R> Secret<R> {
    /// Returns whether the occurrence at the byte `offset` must be redacted. A secret that is a plain word is not
    /// redacted inside a longer word.
    fn applies_at(&self, text: &str, offset: usize) -> bool {
        let is_word_char = |c: char| c.is_alphanumeric();
        !is_plain_word_or_number(&self.text)
            || !text[..offset].ends_with(is_word_char) && !text[offset + self.text.len()..].starts_with(is_word_char)
    }
}

impl Secrets {
    /// Registers `text` to be replaced with `reference`, unless it is too short or already has a reference.
    pub fn insert(&mut self, text: &str, reference: &str) {
        if let Some((_, replacement)) = self.entry(text)
            && replacement.is_empty()
        {
            replacement.push_str(reference);
        }
    }

    /// Replaces each secret in `text` with its reference.
    pub fn hide<'a>(&self, text: &'a str) -> Cow<'a, str> {
        self.replace(text, |reference| Some(reference.as_str()))
    }
}

impl<R: Default> Secrets<R> {
    /// Adds a secret if it is new, and returns its prefix and its replacement. Returns `None` if it is too short.
    pub fn entry(&mut self, text: &str) -> Option<(SecretPrefix, &mut R)> {
        let prefix = *text.as_bytes().first_chunk()?;
        self.filter.insert(prefix);

        let candidates = self.by_prefix.entry(prefix).or_default();
        let key = (Reverse(text.len()), text);
        let found = candidates.binary_search_by(|secret| (Reverse(secret.text.len()), secret.text.as_str()).cmp(&key));
        let index = found.unwrap_or_else(|index| {
            candidates.insert(index, Secret { text: text.to_owned(), replacement: R::default() });
            index
        });

        Some((prefix, &mut candidates[index].replacement))
    }

    /// Removes the secrets with this prefix for which `keep` returns false.
    pub fn retain(&mut self, prefix: SecretPrefix, mut keep: impl FnMut(&mut R) -> bool) {
        let Some(candidates) = self.by_prefix.get_mut(&prefix) else { return };
        candidates.retain_mut(|secret| keep(&mut secret.replacement));

        if candidates.is_empty() {
            self.by_prefix.remove(&prefix);
            self.stale_prefixes += 1;
        }

        if self.stale_prefixes > self.by_prefix.len() {
            self.stale_prefixes = 0;
            self.filter = PrefixFilter::default();
            self.by_prefix.keys().for_each(|prefix| self.filter.insert(*prefix));
        }
    }

    /// Replaces each secret in `text` for which `select` returns a replacement. The longest one at a position wins.
    pub fn replace<'a>(&self, text: &'a str, select: impl Fn(&R) -> Option<&str>) -> Cow<'a, str> {
        if self.by_prefix.is_empty() {
            return Cow::Borrowed(text);
        }

        let (mut redacted, mut copied_until, mut offset) = (String::new(), 0, 0);
        while let Some(prefix) = text.as_bytes()[offset..].first_chunk() {
            let rest = &text.as_bytes()[offset..];
            let found = self.candidates(prefix).iter().find_map(|secret| {
                let occurs = rest.starts_with(secret.text.as_bytes()) && secret.applies_at(text, offset);
                let replacement = if occurs { select(&secret.replacement) } else { None };
                replacement.map(|replacement| (secret.text.len(), replacement))
            });
            let Some((length, replacement)) = found else {
                offset += 1;
                continue;
            };

            redacted.push_str(&text[copied_until..offset]);
            redacted.push_str(replacement);
            offset += length;
            copied_until = offset;
        }

        if copied_until == 0 {
            return Cow::Borrowed(text);
        }
        redacted.push_str(&text[copied_until..]);
        Cow::Owned(redacted)
    }

    /// Returns the secrets that start with `prefix`, longest first.
    fn candidates(&self, prefix: &SecretPrefix) -> &[Secret<R>] {
        if !self.filter.may_contain(*prefix) {
            return &[];
        }
        self.by_prefix.get(prefix).map_or(&[], Vec::as_slice)
    }
}

/// A bit set that rules out most prefixes with a single bit test. A map lookup costs ten times as much.
#[derive(Clone, Default)]
struct PrefixFilter(Vec<u64>);

impl PrefixFilter {
    /// The number of hash bits used as the index. The set takes 4 KiB, and a thousand secrets set about one bit in
    /// thirty.
    const HASH_BITS: u32 = 15;

    /// Returns the index of the `u64` that holds a prefix's bit, and the mask for that bit.
    fn bit_position(prefix: SecretPrefix) -> (usize, u64) {
        // Every input byte affects the upper bits of the product.
        let hash = u32::from_le_bytes(prefix).wrapping_mul(0x9e37_79b1) >> (u32::BITS - Self::HASH_BITS);
        ((hash / u64::BITS) as usize, 1 << (hash % u64::BITS))
    }

    fn insert(&mut self, prefix: SecretPrefix) {
        let (word, bit) = Self::bit_position(prefix);
        // Allocate lazily, because most connectors have no secrets.
        self.0.resize((1 << Self::HASH_BITS) / u64::BITS as usize, 0);
        self.0[word] |= bit;
    }

    fn may_contain(&self, prefix: SecretPrefix) -> bool {
        let (word, bit) = Self::bit_position(prefix);
        self.0.get(word).is_some_and(|bits| bits & bit != 0)
    }
}

pub(super) fn is_secret_name(name: &str) -> bool {
    let name = name.to_lowercase();
    is_secret(&name) || SECRET_NAME_PARTS.iter().any(|part| name.contains(part))
}

/// Returns whether a resolved value, or one line of it, must be redacted.
pub fn should_redact(text: &str, setting: &str, reference: Reference<'_>) -> bool {
    let is_address = ADDRESS_SUFFIXES
        .iter()
        .filter_map(|suffix| setting.strip_suffix(suffix))
        .any(|start| start.is_empty() || start.ends_with('.'));
    let is_selector = |name: &str| {
        let last = name.rsplit(['.', '_', '-']).next().unwrap_or_default();
        SELECTOR_SUFFIXES.iter().any(|selector| last.eq_ignore_ascii_case(selector))
    };
    // A selector's value is public. Check the reference's key too, so that a password is still redacted if a selector
    // references it by mistake.
    let is_constant = is_selector(setting)
        && (is_selector(reference.key) || !is_secret_name(reference.key))
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "_-.$+".contains(c));
    !is_address
        && !is_constant
        && (!is_plain_word_or_number(text)
            || [setting, reference.key, reference.label()].into_iter().any(is_secret_name))
}

fn is_plain_word_or_number(text: &str) -> bool {
    let is_uniform = text.chars().all(char::is_alphabetic) || text.bytes().all(|byte| byte.is_ascii_digit());
    text.len() <= WORD_MAX_BYTES && is_uniform
}

#[cfg(test)]
mod tests {
    use super::super::reference::references;
    use super::*;

    #[test]
    fn secrets_are_replaced_with_references() {
        let mut secrets = Secrets::default();
        assert_eq!(secrets.hide("hunter2"), "hunter2");
        for (text, reference) in [("hunter2", "${a}"), ("hunter2-long", "${b}"), ("kafka", "${c}"), ("p\u{fc}", "${d}")]
        {
            secrets.insert(text, reference);
        }
        for (text, hidden) in [
            ("password=hunter2;", "password=${a};"),
            ("hunter2-long hunter2-longer", "${b} ${b}er"),
            ("xhunter2hunter2", "x${a}${a}"),
            ("\u{fc}hunter2\u{fc}", "\u{fc}${a}\u{fc}"),
            ("kafka, but not kafkaesque", "${c}, but not kafkaesque"),
            ("p\u{fc} is too short", "p\u{fc} is too short"),
            ("hunter", "hunter"),
            ("", ""),
        ] {
            assert_eq!(secrets.hide(text), hidden);
        }
    }

    #[test]
    fn each_of_many_secrets_is_found() {
        let mut secrets = Secrets::default();
        let text = |number: u32| format!("{number:04}-secret");
        (0..5000).for_each(|number| secrets.insert(&text(number), &format!("${{{number}}}")));
        (0..5000).for_each(|number| assert_eq!(secrets.hide(&text(number)), format!("${{{number}}}")));
    }

    #[test]
    fn words_and_numbers_are_redacted_only_with_secret_names() {
        for (value, setting, reference_text, expected) in [
            ("orders", "topics", "${env:TOPIC}", false),
            ("5432", "timeout", "${env:A}", false),
            ("true", "flag", "${env:A}", false),
            ("db1.example.com", "database.hostname", "${env:DB_HOST}", false),
            ("connect-0.connect.svc", "rest.advertised.host.name", "${strimzienv:ADVERTISED_HOSTNAME}", false),
            ("10.0.0.1", "cluster.advertised.listener", "${env:POD_IP}:8083", false),
            ("connect-0", "worker.name", "${env:HOSTNAME}", false),
            ("hunter2", "user.name", "${env:A}", true),
            ("hunter2", "passport", "${env:A}", true),
            ("orders", "connection.url", "db://h/${env:A}?password=x", false),
            ("orders", "connection.url", "db://h/d?user=me&password=${env:A}", true),
            ("orders", "connection.password", "${env:A}", true),
            ("4711", "pin", "${env:DB_PASSWORD}", true),
            ("orders", "login", "${env:PGPASS}", true),
            ("hunter2", "topics", "${env:TOPIC}", true),
            ("USER_INFO", "value.converter.basic.auth.credentials.source", "${env:SOURCE}", false),
            ("USER_INFO", "value.converter.basic.auth.credentials.source", "${env:CREDENTIALS_SOURCE}", false),
            ("SCRAM-SHA-256", "producer.override.sasl.mechanism", "${env:A}", false),
            ("me:hunter2", "value.converter.basic.auth.credentials.source", "${env:A}", true),
            ("hunter2", "value.converter.basic.auth.credentials.source", "${env:PASSWORD}", true),
            ("letters beyond a word", "topics", "${env:TOPIC}", true),
        ] {
            let reference = references(reference_text).next().unwrap();
            assert_eq!(should_redact(value, setting, reference), expected, "{value} {setting} {reference_text}");
        }
    }
}
