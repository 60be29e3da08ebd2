//! Stores an earlier version of a connector's configuration again. Apart from where the configuration comes from, a
//! rollback is an ordinary write: it is validated, gets a new version number, and leaves the offsets alone.

use std::time::Duration;

use connect_history::{Config, RestoredConfig, changed_secrets, restore_secrets, setting_changes};
use connect_rest_model::{DryRunAction, ReplayRequest, RollbackDeadLetters, RollbackRequest, RollbackResponse};
use connect_storage::ClusterState;
use connect_storage::records::{RawConfig, non_null_settings};

use super::hiding::lifted_rules;
use super::{etag, masked};
use crate::runtime::replay::DLQ_TOPIC_SETTING;
use crate::service::context::{BROKER_TIMEOUT, RequestContext};
use crate::service::errors::catch_up_error;
use crate::service::writes::PutMode;
use crate::service::{ConnectorChange, HerderError, HerderResult, Precondition, Versions};

/// The prefix of the settings of a dead letter queue.
const QUEUE_PREFIX: &str = "errors.deadletterqueue.";

/// How long a dry run waits for the number of dead letters. An unreadable queue must not hold up a rollback.
const COUNT_WAIT: Duration = Duration::from_secs(3);

impl RequestContext {
    /// Returns the response and, unless this is a dry run, the offset of the new connector record.
    pub(in crate::service) async fn roll_back(
        &self,
        name: String,
        request: RollbackRequest,
        precondition: Precondition,
        is_dry_run: bool,
    ) -> HerderResult<(RollbackResponse, Option<i64>)> {
        let (history_read, config_read) =
            tokio::join!(self.deps.history.catch_up(), self.stores.config.log().read_to_end(BROKER_TIMEOUT));
        config_read.map_err(|error| catch_up_error(&error))?;
        let state = self.stores.config.snapshot();
        let current = state.connector(&name);
        precondition.check(&name, current.map(|entry| entry.offset))?;
        let (restored_version, stored) = self.find_version(&state, &name, request.version, history_read.err())?;
        let old = current.map(|entry| non_null_settings(&entry.config)).unwrap_or_default();
        let restored = restore_secrets(&stored, &self.deps.registry().secret_rules(&stored), &old, &request.secrets);
        let RestoredConfig { config: new, missing_secrets } = restored.map_err(|setting| {
            HerderError::BadRequest(format!(
                "the setting {setting:?} is not hidden in version {restored_version}; remove it from `secrets`"
            ))
        })?;

        let replaying = with_present_queue(new.clone(), &old);
        let loses_queue = queue_of(&new) != queue_of(&old);
        let dead_letters = if request.replay {
            let (_, plan) = Box::pin(self.plan_replay(&name, replaying.clone(), &ReplayRequest::default())).await?;
            Some(RollbackDeadLetters { topic: plan.topic, records: plan.records, loses_queue, replay_obstacle: None })
        } else if is_dry_run {
            Box::pin(self.preview_dead_letters(&name, replaying.clone(), loses_queue)).await
        } else {
            None
        };
        let new = if request.replay { replaying } else { new };

        let config: RawConfig = new.iter().map(|(setting, value)| (setting.clone(), Some(value.clone()))).collect();
        // The secrets were taken from this very configuration, so the write must not replace any other.
        let unchanged = Precondition {
            present: current.map(|entry| Versions::OneOf(vec![entry.offset])),
            absent: current.is_none(),
        };
        let mut version = self.draft_change(&name, &config).await.plan(&state).header.version;
        let mut offset = None;
        let message = if !missing_secrets.is_empty() {
            let message = missing_secrets_message(restored_version, &missing_secrets);
            if !is_dry_run {
                return Err(HerderError::BadRequest(message));
            }
            format!("This was a dry run: {message}")
        } else if is_dry_run {
            let checked = self.dry_run(name.clone(), ConnectorChange::Put(config, unchanged)).await;
            checked.map_err(|error| explain_race(error, &name, &precondition))?;
            "This was a dry run: all checks passed, and nothing was changed".to_owned()
        } else {
            let written = self.put_version(&name, config, PutMode::Replace(unchanged), Some(restored_version)).await;
            let written = written.map_err(|error| explain_race(error, &name, &precondition))?;
            (version, offset) = (written.version, Some(written.offset));
            if request.replay {
                // The request waits until task 0 has the restored configuration.
                Box::pin(self.replay(&name, ReplayRequest::default(), false)).await.map_err(|error| {
                    HerderError::Internal(format!(
                        "Connector {name} was rolled back, but the replay did not start: {error}"
                    ))
                })?;
            }
            format!("Saved version {restored_version} of connector {name} as version {version}")
        };
        let (masked_old, masked_new) = (masked(&self.deps, &old), masked(&self.deps, &new));
        let response = RollbackResponse {
            dry_run: is_dry_run,
            name,
            action: if current.is_some() { DryRunAction::Update } else { DryRunAction::Create },
            restored_version,
            version,
            replaced_etag: current.map(|entry| etag(entry)),
            changes: setting_changes(
                &masked_old,
                &masked_new,
                &changed_secrets([&old, &new], [&masked_old, &masked_new]),
            ),
            lifted_rules: lifted_rules(&masked_old, &masked_new),
            config: masked_new,
            missing_secrets,
            dead_letters: dead_letters.filter(|it| it.records > 0),
            message,
        };
        Ok((response, offset))
    }

