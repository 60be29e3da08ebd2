//! Turns the action that a worker suggests for a problem into a command to paste.

use connect_access::secrets::SecretRules;
use connect_rest_model::{Problem, SuggestedAction};

use crate::format::shell_word;
use crate::snapshot;

/// Returns the command that fixes a problem, or else shows more about it.
pub(crate) fn next_step(problem: &Problem) -> Option<String> {
    let name = match (&problem.change, problem.action) {
        (Some(change), SuggestedAction::ShowChange) => &change.connector,
        _ => problem.connectors.first()?,
    };

    let (command, options) = match (problem.action, &problem.setting, problem.rollback_version) {
        (SuggestedAction::ShowWorkers, ..) => return Some("connect-node doctor".to_owned()),
        (SuggestedAction::CopyTables, ..) => {
            return Some(snapshot::command_line(name, problem.tables.as_deref().unwrap_or_default()));
        }
        (SuggestedAction::ShowChange, _, Some(version)) => ("rollback", format!(" --to {version}")),
        (SuggestedAction::ShowChange, _, None) => ("history", " --diff".to_owned()),
        (SuggestedAction::EditConfig, Some(setting), _) if is_secret(setting) => {
            ("set", format!(" --secret {}", shell_word(setting)))
        }
        (SuggestedAction::EditConfig, Some(setting), _) if !name.starts_with('-') => {
            ("set", format!(" {}=VALUE", shell_word(setting)))
        }
        (SuggestedAction::EditConfig, ..) => ("edit", String::new()),
        (SuggestedAction::SkipRecord, ..) => ("offsets", " --skip-failed".to_owned()),
        (SuggestedAction::RestartFailed, ..) => ("restart", " --failed".to_owned()),
        (SuggestedAction::Resume, ..) => ("resume", String::new()),
        (SuggestedAction::ShowLogs, ..) => ("logs", String::new()),
        (SuggestedAction::ShowDeadLetters, ..) => ("dlq causes", String::new()),
        (SuggestedAction::ShowConnectors, ..) => ("describe", String::new()),
    };

    Some(match name.starts_with('-') {
        true => format!("connect-node {command}{options} -- {}", shell_word(name)),
        false => format!("connect-node {command} {}{options}", shell_word(name)),
    })
}

fn is_secret(setting: &str) -> bool {
    SecretRules::default().mask_value(setting, "value") != "value"
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn each_action_has_the_command_that_helps() {
        for (action, more, expected) in [
            ("edit_config", json!({"setting": "slot.name"}), "set a slot.name=VALUE"),
            ("edit_config", json!({"setting": "database.password"}), "set a --secret database.password"),
            ("edit_config", json!({"rollback_version": 3}), "edit a"),
            ("skip_record", json!({}), "offsets a --skip-failed"),
            ("copy_tables", json!({}), "snapshot a --all"),
            ("copy_tables", json!({"tables": ["-s.t", "s.a b"]}), "snapshot -- a -s.t 's.a b'"),
            ("resume", json!({"connectors": ["a; b"]}), "resume 'a; b'"),
            ("restart_failed", json!({"connectors": ["-a"]}), "restart --failed -- -a"),
            ("show_change", json!({}), "history a --diff"),
            ("show_change", json!({"rollback_version": 3}), "rollback a --to 3"),
            ("show_dead_letters", json!({}), "dlq causes a"),
            ("something_new", json!({}), "describe a"),
        ] {
            let mut problem =
                json!({"health": "failed", "cause": "", "connectors": ["a"], "tasks": 1, "action": action});
            problem.as_object_mut().unwrap().extend(from_value::<serde_json::Map<String, Value>>(more).unwrap());
            assert_eq!(next_step(&from_value(problem).unwrap()).unwrap(), format!("connect-node {expected}"));
        }
    }
}
