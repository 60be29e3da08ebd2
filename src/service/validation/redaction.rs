//! Removes the values that config providers supplied from the results of a validation.

use connect_api::ConfigValue;
use connect_api::config_def::HIDDEN;
use connect_config::connector::ConfigInfos;
use connect_config::providers::{ResolvedConfig, hide};

use crate::service::HerderError;

/// Redacts the errors of all settings.
pub(super) fn redact_errors(checked: &mut ConfigInfos, values: &ResolvedConfig) {
    if checked.errors().next().is_none() {
        return;
    }

    let redactor = values.error_redactor();
    for setting in checked.configs.iter_mut().map(|info| &mut info.value) {
        let mut is_changed = false;
        for error in &mut setting.errors {
            let redacted = hide(&redactor.redact(Some(&setting.name), error)).into_owned();
            is_changed |= redacted != *error;
            *error = redacted;
        }

        // The errors for several elements of a list now read the same.
        if is_changed {
            setting.errors.dedup();
        }
    }

    checked.error_count = checked.errors().count();
}

/// Redacts errors that are not attached to a setting.
pub(super) fn redact_messages(mut errors: Vec<String>, values: &ResolvedConfig) -> Vec<String> {
    if errors.is_empty() {
        return errors;
    }

    let redactor = values.error_redactor();
    for error in &mut errors {
        *error = redactor.redact(None, error);
    }

    errors.dedup();
    errors
}

/// Redacts an error that ended the validation, such as an exception from the plugin.
pub(super) fn redact_failure(error: HerderError, values: &ResolvedConfig) -> HerderError {
    let redact = |message: &str| values.error_redactor().redact(None, message);

    match error {
        HerderError::BadRequest(message) => HerderError::BadRequest(redact(&message)),
        HerderError::Internal(message) => HerderError::Internal(redact(&message)),
        other => other,
    }
}

/// Replaces a setting's resolved value with the original references.
pub(super) fn restore_references(setting: &mut ConfigValue, values: &ResolvedConfig) {
    let unresolved = values.unresolved(&setting.name);
    if let Some(value) = setting.value.as_mut().filter(|value| value.as_str() != HIDDEN) {
        *value = unresolved.map_or_else(|| values.hide(value), str::to_owned);
    }

    for value in &mut setting.recommended_values {
        *value = values.hide(value);
    }
}
