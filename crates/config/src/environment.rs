//! Reads worker settings from environment variables, using the naming of Kafka Connect container images:
//! `CONNECT_BOOTSTRAP_SERVERS` sets `bootstrap.servers`.
//!
//! Those images copy each variable into a properties file, where a backslash starts an escape. Here a backslash is
//! literal, so that passwords and patterns arrive unchanged. An escape is interpreted only where a literal backslash is
//! unlikely to be intended, as in `\:` or a line continuation. An ambiguous escape, such as `\t`, is kept and causes a
//! warning.

pub(crate) mod debezium;
pub(crate) mod overlay;

use std::collections::BTreeMap;

use connect_api::Props;

use super::client_settings::is_secret;
use super::loader::GROUP_WIDE_SETTINGS;
use super::settings_file::RawSettings;
use super::{names, warnings};

/// The prefix of variables that hold worker settings.
const PREFIX: &str = "CONNECT_";

/// The prefix of connect-node's own variables, such as `CONNECT_NODE_LOG`, which are not worker settings.
const OWN_PREFIX: &str = "CONNECT_NODE_";

/// The character that replaces invalid Unicode in a variable. A variable that contains it is ignored, because its
/// intended value is unknown.
const INVALID_UNICODE: char = char::REPLACEMENT_CHARACTER;

const NOT_UTF8_WARNING: &str = "the value is not valid UTF-8 and is ignored; encode it as UTF-8";

const LOWERCASE_WARNING: &str = "the name is not uppercase, so it is ignored; write the name in capitals";

const ESCAPE_WARNING: &str = "a backslash is literal here, but starts an escape in Kafka Connect container images; \
                              write the intended character directly";

/// Returns the environment variables of this process, with invalid Unicode replaced by U+FFFD.
pub fn variables() -> BTreeMap<String, String> {
    let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect()
}

/// Returns the worker settings in `variables`, with warnings about likely mistakes.
pub fn read(variables: &BTreeMap<String, String>) -> RawSettings {
    let mut raw_settings = RawSettings { props: worker_settings(variables), ..RawSettings::default() };
    for variable in variables.keys() {
        let setting = setting_for_variable(variable);
        let has_wrong_case = has_wrong_case_prefix(variable);
        let variable = names::printable(variable, None);
        if has_wrong_case {
            raw_settings.warnings.push(format!("environment variable {variable}: {LOWERCASE_WARNING}"));
        }
        let Some(name) = setting else { continue };
        let Some(value) = raw_settings.props.get(&name) else {
            // `worker_settings` skipped the variable because of invalid Unicode.
            raw_settings.warnings.push(format!("environment variable {variable}: {NOT_UTF8_WARNING}"));
            continue;
        };
        // Warn about the escapes that `worker_settings` has kept. It unescapes `:`, `=`, `#`, `!` and space in
        // most values, but not from secrets or `GROUP_WIDE_SETTINGS`.
        let is_escapable = |c: char| "\\ntrfu:=#! ".contains(c);
        // PEM and JAAS values need no warning, because they are accepted with or without the escapes.
        let escape_warning = (!warnings::is_pem_or_jaas(&name, value) && warnings::has_escape(value, is_escapable))
            .then_some(ESCAPE_WARNING);
        let value_warnings = warnings::for_value(&name, value).chain(escape_warning);
        raw_settings
            .warnings
            .extend(value_warnings.map(|warning| format!("environment variable {variable}: {warning}")));
    }
    raw_settings
}

/// Returns the worker settings in `variables`. After `CONNECT_`, one underscore becomes a dot, two become an
/// underscore, three become a dash, and letters are lowercased. This matches `env_to_props` in Confluent's images,
/// although their documentation swaps the meanings of the underscore and the dash.
pub fn worker_settings(variables: &BTreeMap<String, String>) -> Props {
    let settings =
        variables.iter().filter(|(_, value)| !value.contains(INVALID_UNICODE)).filter_map(|(variable, value)| {
            let name = setting_for_variable(variable)?;
            let is_group_wide = GROUP_WIDE_SETTINGS.contains(&name.as_str());
            let value = if is_group_wide { value.clone() } else { without_escapes(value, is_secret(&name)) };
            Some((name, value))
        });
    settings.collect()
}

/// Like [`worker_settings`], for a worker without a configuration file, which also understands Debezium's names.
pub fn settings_without_file(variables: &BTreeMap<String, String>) -> Props {
    let translated = debezium::translate(variables).map(|(translated, _)| translated);
    worker_settings(translated.as_ref().unwrap_or(variables))
}

/// Returns the name of the setting that a variable holds, if any.
pub(crate) fn setting_for_variable(variable: &str) -> Option<String> {
    let name = variable.strip_prefix(PREFIX).filter(|_| !variable.starts_with(OWN_PREFIX))?;
    Some(setting_name(name)).filter(|name| !name.is_empty())
}

/// Returns whether the variable has the `CONNECT_` prefix in the wrong letter case.
fn has_wrong_case_prefix(variable: &str) -> bool {
    variable.get(..PREFIX.len()).is_some_and(|start| start != PREFIX && start.eq_ignore_ascii_case(PREFIX))
}

