//! Finds and masks the literal secrets in connector configurations, and in text that may quote them.
//!
//! A whole value is secret if its plugin declares it as a password, or if its name suggests one (`names`). Any other
//! value can embed secrets, as a URL does (`embedded`). Config provider references such as `${env:PASSWORD}` are not
//! secrets, and stay visible.

mod embedded;
mod iceberg;
mod names;
#[cfg(test)]
mod tests;
mod webhooks;

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use names::{ValueKind, value_kind};

/// The placeholder for a secret, as in Kafka.
pub const HIDDEN: &str = "[hidden]";

/// The minimum length of a secret that is searched for in other text. Shorter ones occur inside too many words.
const TEXT_BYTES_MIN: usize = 4;

/// The minimum length of a secret that is masked in text about other connectors too.
const DISTINCTIVE_BYTES_MIN: usize = 6;

/// The maximum length at which only letters or only digits count as a plain word.
const WORD_BYTES_MAX: usize = 12;

/// Passwords that are not searched for, because ordinary messages and stack traces are full of them.
const COMMON_TEXTS: &str = "admin apache confluent connect connect-node connect_node connector database debezium \
     default kafka kafka-connect kafka_connect localhost mariadb mysql oracle password postgres postgresql root secret \
     test user";

/// The maximum number of strings that are searched for on behalf of one configuration. A private key has about 50 lines.
const TEXTS_MAX: usize = 1000;

/// Decides which parts of one connector's configuration are secret. The default knows no plugin definitions, and goes
/// only by names and values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SecretRules {
    password_settings: BTreeSet<String>,
    is_iceberg_sink: bool,
}

impl SecretRules {
    /// Creates the rules for a connector whose plugins declare these settings as passwords.
    pub fn new(password_settings: BTreeSet<String>) -> Self {
        SecretRules { password_settings, is_iceberg_sink: false }
    }

    /// Adds the rules that apply only to this configuration's connector class.
    #[must_use]
    pub fn for_class_of(self, config: &BTreeMap<String, String>) -> Self {
        let is_iceberg_sink = config.get("connector.class").is_some_and(|class| iceberg::is_sink(class));

        SecretRules { is_iceberg_sink: self.is_iceberg_sink || is_iceberg_sink, ..self }
    }

    /// Returns a configuration with each literal secret replaced by [`HIDDEN`].
    pub fn mask_config(&self, config: &BTreeMap<String, String>) -> BTreeMap<String, String> {
        config.iter().map(|(name, value)| (name.clone(), self.mask_value(name, value).into_owned())).collect()
    }

