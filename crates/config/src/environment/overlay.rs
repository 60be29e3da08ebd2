//! Gives the properties file precedence over `CONNECT_*` variables, for a worker in a vendor's image.
//!
//! The image's entry point generates the file, and a Java worker reads nothing else. A variable that it ignores is
//! ignored here too. All variables stay in the environment, because config providers may refer to them.

use connect_api::Props;

use super::setting_for_variable;
use crate::worker::table::is_known_setting;
use crate::{names, teams};

/// The overlays' start script sets this variable to `true`.
const SWITCH: &str = "CONNECT_NODE_PREFER_FILE";

/// Ignoring the variable for this setting could leave the REST API open.
const AUTHENTICATION_SETTING: &str = "rest.extension.classes";

/// Returns the variables that apply in addition to `file`, and warnings about those that a Java worker ignores.
/// Returns `None` outside an overlay.
pub(crate) fn select(variables: &Props, file: &Props) -> Option<(Props, Vec<String>)> {
    if variables.get(SWITCH)? != "true" {
        return None;
    }

    let mut selected = variables.clone();
    let mut warnings = Vec::new();

    for (variable, value) in variables {
        let Some(name) = setting_for_variable(variable) else { continue };

        let applies = match file.get(&name) {
            // Some settings of the file are decoded as ISO-8859-1. Existing groups are named after the variable
            // instead.
            Some(in_file) => !value.is_ascii() && in_file.chars().eq(value.bytes().map(char::from)),
            None if belongs_in_file(&name) => {
                warnings.push(warning(variable));
                false
            }
            None => true,
        };

        if !applies {
            selected.remove(variable);
        }
    }

    Some((selected, warnings))
}

fn belongs_in_file(name: &str) -> bool {
    is_known_setting(name) && !name.starts_with(teams::PREFIX) && name != AUTHENTICATION_SETTING
}

fn warning(variable: &str) -> String {
    format!(
        "environment variable {} is not used as a setting, because a Java worker in this image ignores it too; with \
         Strimzi, put the setting in spec.config",
        names::printable(variable, None)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::loader;

    fn load(file: &str, variable: &str, value: &str) -> (Props, Vec<String>) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("worker.properties");
        std::fs::write(&path, file).unwrap();

        let variables = [(SWITCH, "true"), (variable, value)].map(|(name, text)| (name.to_owned(), text.to_owned()));

        loader::load(Some(&path), &Props::from(variables), |props, _| Ok(props)).unwrap()
    }

    #[test]
    fn settings_of_kafka_connect_come_only_from_the_file() {
        for variable in ["CONNECT_VALUE_CONVERTER_SCHEMAS_ENABLE", "CONNECT_PRODUCER_ACKS", "CONNECT_HEADER_CONVERTER"]
        {
            let (props, warnings) = load("group.id=a", variable, "0");

            assert_eq!(props.len(), 1, "{props:?}");
            assert_eq!(warnings, [warning(variable)]);
        }
    }

    #[test]
    fn own_settings_and_authentication_can_be_variables() {
        for name in ["java.process", "access.file", "cluster.secret", "access.team.a.topics", AUTHENTICATION_SETTING] {
            let variable = format!("CONNECT_{}", name.replace('.', "_").to_uppercase());

            assert_eq!(load("group.id=a", &variable, "variable").0[name], "variable");
            assert_eq!(load(&format!("{name}=file"), &variable, "variable").0[name], "file");
        }
    }

    #[test]
    fn copied_variable_keeps_its_characters() {
        for (value, group) in [("caf\u{e9}", "caf\u{e9}"), (r"ca\u0074", "cat")] {
            let (props, _) = load(&format!("group.id={value}"), "CONNECT_GROUP_ID", value);

            assert_eq!(props["group.id"], group);
        }
    }
}
