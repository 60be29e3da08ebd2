//! Hands the target of a copy over to the application.
//!
//! A verification can outlast a request, so a promotion has three steps, and any worker can serve each of them:
//!
//! 1. A dry run waits until the target has all earlier changes, and notes the state of the source in a *checkpoint*.
//! 2. The client runs a verification.
//! 3. A request with the checkpoint checks that result, and copies the counters. Unless the source has changed since
//!    step 1, it then copies the database's settings and stops the copy.
//!
//! With `complete_schema`, steps 1 and 3 also build the target's schema, and each runs as a `job`.
//!
//! The ends of the tables' topics show writes exactly, whereas the server's log also covers other databases.

mod checkpoint;
mod job;

use std::collections::HashMap;
use std::time::Duration;

use connect_access::Role;
use connect_api::ConnectError;
use connect_config::providers::hide;
use connect_copy::memo_keys::PROMOTION_NOTE_PREFIX;
use connect_copy::moving::{Comparison, Finding, Mover, PROMOTED_SETTING};
use connect_copy::settings::is_enabled;
use connect_rest_model::{CopyState, Promotion, PromotionRequest, Verification, VerifiedTable};
use connect_storage::config_records::TargetState;
use connect_storage::table_notes;
use futures_util::FutureExt;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tokio::try_join;

use super::stored::StoredCopy;
use crate::runtime::wall_clock::wall_clock_ms;
use crate::service::copies::CopyContext;
use crate::service::errors::{connector_not_found, redact_secrets};
use crate::service::patch::Patch;
use crate::service::{HerderError, HerderResult, Precondition, VerificationAction};
use checkpoint::{Checkpoint, SourceState};
pub(in crate::service) use job::PromotionQuery;

/// These leave a part of the request's time for stopping the connectors.
const CHECK_TIMEOUT: Duration = Duration::from_secs(65);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(40);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The limit of each list in a response.
const LISTED_MAX: usize = 1000;

/// A stopped source cannot tell whether its database has changed.
const PROMOTED_EARLIER: &str = "it was promoted earlier, and the target lacks any write that the source has had since";

/// What a promoter compares.
#[derive(Clone, Copy)]
enum Scope {
    SchemaAndData,
    /// A job compares the schemas while it builds the target's.
    Data,
}

struct Promoter<'a> {
    context: CopyContext,
    copy: &'a StoredCopy,
    mover: &'a dyn Mover,
    scope: Scope,
}

impl CopyContext {
    pub(in crate::service) async fn promote(
        &self,
        name: &str,
        request: &PromotionRequest,
        is_dry_run: bool,
        slots: &Semaphore,
    ) -> HerderResult<Promotion> {
        let copy = self.stored_copy(name, Role::Edit)?;
        let mover = self.mover_of(&copy).await?;

        let builds_schema = request.complete_schema && mover.can_build_schema();
        let scope = if builds_schema { Scope::Data } else { Scope::SchemaAndData };
        let promoter = Promoter { context: self.clone(), copy: &copy, mover: &*mover, scope };

        let is_first_step = request.checkpoint.is_none() && (is_dry_run || request.complete_schema);
        let only_checks = is_dry_run || is_first_step;

        if self.is_promoted(&copy) {
            let findings = vec![Finding::new("copy", name, PROMOTED_EARLIER)];
            let mut promotion = Promotion { promoted: true, findings, ..Promotion::default() };

            if !only_checks {
                promoter.conclude(&mut promotion).boxed().await;
            }
            return Ok(presentable(promotion));
        }

        let checkpoint = request.checkpoint.as_deref().and_then(Checkpoint::parse);
        if checkpoint.is_none() && !is_first_step {
            return Err(HerderError::BadRequest(
                "a promotion needs the checkpoint that its dry run has returned".into(),
            ));
        }

        self.check_history_for_dry_run()?;
        if builds_schema && !is_dry_run {
            return self.start_promotion_job(&copy, request, checkpoint);
        }

        let checking = async {
            let _slot = slots.acquire().await;
            promoter.check(checkpoint, only_checks).await
        };
        let mut promotion = within(CHECK_TIMEOUT, checking.boxed()).await?;

        if !only_checks && !promotion.has_obstacles() {
            promoter.retire_sink().boxed().await?;
            promoter.conclude(&mut promotion).boxed().await;
        }
        Ok(presentable(promotion))
    }

    async fn mover_of(&self, copy: &StoredCopy) -> HerderResult<Box<dyn Mover>> {
        let plugin = self.copy_source(&copy.source).ok_or_else(|| connector_not_found(&copy.source))?;
        let sides = copy.connectors().map(|name| (name, self.stored_settings(name).unwrap_or_default()));

        self.open_mover(plugin, sides, &format!("{} cannot be promoted", copy.name)).await
    }

