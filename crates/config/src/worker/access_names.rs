//! Rejects likely misspellings of the `access.*` settings that protect the API, and of their environment variables.
//! Other unknown settings get only a warning, but a worker that ignores one of these may make every client an
//! administrator.

use std::collections::BTreeMap;

use connect_api::{ConfigDef, ConnectError, Props, Result};

use super::definition::definition;
use super::table;
use crate::{environment, names, typos};

const FIRST_WORD: &str = "access";

/// The prefix of the CORS settings. Other programs use such names too, and ignoring one grants nothing.
const CORS_PREFIX: &str = "access.control.";

/// The prefix of the teams' settings, which are not in the definition.
const TEAM_PREFIX: &str = "access.team";

/// What users put before a name by mistake, without separators.
const STRAY_PREFIXES: [&str; 7] = ["", "connect", "connectnode", "kafka", "kafkaconnect", "rest", "connectrest"];

/// The beginnings of variables that are meant for the worker.
const VARIABLE_PREFIXES: [&str; 2] = ["connect_node_", "connect_"];

/// Fails if a worker setting is unknown, and resembles one that protects the API.
pub(super) fn check_settings(props: &Props, definition: &ConfigDef) -> Result<()> {
    for name in table::unknown_settings(props, definition) {
        let intended = similar_setting(&name, definition);

        if intended.is_some() || starts_like_protection(&name, definition) {
            return Err(unknown_setting(&name, intended));
        }
    }

    Ok(())
}

/// Fails if a name in a MirrorMaker file is a misspelled `access.*` setting. Such a name never reaches the worker.
pub fn check_access_spelling(props: &Props) -> Result<()> {
    let definition = definition();

    for name in props.keys().filter(|name| definition.key(name).is_none()) {
        if let Some(intended) = similar_setting(name, &definition) {
            return Err(unknown_setting(name, Some(intended)));
        }
    }

    Ok(())
}

/// Fails if a variable seems to be meant for an `access.*` setting, but has no effect on `props`.
pub(crate) fn check_variables(variables: &BTreeMap<String, String>, props: &Props) -> Result<()> {
    let definition = definition();

    for variable in variables.keys() {
        if environment::setting_for_variable(variable).is_some_and(|name| props.contains_key(&name)) {
            continue;
        }

        // If the setting has a value, the variable may be where a config provider or a script has taken it from.
        let is_meant_for_worker = match similar_setting(variable, &definition) {
            Some(intended) => !props.contains_key(intended),
            None => access_name_in(variable).is_some_and(|name| starts_like_protection(&name, &definition)),
        };

        if is_meant_for_worker {
            return Err(ConnectError::config(format!(
                "the environment variable {} has no effect, which could leave the REST API open; remove it, or give it \
                 a name such as CONNECT_ACCESS_FILE and a value in UTF-8",
                names::printable(variable, None)
            )));
        }
    }

    Ok(())
}

/// Warns about the variables that look like `access.*` settings, but are not reported as unknown settings.
pub(super) fn variable_warnings(variables: &BTreeMap<String, String>) -> impl Iterator<Item = String> {
    let ignored = variables.keys().filter(|variable| variable.starts_with("CONNECT_NODE_ACCESS_"));

    ignored.map(|variable| format!("environment variable {} is not a worker setting", names::printable(variable, None)))
}

/// Returns `access_x` for a variable such as `CONNECT_NODE_ACCESS_X`.
fn access_name_in(variable: &str) -> Option<String> {
    let variable = variable.to_ascii_lowercase();
    let name = VARIABLE_PREFIXES.iter().find_map(|prefix| variable.strip_prefix(prefix))?;

    name.starts_with("access_").then(|| name.to_owned())
}

/// Returns the names of the settings that protect the API.
fn protections(definition: &ConfigDef) -> impl Iterator<Item = &str> {
    let names = definition.keys().iter().map(|key| key.name.as_str());

    names.filter(|name| name.starts_with(FIRST_WORD) && !name.starts_with(CORS_PREFIX))
}

/// Returns whether a name starts with the first two words of a setting that protects the API, with up to one typo in
/// each, or names an `access.*` file other than a log.
fn starts_like_protection(name: &str, definition: &ConfigDef) -> bool {
    let name = name.to_ascii_lowercase();
    let words: Vec<&str> = name.split(['.', '_', '-']).collect();

    if matches!(words[..], [FIRST_WORD, second, .., "file"] if second != "log") {
        return true;
    }

    protections(definition).chain([TEAM_PREFIX]).any(|known| {
        let mut words = words.iter();
        known.split('.').take(2).all(|intended| words.next().is_some_and(|word| is_same_or_typo(word, intended)))
    })
}

