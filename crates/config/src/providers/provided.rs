//! Keeps the values of config providers out of validation errors.
//!
//! This is stricter than the redaction in `secrets`, which leaves plain words, numbers and addresses readable. Anyone
//! who may validate a config can put any reference in any setting, so no name says whether a value is secret.

use std::cmp::Reverse;

use connect_api::ConfigKey;

use crate::names;

/// The length from which a string is unlikely to occur inside an unrelated word.
const DISTINCTIVE_BYTES_MIN: usize = 4;

/// The values that config providers supplied for one config.
#[derive(Clone, Default)]
pub struct ProvidedValues {
    values: Vec<ProvidedValue>,
}

#[derive(Clone)]
struct ProvidedValue {
    setting: String,
    reference: String,
    text: String,
}

impl ProvidedValues {
    pub(super) fn insert(&mut self, setting: &str, reference: &str, value: &str) {
        let text = value.trim().to_owned();
        if !text.is_empty() {
            self.values.push(ProvidedValue { setting: setting.to_owned(), reference: reference.to_owned(), text });
        }
    }

    /// Replaces every value in `message` with its reference.
    fn redact(&self, message: &str) -> String {
        self.replace(message, |reference| reference)
    }

    /// Redacts an error about `setting`. Errors often quote only a part of the invalid value, such as a list element or
    /// a URL's scheme. Such an error is replaced with one that says what `definition` expects.
    pub fn redact_setting_error(&self, setting: &str, definition: Option<&ConfigKey>, error: &str) -> String {
        let prefix = format!("{setting}: ");
        let (prefix, reason) = match error.strip_prefix(&prefix) {
            Some(reason) => (prefix.as_str(), reason),
            None => ("", error),
        };

        let remainder = self.replace(reason, |_| " ").replace(setting, " ");
        let mut own_values = self.values.iter().filter(|value| value.setting == setting);

        match own_values.find(|value| quotes_part_of(&remainder, &value.text)) {
            Some(value) => withheld_error(value, definition),
            None => format!("{prefix}{}", self.redact(reason)),
        }
    }

    /// Redacts an error that is not attached to a setting. It is about the first setting that it names, among those
    /// with a provided value.
    pub fn redact_any_error(&self, error: &str) -> String {
        let named = self.values.iter().filter_map(|value| Some((error.find(&value.setting)?, &value.setting)));

        match named.min_by_key(|(position, setting)| (*position, Reverse(setting.len()))) {
            Some((_, setting)) => self.redact_setting_error(setting, None, error),
            None => self.redact(error),
        }
    }

    /// Replaces each value with what `replacement` returns for its reference. Where values overlap, the longest wins.
    fn replace(&self, message: &str, replacement: impl Fn(&str) -> &str) -> String {
        let mut occurrences = Vec::new();
        for value in &self.values {
            for form in printed_forms(&value.text) {
                let starts = message.match_indices(&form).map(|(start, _)| start);
                let ranges = starts.map(|start| start..start + form.len());
                let quoted = ranges.filter(|range| !is_inside_word(message, range.start, range.end));
                occurrences.extend(quoted.map(|range| (range, value)));
            }

            // A reference may contain its own value, as in `${file:/etc/orders:topic}`.
            let references = message.match_indices(&value.reference);
            occurrences.extend(references.map(|(start, reference)| (start..start + reference.len(), value)));
        }
        occurrences.sort_by_key(|(range, _)| (range.start, Reverse(range.end)));

        let mut redacted = String::new();
        let mut copied_until = 0;
        for (range, value) in occurrences {
            if range.end > copied_until {
                redacted.push_str(&message[copied_until..range.start.max(copied_until)]);
                redacted.push_str(replacement(&value.reference));
                copied_until = range.end;
            }
        }

        redacted + &message[copied_until..]
    }
}

/// Returns a value as it is, and with the escapes that it has in a quoted string.
fn printed_forms(text: &str) -> [String; 2] {
    let quoted = format!("{text:?}");
    [text.to_owned(), quoted[1..quoted.len() - 1].to_owned()]
}

/// Returns whether a short match is only a part of a longer word, like `in` in `invalid`.
fn is_inside_word(message: &str, start: usize, end: usize) -> bool {
    let continues_word =
        message[..start].ends_with(char::is_alphanumeric) || message[end..].starts_with(char::is_alphanumeric);
    continues_word && end - start < DISTINCTIVE_BYTES_MIN
}