    pub(super) fn is_promoted(&self, copy: &StoredCopy) -> bool {
        self.stored_settings(&copy.sink).is_some_and(|config| is_enabled(&config, PROMOTED_SETTING))
    }
}

impl Promoter<'_> {
    async fn check(&self, checkpoint: Option<Checkpoint>, is_dry_run: bool) -> HerderResult<Promotion> {
        if let Some(finding) = self.obstacle().await? {
            let Comparison { mut findings, notes, .. } = self.compare().await?;
            findings.insert(0, finding);
            return Ok(Promotion { findings, notes, ..Promotion::default() });
        }

        match checkpoint {
            None => self.begin().boxed().await,
            Some(checkpoint) => self.finish(checkpoint, is_dry_run).boxed().await,
        }
    }

    /// Returns why waiting for the last change is pointless.
    async fn obstacle(&self) -> HerderResult<Option<Finding>> {
        let StoredCopy { name, source, sink } = self.copy;

        let problem = match self.context.copy_age(sink).await?.state {
            _ if !self.context.states_positions(source) => "its source needs provide.positions=true",
            CopyState::NotRunning => "it is not running; see its health",
            CopyState::Waiting => "the sink cannot write a table; see the table list",
            CopyState::NeedsCopy => "a table must be copied again; see the table list",
            _ => return Ok(None),
        };
        Ok(Some(Finding::new("copy", name, problem)))
    }

    async fn begin(&self) -> HerderResult<Promotion> {
        let before = self.source_state().await?;
        let time_ms = wall_clock_ms();

        let (comparison, has_caught_up) = try_join!(self.compare(), self.await_changes_before(time_ms))?;
        let Comparison { mut findings, notes, .. } = comparison;
        if !has_caught_up {
            let problem = format!("it has not caught up within {} s; see its age", CATCH_UP_TIMEOUT.as_secs());
            findings.insert(0, Finding::new("copy", &self.copy.name, problem));
            return Ok(Promotion { findings, notes, ..Promotion::default() });
        }

        let after = self.source_state().await?;
        let writes = after.writes_since(&before);
        let mut checkpoint = before.checkpoint(time_ms);

        // After a backfill, only a verification that begins from now on covers the new state.
        if writes.is_empty() && after.checkpoint(time_ms) != checkpoint {
            checkpoint = after.checkpoint(wall_clock_ms());
        }

        Ok(Promotion { checkpoint: Some(checkpoint.to_string()), writes, findings, notes, ..Promotion::default() })
    }

    async fn finish(&self, checkpoint: Checkpoint, is_dry_run: bool) -> HerderResult<Promotion> {
        let verification = match self.context.verification(&self.copy.sink, VerificationAction::Read).await {
            Ok(it) if it.state == Verification::FINISHED && it.started_ms >= checkpoint.time_ms => it,
            Ok(_) | Err(HerderError::NotFound(_)) => {
                return Err(HerderError::Conflict("the copy has not been verified since this checkpoint".into()));
            }
            Err(error) => return Err(error),
        };

        let Comparison { mut findings, notes, copied_tables } = self.compare().await?;
        findings.extend(unequal_tables(&verification, &copied_tables));

        let mut promotion =
            Promotion { checkpoint: Some(checkpoint.to_string()), findings, notes, ..Promotion::default() };
        if !is_dry_run && !promotion.has_obstacles() {
            promotion.sequences = self.mover.copy_counters().await.map_err(failed("copy the sequences"))?;
        }

        promotion.writes = self.source_state().await?.writes_after(checkpoint);

        // These come last, because they would also apply to the sink of a copy that keeps running.
        if !is_dry_run && !promotion.has_obstacles() {
            promotion.findings = self.mover.copy_settings().await.map_err(failed("copy the settings"))?;
        }
        Ok(promotion)
    }

    async fn compare(&self) -> HerderResult<Comparison> {
        let comparison = match self.scope {
            Scope::SchemaAndData => self.mover.compare().await,
            Scope::Data => self.mover.compare_data().await,
        };
        let mut comparison = comparison.map_err(failed("compare the databases"))?;

        let memos = table_notes::cached_memos(&*self.context.stores.offsets, &self.copy.sink);
        let notes = memos.into_iter().filter(|(key, _)| key.table.starts_with(PROMOTION_NOTE_PREFIX));
        comparison.notes.extend(notes.map(|(_, note)| note.text));

        Ok(comparison)
    }

    async fn source_state(&self) -> HerderResult<SourceState> {
        // In this order, a transaction that commits meanwhile shows in at least one of the two.
        let activity = self.mover.activity().await.map_err(failed("check the source for writes"))?;
        let sent = self.context.sent_events(&self.copy.source, &self.copy.sink).boxed().await;

        let mut sent = sent.map_err(failed("wait for the last change"))?;
        sent.retain(|table, _| !self.mover.is_heartbeat_table(table));

        let mut state = SourceState::new(activity);
        for (table, events) in sent {
            state.add_table(&table, events.end, events.last_change_ms);
        }

        let stored = self.context.stores.config.snapshot();
        for name in self.copy.connectors() {
            state.add(format!("the configuration of {name}"), stored.connector(name).map_or(-1, |it| it.offset));
        }
        Ok(state)
    }

    /// Returns whether the target has them in time.
    async fn await_changes_before(&self, time_ms: i64) -> HerderResult<bool> {
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;

        while self.context.copy_age(&self.copy.sink).await?.complete_through_ms < Some(time_ms) {
            if Instant::now() >= deadline {
                return Ok(false);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(true)
    }

    /// Stops the sink, and records the promotion in its configuration. If that fails, the sink resumes.
    async fn retire_sink(&self) -> HerderResult<()> {
        let sink = &self.copy.sink;
        self.context.set_target_state(sink.clone(), TargetState::Stopped).await?;

        let recording = async {
            self.context.await_tasks_stopped(sink).await?;

            let changes = [(PROMOTED_SETTING.to_owned(), Some("true".to_owned()))].into_iter().collect();
            Patch::new(sink.clone(), changes, Precondition::default()).apply(&self.context, || true).await
        };

        let recorded = recording.boxed().await;
        if recorded.is_err() {
            self.context.set_target_state(sink.clone(), TargetState::Started).await?;
        }
        recorded.map(drop)
    }

    /// The promotion is final now. After an error, the user would resume the application on the source.
    async fn conclude(&self, promotion: &mut Promotion) {
        if let Err(error) = self.stop_copy().boxed().await {
            promotion.notes.push(format!("The cleanup has failed, so run `promote` again before `delete`: {error}"));
        }

        promotion.promoted = true;
        promotion.checkpoint = None;
    }

    /// A repeated request does this again, in case the first one was interrupted.
    async fn stop_copy(&self) -> HerderResult<()> {
        for connector in self.copy.connectors() {
            self.context.set_target_state(connector.clone(), TargetState::Stopped).await?;
        }

        let action = "guard the target against later copies";
        within(RELEASE_TIMEOUT, async { self.mover.release_target(&self.copy.sink).await.map_err(failed(action)) })
            .await
    }
}

fn unequal_tables(verification: &Verification, names: &[String]) -> Vec<Finding> {
    let verified: HashMap<&str, &VerifiedTable> = verification.tables.iter().map(|it| (&*it.name, it)).collect();

    names.iter().filter_map(|name| unequal_rows(name, verified.get(name.as_str()).copied())).collect()
}

fn unequal_rows(name: &str, verified: Option<&VerifiedTable>) -> Option<Finding> {
    let problem = match verified {
        None => "not covered by the verification".to_owned(),
        Some(table) if table.outcome == VerifiedTable::EQUAL => return None,
        Some(VerifiedTable { reason: Some(reason), .. }) => format!("cannot be compared: {reason}"),
        Some(VerifiedTable { missing, extra, changed, .. }) => {
            format!("{missing} missing, {extra} extra and {changed} changed in the target; verify and repair the copy")
        }
    };

    Some(Finding::new("rows", name, problem))
}

/// Bounds the lists, and removes secrets.
fn presentable(mut promotion: Promotion) -> Promotion {
    promotion.omitted_findings = promotion.findings.len().saturating_sub(LISTED_MAX);
    promotion.findings.truncate(LISTED_MAX);
    promotion.writes.truncate(LISTED_MAX);
    promotion.notes.truncate(LISTED_MAX);

    let details = promotion.findings.iter_mut().flat_map(|it| it.statement.iter_mut().chain([&mut it.problem]));
    for text in details.chain(&mut promotion.writes).chain(&mut promotion.notes) {
        *text = hide(text).into_owned();
    }
    promotion
}

async fn within<T>(limit: Duration, work: impl Future<Output = HerderResult<T>>) -> HerderResult<T> {
    timeout(limit, work).await.unwrap_or_else(|_| {
        let seconds = limit.as_secs();
        Err(HerderError::Conflict(format!(
            "the databases took more than {seconds} s; see the copy's age, and try again"
        )))
    })
}

fn failed(action: &'static str) -> impl Fn(ConnectError) -> HerderError {
    move |error| redact_secrets(HerderError::Conflict(format!("cannot {action}: {error}")))
}
