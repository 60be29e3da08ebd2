//! Serves dry runs: finds the configuration and the records to try, and runs them through
//! [`runtime::trial`](crate::runtime::trial).

mod read_back;
mod results;

use std::time::Duration;

use connect_api::{ConnectError, HealthReporter, Props, Record, SchemaAndValue};
use tokio::time::Instant;

use super::errors::{connector_not_found, redact_secrets};
use super::patch::merged;
use super::permissions::{Draft, check_settings};
use super::plugin_calls::{PluginCall, call_plugin};
use super::reads::connector_type;
use super::tap::{TapRequest, transformation_names};
use super::{HerderError, HerderResult, RequestContext};
use crate::runtime::connector_plugin;
use crate::runtime::trial::{self, TRIAL_TIMEOUT, TrialRecords};
use connect_config::connector::check_chain_length;
use connect_config::providers::hide;
use connect_pipeline::{Failure, Phase};
use connect_record_json::{RecordCodec, original_record, step_name};
use connect_rest_model::{ConnectorType, MissingWorker, RecordView, TrialInput, TrialResponse};
use connect_storage::ClusterState;
use connect_storage::records::{RawConfig, non_null_settings};
use connect_storage::status_records::UnitId;
use connect_tap::Step;
use read_back::{ReadBack, start_after_converter};

/// The timeout is longer than the dry run's own timeout, which can stop a JVM and report the cause.
const TRIAL: PluginCall =
    PluginCall { activity: "processing the records", timeout: TRIAL_TIMEOUT.saturating_add(Duration::from_secs(6)) };

/// How long to wait for the tap's first samples.
const TAP_WAIT: Duration = Duration::from_secs(3);

/// The request of `POST /connectors/{name}/trial`.
#[derive(Debug)]
pub struct Trial {
    pub config: TrialConfig,
    pub source: TrialSource,
}

/// The configuration that a dry run or a connection test uses.
#[derive(Debug)]
pub enum TrialConfig {
    Stored,
    /// The stored configuration with these changes. A `None` value removes the setting.
    Patched(RawConfig),
    /// This configuration. The connector does not have to exist.
    Supplied(RawConfig),
}

impl TrialConfig {
    /// Returns the complete configuration, with its references unresolved.
    pub(super) fn into_raw(self, state: &ClusterState, name: &str) -> HerderResult<RawConfig> {
        let stored =
            || state.connector(name).map(|entry| entry.config.to_raw()).ok_or_else(|| connector_not_found(name));

        let mut config = match self {
            TrialConfig::Stored => stored()?,
            TrialConfig::Patched(changes) => merged(stored()?, &changes),
            TrialConfig::Supplied(config) => config,
        };
        config.insert("name".to_owned(), Some(name.to_owned()));
        Ok(config)
    }
}

/// Where a dry run takes its records from.
#[derive(Debug)]
pub enum TrialSource {
    Supplied(Vec<RecordView>),
    /// Up to this many records from an input, or from the default for the connector's type.
    Input(Option<TrialInput>, usize),
}

impl RequestContext {
    pub(super) async fn trial(&self, name: &str, Trial { config, source }: Trial) -> HerderResult<TrialResponse> {
        let mut connector = self.trial_config(name, config).await?;
        connector_plugin::find(&self.deps.registry(), &connector).map_err(|error| bad_request(error.to_string()))?;
        check_chain_length(&connector).map_err(bad_request)?;
        let is_sink = connector_type(&self.deps.registry(), &connector) == ConnectorType::Sink;

        let read_back_limit = match source {
            TrialSource::Input(None, limit) if !is_sink => Some(limit),
            _ => None,
        };
        let (mut input, missing) = self.trial_records(name, &connector, source, is_sink).await?;

        let mut note = None;
        if let Some(limit) = read_back_limit.filter(|_| input.records.is_empty()) {
            note = Some(match self.read_back(name, &connector, limit).await {
                Ok(ReadBack { settings, records, explanation }) => {
                    (connector, input) = (settings, TrialRecords { records, are_raw: true });
                    explanation
                }
                Err(reason) => format!("The source has no live samples, and {}.", hide(&reason)),
            });
        }

        let is_read_back = input.are_raw && !is_sink;
        let mut steps = Vec::from_iter((input.are_raw && is_sink).then(|| step_name(&Step::Converter).to_owned()));
        steps.extend(transformation_names(&connector));

        let health = HealthReporter::default();
        let chain_health = health.clone();
        let connector_name = name.to_owned();
        let results = call_plugin(&self.deps, UnitId::Connector(name.to_owned()), TRIAL, move |deps| {
            let record_count = input.records.len();
            let traces = trial::run(deps, &connector, input, &chain_health, Instant::now() + TRIAL_TIMEOUT);
            let mut traces = traces.map_err(|error| with_causes("", &error))?;
            let untried = record_count - traces.len();
            if is_read_back {
                traces = traces.into_iter().filter_map(start_after_converter).collect();
            }

            results::format(&connector_name, traces, untried)
        });
        let (results, omission) = results.await.map_err(|error| match error {
            // A plugin that panics or hangs is a result of the dry run, not a failure of the worker.
            HerderError::Internal(message) => HerderError::BadRequest(message),
            other => other,
        })?;

        let note = note.into_iter().chain(omission).reduce(|first, second| format!("{first} {second}"));
        let warnings = self.masked_report(name, None, &health.report()).conditions;

        Ok(TrialResponse { steps, results, missing, note, warnings })
    }