/// Returns whether `message` may quote a part of `value`, in any case.
fn quotes_part_of(message: &str, value: &str) -> bool {
    let message = message.to_lowercase();
    let value = value.to_lowercase();

    // A parsed number loses its leading zeros, so it counts wherever it occurs.
    let is_distinctive =
        |word: &str| word.len() >= DISTINCTIVE_BYTES_MIN || word.bytes().all(|byte| byte.is_ascii_digit());
    let occurs_in_value = |word: &str| match is_distinctive(word) {
        true => value.contains(word),
        false => words(&value).any(|other| other == word),
    };

    words(&message).any(occurs_in_value)
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty())
}

fn withheld_error(value: &ProvidedValue, definition: Option<&ConfigKey>) -> String {
    let setting = names::printable(&value.setting, None);
    let reference = &value.reference;

    let validator = definition.and_then(|key| key.validator.as_ref());
    let expected = validator.map(ToString::to_string).filter(|description| !description.is_empty());
    let expected = expected.map(|description| format!(" It must be {description}.")).unwrap_or_default();

    format!(
        "{setting}: the value with {reference} failed validation.{expected} The reason is not shown, because it \
         could reveal the value. To see it, validate a similar value without the config provider"
    )
}

#[cfg(test)]
mod tests {
    use connect_api::{Importance, Type, Validator};

    use super::*;

    fn provided(values: &[(&str, &str, &str)]) -> ProvidedValues {
        let mut provided = ProvidedValues::default();
        for (setting, reference, value) in values {
            provided.insert(setting, reference, value);
        }
        provided
    }

    #[test]
    fn words_numbers_addresses_and_short_values_are_redacted() {
        for value in ["orders", "4711", "db1.example.com", "in", "0", "p\u{fc}", "a \"quoted\"\tword", "?!"] {
            let provided = provided(&[("database.hostname", "${env:A}", &format!("{value}\n"))]);

            assert_eq!(provided.redact(&format!("invalid {value}.")), "invalid ${env:A}.");
            assert_eq!(provided.redact(&format!("invalid {value:?}")), "invalid \"${env:A}\"");
        }
    }

    #[test]
    fn overlapping_values_leave_no_remainder() {
        let provided = provided(&[("a", "${a}", "alpha"), ("b", "${b}", "alpha-beta"), ("c", "${c}", "beta-gamma")]);

        assert_eq!(provided.redact("alpha, alpha-beta, alpha-beta-gamma"), "${a}, ${b}, ${b}${c}");
    }

    #[test]
    fn reference_that_contains_its_value_stays_intact() {
        let provided = provided(&[("topic", "${file:/orders:topic}", "orders")]);

        let once = provided.redact("no topic orders");
        assert_eq!(once, "no topic ${file:/orders:topic}");
        assert_eq!(provided.redact(&once), once);
    }

    #[test]
    fn error_keeps_its_reason_if_it_quotes_only_the_whole_value() {
        let provided = provided(&[("tasks.max", "${env:N}", "tasks")]);

        let error = provided.redact_setting_error("tasks.max", None, "tasks.max: \"tasks\" is not a number");
        assert_eq!(error, "tasks.max: \"${env:N}\" is not a number");
    }

    #[test]
    fn error_that_quotes_a_part_of_the_value_is_withheld() {
        let definition = ConfigKey::new("setting", Type::String, Importance::Low, "");
        let definition = definition.validator(Validator::text("a valid name", |_| false));

        for (value, error, part) in [
            ("orders,hunter2", "the element hunter2 is invalid", "hunter2"),
            ("a,xq", "the element xq is invalid", "xq"),
            ("Hunter2", "unknown mode hunter2", "hunter2"),
            ("hunter2hunter2", "unknown mode hunter2h...", "hunter2"),
            ("jdbc:oracle://host", "unsupported URL `jdbc:oracle:`", "oracle"),
            ("007", "7 is too large", "7"),
        ] {
            let provided = provided(&[("setting", "${env:A}", value)]);
            let redacted = provided.redact_setting_error("setting", Some(&definition), error);

            assert!(!redacted.contains(part), "{redacted}");
            assert!(
                redacted.starts_with("setting: the value with ${env:A} failed validation. It must be a valid name.")
            );
        }
    }
}