/// Removes line continuations and, except in secrets, the backslash before `:`, `=`, `#`, `!` or a space. Also trims
/// trailing line breaks, such as the one in a secret created with `echo`.
fn without_escapes(value: &str, is_secret: bool) -> String {
    let value = crate::text::decode_lossy(value.as_bytes()).replace("\\\r\n", "\\\n");
    let mut unescaped = String::with_capacity(value.len());
    let mut chars = value.chars().peekable();
    while let Some(c) = chars.next() {
        match (c, chars.peek().copied()) {
            // A line continuation: skip the line break and the indentation.
            ('\\', Some('\n')) => while chars.next_if(|c| c.is_ascii_whitespace()).is_some() {},
            ('\\', Some(escaped @ (':' | '=' | '#' | '!' | ' '))) if !is_secret => {
                chars.next();
                unescaped.push(escaped);
            }
            ('\\', Some(escaped)) => {
                chars.next();
                unescaped.extend(['\\', escaped]);
            }
            _ => unescaped.push(c),
        }
    }
    unescaped.truncate(unescaped.trim_end_matches(['\r', '\n']).len());
    unescaped
}

fn setting_name(unprefixed_variable: &str) -> String {
    let mut name = String::with_capacity(unprefixed_variable.len());
    let mut rest = unprefixed_variable;
    while let Some(c) = rest.chars().next() {
        let (consumed_bytes, output_char) = match rest {
            _ if rest.starts_with("___") => (3, '-'),
            _ if rest.starts_with("__") => (2, '_'),
            _ if c == '_' => (1, '.'),
            _ => (c.len_utf8(), c.to_ascii_lowercase()),
        };
        name.push(output_char);
        rest = &rest[consumed_bytes..];
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(variables: &[(&str, &str)]) -> Props {
        worker_settings(&variables.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    #[test]
    fn names_match_container_images() {
        for (variable, setting) in [
            ("CONNECT_BOOTSTRAP_SERVERS", "bootstrap.servers"),
            ("CONNECT_KEY_CONVERTER_SCHEMAS_ENABLE", "key.converter.schemas.enable"),
            ("CONNECT_A_B_C", "a.b.c"),
            ("CONNECT_WITH__UNDERSCORE", "with_underscore"),
            ("CONNECT_WITH___DASH_ä", "with-dash.ä"),
            ("CONNECT_PRODUCER_SASL_JAAS_CONFIG", "producer.sasl.jaas.config"),
        ] {
            assert_eq!(settings(&[(variable, " v=1 ")]), Props::from([(setting.to_owned(), " v=1 ".to_owned())]));
        }
    }

    #[test]
    fn unambiguous_escapes_are_interpreted() {
        for (variable, value, expected) in [
            ("CONNECT_LISTENERS", r"http\://0.0.0.0\:8083", "http://0.0.0.0:8083"),
            ("CONNECT_BOOTSTRAP_SERVERS", "a:1,\\\n  b:2", "a:1,b:2"),
            ("CONNECT_BOOTSTRAP_SERVERS", "a:1,\\\r\nb:2", "a:1,b:2"),
            ("CONNECT_CLIENT_ID", "\u{feff}c", "c"),
            ("CONNECT_SSL_KEYSTORE_PASSWORD", "a\r\n", "a"),
            // These two settings must match on all workers, so they are read verbatim.
            ("CONNECT_GROUP_ID", r"a\:b", r"a\:b"),
            ("CONNECT_CLUSTER_SECRET", "\u{feff}s", "\u{feff}s"),
            ("CONNECT_KEY_CONVERTER_PATTERN", r"\d+\\:", r"\d+\\:"),
            ("CONNECT_SSL_KEYSTORE_PASSWORD", r"a\:b\", r"a\:b\"),
        ] {
            assert_eq!(settings(&[(variable, value)]).into_values().collect::<Vec<_>>(), [expected], "{variable}");
        }
    }

    #[test]
    fn likely_mistakes_cause_warnings() {
        let read = |variable: &str, value: &str| read(&BTreeMap::from([(variable.to_owned(), value.to_owned())]));
        for (variable, value, warning) in [
            ("CONNECT_SSL_KEYSTORE_PASSWORD", r"hunter\\2", "container images"),
            ("CONNECT_SSL_KEYSTORE_PASSWORD", r"hunter\:2", "container images"),
            ("CONNECT_SSL_KEYSTORE_PASSWORD", r"\#hunter", "container images"),
            ("CONNECT_GROUP_ID", r"hunter\=2", "container images"),
            ("CONNECT_SSL_KEYSTORE_PASSWORD", "hunter\t2", "control character"),
            ("CONNECT_GROUP_ID", "\"hunter\"", "quotes"),
            ("CONNECT_GROUP_ID", "hunter # mine", "comment"),
            ("CONNECT_GROUP_ID", "hunter\u{fffd}", "not valid UTF-8"),
            ("connect_group_id", "hunter", "capitals"),
        ] {
            let warnings = read(variable, value).warnings;
            assert!(
                warnings.len() == 1 && warnings[0].contains(variable) && warnings[0].contains(warning),
                "{warnings:?}"
            );
            assert!(!warnings[0].contains("hunter"), "{warnings:?}");
        }
        let login = r#"x.Y required username="u" password="a\\b\"c";"#;
        for (variable, value) in [
            ("CONNECT_SASL_JAAS_CONFIG", login),
            ("CONNECT_KEY_CONVERTER_PATTERN", r"\d+"),
            ("PATH", "\u{fffd}"),
            ("CONNECT_LISTENERS", r"http\://a\:1"),
        ] {
            assert_eq!(read(variable, value).warnings, Vec::<String>::new(), "{variable}");
        }
        assert_eq!(read("CONNECT_GROUP_ID", "K\u{fffd}che").props, Props::new());
    }

    #[test]
    fn unrelated_variables_are_ignored() {
        let others = [("CONNECT_NODE_LOG", "debug"), ("CONNECT_", "x"), ("PATH", "/bin"), ("connect_group_id", "g")];
        assert_eq!(settings(&others), Props::new());
        assert_eq!(settings(&[("KAFKA_CONNECT_X", "y")]), Props::new());
    }
}