    /// Masks the literal secrets in the value of one setting. The result is borrowed if there are none.
    pub fn mask_value<'a>(&self, name: &str, value: &'a str) -> Cow<'a, str> {
        hide_spans(value, &self.secret_spans(name, value))
    }

    /// Masks a task's configuration, into which the connector may have copied secrets under other names. `self` are the
    /// rules of `connector`, its configuration.
    pub fn mask_task_config(
        &self,
        connector: &BTreeMap<String, String>,
        task: &BTreeMap<String, String>,
    ) -> BTreeMap<String, String> {
        let secrets = self.texts(connector);
        let values = connector.iter().map(|(name, value)| (value, self.mask_value(name, value)));
        let masked_values: BTreeMap<_, _> =
            values.filter(|(value, masked)| value.len() >= TEXT_BYTES_MIN && *value != masked).collect();
        let mask = |name: &str, value: &String| match masked_values.get(value) {
            _ if connector.get(name) == Some(value) => self.mask_value(name, value).into_owned(),
            Some(masked) => self.mask_value(name, masked).into_owned(),
            None => secrets.mask_known(&self.mask_value(name, value)).into_owned(),
        };
        task.iter().map(|(name, value)| (name.clone(), mask(name, value))).collect()
    }

    /// Returns whether a value is the result of masking, so that storing it would overwrite a secret.
    pub fn is_placeholder(&self, name: &str, value: &str) -> bool {
        // `MaskField` and `RegexRouter` may well replace something with this very text.
        (value.trim() == HIDDEN && !name.ends_with(".replacement"))
            || self.secret_spans(name, value).into_iter().any(|span| value[span].contains(HIDDEN))
    }

    /// Collects the literal secrets of a configuration, in order to mask them in other text. That excludes short and
    /// common ones, and those that the configuration shows anyway, for example as the user name. Masking them would
    /// garble the text, and reveal them: `login failed for user "[hidden]"`.
    pub fn texts(&self, config: &BTreeMap<String, String>) -> SecretTexts {
        let mut texts = Vec::new();
        for (name, value) in config {
            // A plugin may print the password of a JAAS configuration or of `user:password` on its own.
            let spans =
                self.secret_spans(name, value).into_iter().chain(embedded::secret_spans(value, value_kind(name)));
            let has_user = names::is_user_info(name) || (self.is_iceberg_sink && name == iceberg::CREDENTIAL);

            for secret in spans.map(|span| &value[span]) {
                let password = secret.split_once(':').filter(|_| has_user).map(|(_, rest)| rest);
                texts.extend(secret.lines().map(str::trim).chain(password));
            }
        }
        texts.retain(|text| text.len() >= TEXT_BYTES_MIN && !COMMON_TEXTS.split(' ').any(|common| common == *text));
        if !texts.is_empty() {
            let masked = self.mask_config(config);
            let words = masked.iter().flat_map(|(name, value)| [name, value]).flat_map(|text| plain_words(text));
            let shown: BTreeSet<&str> = words.chain(masked.values().map(|value| value.trim())).collect();
            texts.retain(|text| !shown.contains(text));
        }
        let forms = texts.into_iter().take(TEXTS_MAX).flat_map(|text| [text.to_owned(), as_in_log_field(text)]);
        SecretTexts::new(forms.collect())
    }

    fn secret_spans(&self, name: &str, value: &str) -> Vec<Range<usize>> {
        if self.is_iceberg_sink
            && let Some(spans) = iceberg::secret_spans(name, value)
        {
            return spans;
        }

        let is_flag = ["true", "false"].iter().any(|flag| value.trim().eq_ignore_ascii_case(flag));
        let is_secret = self.password_settings.contains(name) || (names::is_secret_setting(name) && !is_flag);
        // A JAAS configuration whose password is a reference holds no secret. Hiding the rest would make it impossible
        // to export or to roll back.
        let is_jaas_with_reference = names::is_jaas(name) && !embedded::references(value).is_empty();
        if is_secret && !is_jaas_with_reference {
            whole_value(value)
        } else {
            embedded::secret_spans(value, value_kind(name))
        }
    }
}

/// Returns the secret parts of a value that is secret as a whole.
fn whole_value(value: &str) -> Vec<Range<usize>> {
    embedded::literal_parts(value, 0..value.len(), &embedded::references(value))
}

/// Puts the secrets of a setting's `stored` value back into a `masked` value, which may differ from it elsewhere, for
/// example in the host of a URL. Returns `None` if the placeholders do not correspond to the stored secrets.
pub fn restore(masked: &str, stored: &str) -> Option<String> {
    if !masked.contains(HIDDEN) {
        return Some(masked.to_owned());
    }
    if masked == HIDDEN || masked == hide_spans(stored, &whole_value(stored)) {
        return Some(stored.to_owned());
    }

    let kinds = [ValueKind::Unknown, ValueKind::Headers, ValueKind::WebhookUrl, ValueKind::Expression];
    kinds.into_iter().find_map(|kind| restore_spans(masked, stored, embedded::secret_spans(stored, kind)))
}

fn restore_spans(masked: &str, stored: &str, mut spans: Vec<Range<usize>>) -> Option<String> {
    if masked == hide_spans(stored, &spans) {
        return Some(stored.to_owned());
    }

    // An earlier release may have masked fewer kinds of secret.
    if masked.matches(HIDDEN).count() < spans.len() {
        spans.retain(|span| !masked.contains(&stored[span.clone()]));
    }
    if masked.matches(HIDDEN).count() != spans.len() {
        return None;
    }
    let (mut restored, mut rest) = (String::new(), masked);
    for span in spans {
        let (before, after) = rest.split_once(HIDDEN)?;
        if label_at_end(before) != label_at_end(&stored[..span.start]) {
            return None;
        }
        restored.extend([before, &stored[span]]);
        rest = after;
    }
    Some(restored + rest)
}