    /// Returns whether restoring a version could send columns that the connector hides now.
    pub(in crate::service) fn rollback_reveals(&self, name: &str, version: u64) -> bool {
        let present = masked(&self.deps, &self.stored_settings(name).unwrap_or_default());
        let earlier = self.find_version(&self.state, name, Some(version), None);

        earlier.is_ok_and(|(_, earlier)| !lifted_rules(&present, &earlier).is_empty())
    }

    /// Returns the last settings of a deleted connector, without its secrets.
    pub(in crate::service) async fn deleted_settings(&self, name: &str) -> Option<Config> {
        tokio::time::timeout(BROKER_TIMEOUT, self.deps.history.catch_up()).await.ok()?.ok()?;

        self.find_version(&self.state, name, None, None).ok().map(|(_, config)| config)
    }

    /// Describes the connector's dead letters, and whether it could replay them with the configuration `replaying`.
    async fn preview_dead_letters(
        &self,
        name: &str,
        replaying: Config,
        loses_queue: bool,
    ) -> Option<RollbackDeadLetters> {
        let topic = queue_of(&replaying)?.to_owned();
        let request = ReplayRequest::default();

        let read = async {
            match self.plan_replay(name, replaying, &request).await {
                Ok((_, plan)) => Some((plan.records, None)),
                Err(error) => {
                    let with_messages = false;
                    let summary = self.dead_letter_summary(name, with_messages).await.ok()?;
                    Some((summary.not_replayed, Some(error.to_string())))
                }
            }
        };
        let (records, replay_obstacle) = match tokio::time::timeout(COUNT_WAIT, read).await {
            Ok(found) => found?,
            // The health has a recent count of a long queue, and the rollback itself checks for obstacles again.
            Err(_) => (self.unreplayed_dead_letters(vec![name.to_owned()], COUNT_WAIT).await.remove(name)?, None),
        };

        Some(RollbackDeadLetters { topic, records, loses_queue, replay_obstacle })
    }

    /// Returns the number and the masked configuration of the version to restore. `read_problem` says why the history
    /// may be incomplete.
    fn find_version(
        &self,
        state: &ClusterState,
        name: &str,
        mut number: Option<u64>,
        read_problem: Option<String>,
    ) -> HerderResult<(u64, Config)> {
        let (history, exists) = (&self.deps.history, state.connector(name).is_some());
        if read_problem.is_some() {
            // The last version that this worker happens to know need not be the previous one.
            number.get_or_insert(state.last_version(name).saturating_sub(exists.into()));
        }
        let Some(found) = history.find_version(name, number, state, &|config| masked(&self.deps, config)) else {
            let wanted =
                number.filter(|number| *number > 0).map_or("earlier version".to_owned(), |n| format!("version {n}"));
            let message = format!("Connector {name} has no {wanted} in its history");
            return Err(match read_problem {
                Some(problem) if history.is_enabled() => HerderError::Unavailable(format!("{message}, but {problem}")),
                Some(problem) => HerderError::NotFound(format!("{message}, because {problem}")),
                None if history.has_evicted() => HerderError::NotFound(format!(
                    "{message}, or it is among the old entries that do not fit in the worker's memory"
                )),
                None => HerderError::NotFound(format!("{message}; GET /connectors/{name}/history lists the versions")),
            });
        };
        let number = found.change.version;
        let not_stored = || {
            let reason = "its configuration was not stored: it was too large for the history topic, or the worker lacked \
                          the plugin that tells which settings are secret";
            HerderError::Conflict(format!("Version {number} of connector {name} cannot be restored, because {reason}"))
        };
        let mut config = found.config.ok_or_else(not_stored)?;
        // As in any other write, the connector must not take over another one's consumer group and offsets.
        config.insert("name".to_owned(), name.to_owned());
        Ok((number, config))
    }
}

fn queue_of(config: &Config) -> Option<&str> {
    config.get(DLQ_TOPIC_SETTING).map(|topic| topic.trim()).filter(|topic| !topic.is_empty())
}

/// Gives a restored configuration the dead letter queue of the present one, unless it has the same.
fn with_present_queue(mut restored: Config, present: &Config) -> Config {
    if queue_of(&restored) != queue_of(present) {
        restored.retain(|name, _| !name.starts_with(QUEUE_PREFIX));
        restored.extend(present.clone().into_iter().filter(|(name, _)| name.starts_with(QUEUE_PREFIX)));
    }

    restored
}

fn missing_secrets_message(version: u64, settings: &[String]) -> String {
    format!(
        "version {version} has secrets that the history does not store and the connector does not have now; send the \
         complete values of these settings in `secrets`: {}",
        settings.join(", ")
    )
}

/// Converts the failure of the rollback's own precondition, unless the client also asked for that condition.
fn explain_race(error: HerderError, name: &str, requested: &Precondition) -> HerderError {
    match error {
        HerderError::PreconditionFailed(_) if *requested == Precondition::default() => HerderError::Conflict(format!(
            "Connector {name} was changed while the rollback was being prepared; nothing was changed, try again"
        )),
        error => error,
    }
}
