//! Guesses from the words of an error what can fix it. This is only for errors that others have worded, such as those
//! of Java plugins and Python libraries.

use std::collections::BTreeSet;

use connect_api::ErrorKind;

use crate::cause::messages;
use crate::remedy::{Fix, Settings, Symptoms, credential_setting};
use crate::site::FailedStep;

/// The maximum number of setting names that are taken from one trace.
const MENTIONS_MAX: usize = 16;

/// How Kafka Connect introduces the name of an invalid or missing setting.
const SETTING_LABELS: [&str; 2] = ["for configuration ", "required configuration \""];

/// Phrases of errors about a wrong password or key.
const CREDENTIALS: [&str; 7] = [
    "authentication failed",
    "wrong password",
    "invalid password",
    "(using password",
    "invalid credentials",
    "invalidaccesskeyid",
    "signaturedoesnotmatch",
];

/// Phrases of errors that end when another system recovers.
const OUTAGES: [&str; 16] = [
    "connection refused",
    "connection reset",
    "connection closed",
    "broken pipe",
    "timed out",
    "did not respond",
    "did not return",
    "unreachable",
    "unavailable",
    "shutting down",
    "starting up",
    "terminating connection",
    "too many connections",
    "no space left",
    "disk is full",
    "jvm",
];

/// Phrases of errors with which a target rejects the content of one record. These errors quote names and values, so
/// they take precedence over all other phrases.
const VIOLATIONS: [&str; 8] = [
    "constraint failed",
    "violates",
    "value too long",
    "data too long",
    "invalid input",
    "duplicate entry",
    "data truncated",
    "data truncation",
];

/// Phrases that suggest the same, unless the error has a better explanation.
const BAD_DATA: [&str; 2] = ["too long", "out of range"];

/// Phrases of errors with which a converter rejects a format that it does not read at all.
const WRONG_FORMAT: [&str; 1] = ["magic byte"];

/// Phrases of errors about a name that a setting holds.
const WRONG_NAMES: [&str; 5] = ["does not exist", "no such", "no topic is named", "unknown", "not found"];

/// The settings that a converter's errors name without their prefix.
const CONVERTER_SETTINGS: [&str; 4] =
    ["schemas.enable", "schema.registry.url", "auto.register.schemas", "basic.auth.user.info"];

pub(crate) fn mentions_credentials(cause: &str) -> bool {
    contains_any(cause, &CREDENTIALS)
}

/// Returns `None` if the words add nothing to what the error's kind and step say.
pub(crate) fn from_words(symptoms: &Symptoms<'_>, settings: &Settings) -> Option<Fix> {
    let Symptoms { cause, step, error, .. } = symptoms;

    let is_about_data = symptoms.has_kind(ErrorKind::Data) && !error.external;
    let is_about_config = symptoms.has_kind(ErrorKind::Config);
    let may_be_rejection = *step == FailedStep::Put && !error.external && !is_about_config;

    if may_be_rejection && contains_any(cause, &VIOLATIONS) {
        return Some(Fix::SkipRecord);
    }

    if !is_about_data && error.setting.is_none() && mentions_credentials(cause) {
        return Some(Fix::Edit(credential_setting(step, settings)));
    }

    if !is_about_data && !is_about_config && contains_any(cause, &OUTAGES) {
        return Some(Fix::Wait);
    }

    if let Some(setting) = symptoms.setting().or_else(|| mentioned_setting(symptoms, settings)) {
        return Some(Fix::Edit(Some(setting)));
    }

    if let FailedStep::Converter(part) = step
        && contains_any(cause, &WRONG_FORMAT)
    {
        return Some(Fix::Edit(Some(format!("{part}.converter"))));
    }

    if may_be_rejection && contains_any(cause, &BAD_DATA) {
        return Some(Fix::SkipRecord);
    }

    setting_with_wrong_name(cause, settings).filter(|_| !symptoms.has_record).map(|name| Fix::Edit(Some(name)))
}

/// Returns whether a phrase occurs outside of identifiers such as `jvm_metrics`.
fn contains_any(cause: &str, phrases: &[&str]) -> bool {
    let cause = cause.to_lowercase();
    let mut found = phrases.iter().flat_map(|phrase| cause.match_indices(phrase));

    found.any(|(start, phrase)| !cause[..start].ends_with('_') && !cause[start + phrase.len()..].starts_with('_'))
}

/// Returns the words of an error and its causes that may be the names of settings.
pub(crate) fn mentions(error: &str) -> Vec<String> {
    messages(error).flat_map(mentions_in_line).take(MENTIONS_MAX).map(str::to_owned).collect()
}