/// Returns the parameter or user name that precedes a secret.
fn label_at_end(text: &str) -> Option<&str> {
    text.rsplit(|c: char| !c.is_alphanumeric()).find(|word| !word.is_empty())
}

/// Masks what looks like a secret in any text: passwords in URLs, and values with labels such as `password=`.
pub fn mask_embedded(text: &str) -> Cow<'_, str> {
    hide_spans(text, &embedded::secret_spans(text, ValueKind::Unknown))
}

/// The literal secrets of a configuration.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SecretTexts(Vec<String>);

impl fmt::Debug for SecretTexts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretTexts({} hidden)", self.0.len())
    }
}

impl SecretTexts {
    fn new(mut texts: Vec<String>) -> Self {
        texts.sort_by(|one, other| (Reverse(one.len()), one).cmp(&(Reverse(other.len()), other)));
        texts.dedup();
        SecretTexts(texts)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the secrets of both sets.
    #[must_use]
    pub fn union(&self, other: &SecretTexts) -> SecretTexts {
        SecretTexts::new([&self.0[..], &other.0[..]].concat())
    }

    /// Returns the secrets that can be masked in any text of the process without garbling it. That excludes short ones,
    /// plain words, and any that are part of a value that `masked_config` shows.
    pub fn distinctive<'a>(&'a self, masked_config: &'a BTreeMap<String, String>) -> impl Iterator<Item = &'a str> {
        let is_shown = |text: &str| masked_config.values().any(|value| value.contains(text));
        let texts = self.0.iter().map(String::as_str);
        texts.filter(move |text| text.len() >= DISTINCTIVE_BYTES_MIN && !is_plain_word(text) && !is_shown(text))
    }

    /// Masks these secrets in a trace, an error or a log line, and whatever else [`mask_embedded`] finds there.
    pub fn mask<'a>(&self, text: &'a str) -> Cow<'a, str> {
        match self.mask_known(text) {
            Cow::Borrowed(text) => mask_embedded(text),
            Cow::Owned(text) => Cow::Owned(mask_embedded(&text).into_owned()),
        }
    }

    /// Masks only these secrets. One that is a plain word is not masked inside a longer word.
    pub fn mask_known<'a>(&self, text: &'a str) -> Cow<'a, str> {
        let mut spans = Vec::new();
        for secret in &self.0 {
            let found = text.match_indices(secret.as_str()).map(|(start, _)| start..start + secret.len());
            spans.extend(found.filter(|span| !is_plain_word(secret) || is_whole_word(text, span)));
        }
        hide_spans(text, &merged(spans))
    }
}

fn is_plain_word(text: &str) -> bool {
    text.len() <= WORD_BYTES_MAX && (text.chars().all(char::is_alphabetic) || text.chars().all(char::is_numeric))
}

fn plain_words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric()).filter(|word| is_plain_word(word))
}

fn is_whole_word(text: &str, span: &Range<usize>) -> bool {
    !text[..span.start].ends_with(char::is_alphanumeric) && !text[span.end..].starts_with(char::is_alphanumeric)
}

/// Escapes `text` as it would appear in a quoted log field.
fn as_in_log_field(text: &str) -> String {
    let quoted = format!("{text:?}");
    quoted[1..quoted.len() - 1].to_owned()
}

/// Sorts spans, and joins those that overlap.
fn merged(mut spans: Vec<Range<usize>>) -> Vec<Range<usize>> {
    spans.sort_by_key(|span| span.start);
    spans.dedup_by(|next, kept| {
        let overlaps = next.start < kept.end;
        if overlaps {
            kept.end = kept.end.max(next.end);
        }
        overlaps
    });
    spans
}

/// Replaces sorted, disjoint spans with [`HIDDEN`].
fn hide_spans<'a>(text: &'a str, spans: &[Range<usize>]) -> Cow<'a, str> {
    if spans.is_empty() {
        return Cow::Borrowed(text);
    }
    let (mut masked, mut copied_until) = (String::with_capacity(text.len()), 0);
    for span in spans {
        masked.extend([&text[copied_until..span.start], HIDDEN]);
        copied_until = span.end;
    }
    Cow::Owned(masked + &text[copied_until..])
}