    /// Returns the configuration to try, with its references resolved.
    async fn trial_config(&self, name: &str, config: TrialConfig) -> HerderResult<Props> {
        let is_stored = matches!(config, TrialConfig::Stored);
        let config = config.into_raw(&self.state, name)?;
        if !is_stored {
            check_settings(&self.deps, &self.author.caller, Some(&self.state), &config, Draft::Complete).await?;
        }
        self.resolve_references(name, non_null_settings(&config)).await
    }

    async fn trial_records(
        &self,
        name: &str,
        connector: &Props,
        source: TrialSource,
        is_sink: bool,
    ) -> HerderResult<(TrialRecords, Vec<MissingWorker>)> {
        let (views, missing) = match source {
            TrialSource::Supplied(views) => (views, Vec::new()),
            TrialSource::Input(None | Some(TrialInput::Topic), limit) if is_sink => {
                let records = self.newest_records(name, connector, limit).await?;
                return Ok((TrialRecords { records, are_raw: true }, Vec::new()));
            }
            TrialSource::Input(Some(TrialInput::Topic), _) => {
                let message = "a source's topics hold records that are already transformed; take the records from \
                               `tap` or `dead-letters`, or supply them";
                return Err(HerderError::BadRequest(message.to_owned()));
            }
            TrialSource::Input(None | Some(TrialInput::Tap), limit) => self.tapped_records(name, limit).await?,
            TrialSource::Input(Some(TrialInput::DeadLetters), limit) => {
                let dead_letters = self.newest_dead_letters(name, limit).await?;
                // A source's queue can hold records that cannot be transformed again.
                (dead_letters.into_iter().filter_map(|letter| original_record(letter).ok()).collect(), Vec::new())
            }
        };
        Ok((parse_records(&views, is_sink)?, missing))
    }

    /// Returns the last rejected records and the newest samples, as they entered the chain.
    async fn tapped_records(&self, name: &str, limit: usize) -> HerderResult<(Vec<RecordView>, Vec<MissingWorker>)> {
        let tap = self.tap(name, TapRequest { wait: TAP_WAIT, ..TapRequest::default() }).await?;
        let mut records: Vec<RecordView> = Vec::new();
        for sample in tap.last_rejected.into_iter().chain(tap.samples.into_iter().rev()) {
            let record = sample.trace.input;
            if records.len() < limit && !record.truncated && !records.contains(&record) {
                records.push(record);
            }
        }
        Ok((records, tap.missing))
    }
}

/// Parses the records. A source has no converters that read, so its raw records are taken for JSON, text or bytes.
fn parse_records(views: &[RecordView], is_sink: bool) -> HerderResult<TrialRecords> {
    let are_raw = is_sink && views.iter().all(|view| view.raw);
    if is_sink && !are_raw && views.iter().any(|view| view.raw) {
        return Err(HerderError::BadRequest("either all records or none must be raw".to_owned()));
    }
    let mut codec = RecordCodec::default();
    let mut parse = |view: &RecordView| -> connect_api::Result<Record> {
        let mut record = codec.parse(view)?;
        if view.raw && !are_raw {
            let headers = record.headers.iter_mut().map(|header| &mut header.value);
            let parts: Vec<&mut SchemaAndValue> =
                [&mut record.key, &mut record.value].into_iter().chain(headers).collect();
            for part in parts {
                *part = codec.infer(part)?;
            }
        }
        Ok(record)
    };
    let records = (1..).zip(views).map(|(number, view)| {
        parse(view).map_err(|error| with_causes(&format!("record {number} is not valid: "), &error))
    });
    Ok(TrialRecords { records: records.collect::<HerderResult<_>>()?, are_raw })
}

fn with_causes(prefix: &str, error: &ConnectError) -> HerderError {
    bad_request(format!("{prefix}{}", Failure::new(Phase::Configure, error).message))
}

fn bad_request(message: String) -> HerderError {
    redact_secrets(HerderError::BadRequest(message))
}
