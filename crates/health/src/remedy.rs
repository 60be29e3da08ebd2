//! Decides what can fix an error: the remedy that it names, or else what follows from its kind and its step.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use connect_api::{ErrorKind, Remedy};
use connect_rest_model::DiagnosisView;

use crate::facts::FailureFacts;
use crate::guess;
use crate::site::FailedStep;

/// How the names of the settings that hold a password or key end, the most likely first.
const CREDENTIAL_SETTINGS: [&str; 5] = ["password", "secret.access.key", "account.key", "jaas.config", "user.info"];

/// The settings of a connector that has a problem. Values are only compared, and never appear in a result.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    pub config: BTreeMap<String, String>,
    /// The names that the plugin defines, whether they are set or not.
    pub defined: Arc<BTreeSet<String>>,
    /// Whether a custom worker has compiled the plugin in. Its errors count as [`Remedy::Guess`] by default.
    pub is_custom_plugin: bool,
}

/// What is likely to fix an error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Fix {
    /// The configuration is wrong, probably in this setting.
    Edit(Option<String>),
    SkipRecord,
    Resume,
    /// The list of tables says what to do in a database.
    RepairTable,
    /// These tables, or else all, have to be copied again.
    CopyTables(Option<Vec<String>>),
    /// Another system has to recover.
    Wait,
    Unknown,
}

/// What is known about the error of a failed or stalled unit.
pub(crate) struct Symptoms<'a> {
    pub(crate) error: &'a DiagnosisView,
    pub(crate) step: FailedStep,
    /// Whether the error is known to be about one record of a sink.
    pub(crate) has_record: bool,
    /// Whether the connector or task has worded the error, and not the worker or another step.
    pub(crate) is_from_connector: bool,
    /// Only [`guess`] reads this and `mentions`.
    pub(crate) cause: &'a str,
    pub(crate) mentions: &'a [String],
}

impl<'a> Symptoms<'a> {
    pub(crate) fn of_failure(FailureFacts { view, cause, mentions }: &'a FailureFacts) -> Self {
        let step = FailedStep::of(view);
        let is_in_connector = matches!(step, FailedStep::Put | FailedStep::Connector | FailedStep::Unknown);
        let is_from_connector = is_in_connector && view.error.kind.is_some();

        Symptoms { error: &view.error, step, has_record: view.record.is_some(), is_from_connector, cause, mentions }
    }

    pub(crate) fn has_kind(&self, kind: ErrorKind) -> bool {
        self.error.kind.as_deref() == Some(kind.name())
    }

    /// Returns the full name of the setting that the error names.
    pub(crate) fn setting(&self) -> Option<String> {
        self.error.setting.as_deref().map(|setting| self.step.qualify(setting))
    }
}

pub(crate) fn find_fix(symptoms: &Symptoms<'_>, settings: &Settings) -> Fix {
    let named = symptoms.error.remedy.as_deref().and_then(Remedy::from_name);
    let default = (settings.is_custom_plugin && symptoms.is_from_connector).then_some(Remedy::Guess);

    match named.or(default) {
        Some(Remedy::Wait) => Fix::Wait,
        Some(Remedy::CopyTables) => Fix::CopyTables(None),
        Some(Remedy::EditConfig) => Fix::Edit(symptoms.setting().or_else(|| converter_setting(&symptoms.step))),
        Some(Remedy::EditCredentials) => {
            Fix::Edit(symptoms.setting().or_else(|| credential_setting(&symptoms.step, settings)))
        }
        Some(Remedy::SkipRecord) if symptoms.has_record || symptoms.step == FailedStep::Put => Fix::SkipRecord,
        Some(Remedy::Guess) => guess::from_words(symptoms, settings).unwrap_or_else(|| from_kind(symptoms)),
        _ => from_kind(symptoms),
    }
}

/// Like [`find_fix`], for a unit that still runs.
pub(crate) fn find_stall_fix(error: &DiagnosisView, is_from_connector: bool, cause: &str, settings: &Settings) -> Fix {
    let mentions = &guess::mentions(cause);
    let step = FailedStep::Unknown;

    find_fix(&Symptoms { error, step, has_record: false, is_from_connector, cause, mentions }, settings)
}

/// Returns whether an error or a condition points to wrong credentials, by its remedy, its setting or its words.
pub fn is_rejected_login(remedy: Option<Remedy>, setting: Option<&str>, message: &str) -> bool {
    let is_login = |name: &str| name.ends_with("user") || CREDENTIAL_SETTINGS.iter().any(|end| name.ends_with(end));

    remedy == Some(Remedy::EditCredentials) || setting.is_some_and(is_login) || guess::mentions_credentials(message)
}

fn from_kind(symptoms: &Symptoms<'_>) -> Fix {
    if let Some(setting) = symptoms.setting() {
        return Fix::Edit(Some(setting));
    }

    // This rules out the record, but a wrong address or token looks like an outage.
    if symptoms.error.external {
        let is_outage = symptoms.has_kind(ErrorKind::Retriable) || symptoms.step == FailedStep::Kafka;
        return if is_outage { Fix::Wait } else { Fix::Unknown };
    }

    match symptoms.step {
        // Sinks use this kind for any error for which no record may be skipped.
        FailedStep::Put if symptoms.has_kind(ErrorKind::Config) => Fix::Unknown,
        _ if symptoms.has_kind(ErrorKind::Config) => Fix::Edit(None),
        _ if symptoms.has_record => Fix::SkipRecord,
        FailedStep::Put if symptoms.has_kind(ErrorKind::Data) => Fix::SkipRecord,
        FailedStep::Put | FailedStep::Connector | FailedStep::Kafka | FailedStep::Unknown => Fix::Unknown,
        // The same step would fail in the same way again.
        FailedStep::Configuration | FailedStep::Converter(_) | FailedStep::Transformation(_) => Fix::Edit(None),
    }
}

fn converter_setting(step: &FailedStep) -> Option<String> {
    let FailedStep::Converter(part) = step else { return None };

    Some(format!("{part}.converter"))
}

pub(crate) fn credential_setting(step: &FailedStep, settings: &Settings) -> Option<String> {
    let is_of_step = |name: &str| match step {
        FailedStep::Converter(_) => name.contains(".converter."),
        FailedStep::Kafka => name.contains(".override."),
        _ => !name.contains(".converter."),
    };
    let is_candidate = |name: &&String| is_of_step(name) && !name.contains("ssl");

    let find = |names: Vec<&String>| {
        let with_ending = |ending: &&str| names.iter().find(|name| name.ends_with(*ending));
        CREDENTIAL_SETTINGS.iter().find_map(with_ending).map(|name| (*name).clone())
    };

    let configured = find(settings.config.keys().filter(is_candidate).collect());
    configured.or_else(|| find(settings.defined.iter().filter(is_candidate).collect()))
}