fn mentions_in_line(message: &str) -> impl Iterator<Item = &str> {
    let labelled = SETTING_LABELS.into_iter().filter_map(|label| words(message.split_once(label)?.1).next());
    let is_dotted = |word: &&str| word.contains('.') && word.starts_with(|c: char| c.is_ascii_lowercase());

    labelled.chain(words(message).filter(is_dotted))
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c));
    words.map(|word| word.trim_matches('.')).filter(|word| !word.is_empty())
}

fn mentioned_setting(symptoms: &Symptoms<'_>, settings: &Settings) -> Option<String> {
    // These settings only say why the error was not tolerated, or not retried again.
    let is_cause = |name: &&String| !["errors.", "retries", "attempts"].iter().any(|part| name.contains(part));

    symptoms.mentions.iter().filter(is_cause).find_map(|name| {
        let prefixed = symptoms.step.qualify(name);
        let is_of_converter =
            matches!(symptoms.step, FailedStep::Converter(_)) && CONVERTER_SETTINGS.contains(&&**name);

        if is_of_converter || settings.config.contains_key(&prefixed) {
            return Some(prefixed);
        }

        (settings.config.contains_key(name) || settings.defined.contains(name)).then(|| name.clone())
    })
}

/// Returns the setting that holds the longest of the names that the error cannot find.
fn setting_with_wrong_name(cause: &str, settings: &Settings) -> Option<String> {
    if !contains_any(cause, &WRONG_NAMES) {
        return None;
    }

    let words: BTreeSet<&str> = cause.split([' ', '"', '\'', '`', ',', ':', ';', '(', ')']).collect();
    let values = settings.config.iter().filter(|(name, _)| *name != "name");
    let items = values.flat_map(|(name, value)| value.split(',').map(move |item| (name, item.trim())));
    let named = items.filter(|(_, item)| item.len() >= 3 && words.contains(item));

    named.max_by_key(|(_, item)| item.len()).map(|(name, _)| name.clone())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::legacy;
    use crate::remedy::find_fix;

    #[test]
    fn remedy_follows_from_the_error() {
        let config = [
            ("connection.password", "x"),
            ("connection.attempts", "3"),
            ("database.sslpassword", "y"),
            ("file", "/missing/out"),
            ("topics", "a, ordres"),
        ];
        let config = config.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let settings = Settings { config, defined: Arc::new(["auto.create".to_owned()].into()), ..Settings::default() };
        let edit = |setting: &str| Fix::Edit(Some(setting.to_owned()));

        for (trace, expected) in [
            ("failed in put: password authentication failed for user \"a\"", edit("connection.password")),
            ("failed in put: table public.staff is missing, and auto.create is false", edit("auto.create")),
            ("failed in start: cannot open /missing/out: No such file or directory", edit("file")),
            ("no topic is named ordres, or the worker lacks permission", edit("topics")),
            (
                "failed in convert: the key of t-0 at offset 0: JsonConverter with schemas.enable requires \"schema\"",
                edit("key.converter.schemas.enable"),
            ),
            ("failed in configure: the class cannot be loaded", Fix::Edit(None)),
            ("failed in convert: the value of t-0 at offset 2: Invalid JSON at byte 21", Fix::SkipRecord),
            ("failed in put: the record of t-0 at offset 2: bad; errors.tolerance is none", Fix::SkipRecord),
            ("failed in put: CHECK constraint failed: length(item) < 2", Fix::SkipRecord),
            ("failed in convert: the value of t-0 at offset 2: registry: Connection refused", Fix::Wait),
            ("failed in put: gave up after connection.attempts: Connection refused", Fix::Wait),
            ("failed in put: giving up after 3 (connection.attempts)", Fix::Unknown),
            ("failed in convert: the value of t-0 at offset 0: Unknown magic byte!", edit("value.converter")),
            ("failed in put: there is no unique constraint matching the ON CONFLICT clause", Fix::Unknown),
            ("failed in put: row for relation \"jvm\" violates check constraint \"unavailable\"", Fix::SkipRecord),
            ("failed in put: cannot alter jvm_metrics", Fix::Unknown),
            ("failed in poll: something else", Fix::Unknown),
        ] {
            assert_eq!(find_fix(&Symptoms::of_failure(&legacy::failure(trace)), &settings), expected, "{trace}");
        }
    }

    #[test]
    fn words_do_not_count_if_the_remedy_is_unknown() {
        let mut failure = legacy::failure("failed in poll: connection refused");
        failure.view.error.remedy = Some(connect_api::Remedy::Unknown.name().to_owned());

        assert_eq!(find_fix(&Symptoms::of_failure(&failure), &Settings::default()), Fix::Unknown);
    }

    #[test]
    fn setting_names_are_collected_from_all_causes() {
        let trace = "failed in start: set auto.create=true.\n\tat a.B.c(B.java:1)\n\
                     Caused by: Invalid value x for configuration mode: see 1.5";

        assert_eq!(mentions(trace), ["auto.create", "mode"]);
    }
}
