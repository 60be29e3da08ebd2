//! Removes the values that config providers supplied from the results of a validation.

use connect_api::ConfigValue;
use connect_api::config_def::HIDDEN;
use connect_config::connector::{ConfigInfo, ConfigInfos};
use connect_config::providers::{ProvidedValues, ResolvedConfig, hide};

use crate::service::HerderError;

/// Redacts the errors of all settings.
pub(super) fn redact_errors(checked: &mut ConfigInfos, provided: &ProvidedValues) {
    for ConfigInfo { definition, value } in &mut checked.configs {
        for error in &mut value.errors {
            let redacted = provided.redact_setting_error(&value.name, definition.as_ref(), error);
            *error = hide(&redacted).into_owned();
        }
    }
}

/// Redacts an error that ended the validation, such as an exception from the plugin.
pub(super) fn redact_failure(error: HerderError, provided: &ProvidedValues) -> HerderError {
    match error {
        HerderError::BadRequest(message) => HerderError::BadRequest(provided.redact_any_error(&message)),
        HerderError::Internal(message) => HerderError::Internal(provided.redact_any_error(&message)),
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