/// Returns the `access.*` setting from which a name differs only in case, separators, a stray prefix and one typo.
fn similar_setting<'a>(name: &str, definition: &'a ConfigDef) -> Option<&'a str> {
    let letters = |text: &str| text.replace(['.', '_', '-', ' '], "").to_ascii_lowercase();
    let written = letters(name);

    protections(definition).find(|known| {
        let known = letters(known);
        STRAY_PREFIXES.iter().any(|prefix| is_same_or_typo(&written, &format!("{prefix}{known}")))
    })
}

fn is_same_or_typo(written: &str, intended: &str) -> bool {
    written == intended || typos::is_typo(written, intended)
}

fn unknown_setting(name: &str, intended: Option<&str>) -> ConnectError {
    let name = names::printable(name, None);
    let remedy = intended.map_or("correct or remove it".to_owned(), |intended| format!("did you mean {intended}?"));

    ConnectError::config(format!(
        "{name} is not a known setting, and ignoring it could leave the REST API open; {remedy}"
    ))
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;
    use crate::WorkerConfig;

    fn load_with(more: &[(&str, &str)]) -> Result<WorkerConfig> {
        let mut variables = props([
            ("CONNECT_BOOTSTRAP_SERVERS", "localhost:9092"),
            ("CONNECT_KEY_CONVERTER", "StringConverter"),
            ("CONNECT_VALUE_CONVERTER", "StringConverter"),
        ]);
        variables.extend(more.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));

        WorkerConfig::load(None, &variables)
    }

    fn error_with(more: &[(&str, &str)]) -> Option<String> {
        load_with(more).err().map(|error| error.to_string())
    }

    #[test]
    fn unrelated_access_names_get_a_warning() {
        let config = load_with(&[
            ("CONNECT_ACCESS_CONTROL_ALLOW_CREDENTIALS", "true"),
            ("CONNECT_ACCESS_LOG_ENABLED", "true"),
            ("CONNECT_ACCESS_TOKEN", "a"),
            ("CONNECT_NODE_ACCESS_TOKEN", "a"),
        ])
        .unwrap();

        assert_eq!(config.unknown_keys, ["access.control.allow.credentials", "access.log.enabled", "access.token"]);
        assert!(config.warnings.iter().any(|warning| warning.contains("CONNECT_NODE_ACCESS_TOKEN")));
    }

    #[test]
    fn misspelled_settings_are_rejected() {
        let check = |name: &str| check_settings(&props([(name, "x")]), &definition());

        for name in
            ["access.files", "acess.file", "Access.File", "accessFile", "rest.access.file", "CONNECT_ACCESS_FILE"]
        {
            assert!(check(name).unwrap_err().message().ends_with("did you mean access.file?"), "{name}");
            assert!(check_access_spelling(&props([(name, "x")])).is_err(), "{name}");
        }
        assert!(check("access.team.shop.topics").is_ok() && check("rest.access.control.allow.origin").is_ok());
        for name in ["access.users", "access.oidc.url", "access.roles.file", "access.allowed.dirs"] {
            assert!(check(name).is_err(), "{name}");
        }
        for name in ["access.file.path", "access.teams.shop.topics", "acces.user.files", "access.oidc.audiences"] {
            assert!(check(name).is_err(), "{name}");
        }
        for name in
            ["access.file", "access.control.allow.headers", "success.file", "aws.access.key", "producer.access.x"]
        {
            assert!(check(name).is_ok(), "{name}");
        }
    }

    #[test]
    fn variables_without_effect_are_rejected() {
        let variables = "CONNECT_ACCESS_FILES CONNECT_ACESS_FILE CONNECT_ACCESS__FILE CONNECT_NODE_ACCESS_FILE \
                         CONNECT_NODE_ACCESS_TEAM_A_TOPICS connect_access_file CONECT_ACCESS_FILE ACCESS_USERS_FILE";
        for variable in variables.split(' ') {
            assert!(error_with(&[(variable, "/a")]).expect(variable).contains("leave the REST API open"), "{variable}");
        }
        assert!(error_with(&[("CONNECT_ACCESS_FILE", "/\u{fffd}")]).is_some());

        assert_eq!(error_with(&[("ACCESS_TOKEN", "a"), ("AWS_ACCESS_KEY_ID", "a")]), None);
        assert_eq!(error_with(&[("ACCESS_CONTROL_ALLOW_ORIGIN", "*")]), None);
        assert_eq!(error_with(&[("CONNECT_ACCESS_FILE", "/a"), ("ACCESS_FILE", "/a")]), None);
    }
}
