//! Moves the offsets of a connector in any state: stops it, makes a savepoint, changes the offsets and restores its
//! former state. Like every request, a move runs to completion if its client disconnects.
//!
//! The record that stops the connector carries a [`MoveMark`]. The mark keeps other moves out, on any worker. The
//! former state is restored only if the mark is still there, so a move never overrides an operator who has stopped,
//! paused or resumed the connector in the meantime.
//!
//! No worker takes over if this one dies or shuts down during a move. The connector then stays stopped, and the mark
//! expires. A later move inherits the former state from that mark, and restores it if it succeeds.

mod outcome;
mod resting_state;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use connect_offset_moves::{offsets_after, plan_savepoint, to_changes};
use connect_rest_model::{IsolatedRecord, MoveOffsetsResponse, PartitionPreview};
use connect_storage::ClusterState;
use connect_storage::config_records::TargetState;
use connect_storage::offset_moves::MoveMark;
use connect_storage::topic_log::CheckedWriteError;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::errors::checked_write_error;
use super::offset_changes::{BeyondEnd, ChangeEffect};
use super::writes::{require_connector, state_action};
use super::{Author, HerderError, HerderResult, LogPosition, OffsetTarget, RequestContext};
use crate::runtime::wall_clock::wall_clock_ms;
use outcome::{Moved, NotMoved, conclude, state_name};
use resting_state::RestingState;

/// How long a mark keeps other moves out. A move that takes longer can lose its mark, and then gives up.
const MARK_LIFETIME: Duration = Duration::from_secs(180);

/// How long to keep waiting for the tasks to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(45);

/// How long each of the later steps is repeated after temporary errors.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Where a move takes the offsets.
#[derive(Debug, Clone)]
pub enum Destination {
    Offsets(OffsetTarget),
    /// A position in a sink's topics.
    Position(LogPosition),
    /// The offsets after a sink's bad records.
    PastRecords(Vec<IsolatedRecord>),
}

impl RequestContext {
    pub(super) async fn preview_move(&self, connector: &str, to: &Destination) -> HerderResult<MoveOffsetsResponse> {
        let (_, offsets) = self.plan_move(connector, to).await?;
        let state = self.stores.config.snapshot().target_state(connector);

        Ok(MoveOffsetsResponse { offsets, savepoint: None, state: state_name(state).to_owned() })
    }

    pub(super) async fn make_move(&self, connector: &str, to: &Destination) -> HerderResult<MoveOffsetsResponse> {
        // Do not stop the connector for a request that cannot succeed.
        self.plan_move(connector, to).await?;

        // The author's note belongs only to the history entry of the change.
        let author = Arc::new(Author { note: None, ..Author::clone(&self.author) });
        let without_note = RequestContext { author, ..self.clone() };

        let until_ms = wall_clock_ms() + MARK_LIFETIME.as_millis() as i64;
        let (mark, found) = without_note.stop_with_mark(connector, until_ms).await?;

        let moved = self.save_and_change(connector, to, mark).await;

        let end = match &moved {
            Ok(_) => RestingState::Target(mark.former),
            Err(NotMoved::Unchanged(_)) => found,
            Err(NotMoved::Incomplete { .. }) => RestingState::Target(TargetState::Stopped),
        };
        let state = without_note.remove_mark(connector, mark, end).await;

        conclude(connector, moved, state)
    }

    /// Returns the change that reaches the destination from the present offsets and topics, and its effect.
    async fn plan_move(&self, name: &str, to: &Destination) -> HerderResult<(OffsetTarget, Vec<PartitionPreview>)> {
        self.find_or_catch_up(|state, _| require_connector(state, name)).await?;

        let change = match to {
            Destination::Offsets(change) => change.clone(),
            Destination::Position(position) => match to_changes(self.look_up_offsets(name, *position).await?) {
                changes if changes.is_empty() => {
                    return Err(HerderError::BadRequest(format!("none of the topics of {name} exists")));
                }
                changes => OffsetTarget::Offsets(changes),
            },
            Destination::PastRecords(records) => {
                self.sink_config(name)?;
                let changes = offsets_after(records, &self.offsets(name).await?);
                OffsetTarget::Offsets(changes.map_err(|error| HerderError::BadRequest(error.to_string()))?)
            }
        };

        let preview = self.preview(name, &change, BeyondEnd::Reject).await?;
        Ok((change, preview.offsets))
    }

    /// Stops the connector unless another move is in progress. Returns the mark and the state that it replaces.
    async fn stop_with_mark(&self, connector: &str, until_ms: i64) -> HerderResult<(MoveMark, RestingState)> {
        let entry = self.begin_entry().await?;

        let nonce = fastrand::i64(..);
        let mark_for = move |found: RestingState| MoveMark { nonce, until_ms, former: found.requested_state() };

        let found = Arc::new(Mutex::new(RestingState::Target(TargetState::Stopped)));
        let (name, seen) = (connector.to_owned(), found.clone());
        let check = move |state: &ClusterState| {
            require_connector(state, &name)?;
            require_no_move(state, &name)?;

            let found = RestingState::of(state, &name);
            *seen.lock() = found;
            Ok(mark_for(found).stop(state, &name))
        };
        let written = self.stores.config.put_for_connector(connector, check).await;
        let found = *found.lock();
        let mark = mark_for(found);

        if matches!(written, Err(CheckedWriteError::Unknown(_) | CheckedWriteError::NotReadBack(_))) {
            // The client learns from the first error that the connector may be stopped.
            _ = self.remove_mark(connector, mark, found).await;
        }
        written.map_err(checked_write_error)?;

        if found.target_state() != TargetState::Stopped {
            let action = state_action(TargetState::Stopped);
            entry.record(connector, action, action.as_str()).await;
        }
        Ok((mark, found))
    }

    async fn save_and_change(&self, connector: &str, to: &Destination, mark: MoveMark) -> Result<Moved, NotMoved> {
        let prepared = self.prepare_change(connector, to).await;
        self.require_mark(connector, mark).map_err(NotMoved::Unchanged)?;
        let (change, moved) = prepared.map_err(NotMoved::Unchanged)?;

        self.apply_change(connector, &change, mark, moved).await
    }

    /// Makes the change that `moved` describes, and repeats it after temporary errors while the mark is in place.
    async fn apply_change(
        &self,
        connector: &str,
        change: &OffsetTarget,
        mark: MoveMark,
        moved: Moved,
    ) -> Result<Moved, NotMoved> {
        let (deadline, effect) = (Instant::now() + RETRY_TIMEOUT, ChangeEffect::default());
        let error = loop {
            let Err(error) = self.change_offsets_tracked(connector, change, &effect).await else { return Ok(moved) };

            if !error.is_transient() || Instant::now() >= deadline {
                break error;
            }
            sleep(RETRY_INTERVAL).await;

            if let Err(error) = self.require_mark(connector, mark) {
                break error;
            }
        };

        Err(match effect.is_possible() {
            true => NotMoved::Incomplete { error, savepoint: moved.savepoint },
            // The error for a concurrent resume would claim that offsets may have changed.
            false => NotMoved::Unchanged(self.require_mark(connector, mark).err().unwrap_or(error)),
        })
    }

    /// Plans the change and makes the savepoint. It waits for the tasks, which commit when they stop.
    async fn prepare_change(&self, connector: &str, to: &Destination) -> HerderResult<(OffsetTarget, Moved)> {
        retry(STOP_TIMEOUT, HerderError::is_transient, || self.await_tasks_stopped(connector)).await?;

        let (change, offsets) = self.plan_move(connector, to).await?;

        let restored = if let OffsetTarget::Savepoint(name) = &change { Some(name.as_str()) } else { None };
        let plan = plan_savepoint(self.savepoints(connector).await?, wall_clock_ms(), restored);
        for obsolete in &plan.obsolete {
            self.delete_savepoint(connector, obsolete).await?;
        }
        self.create_savepoint(connector, &plan.name).await?;

        Ok((change, Moved { offsets, savepoint: plan.name }))
    }

    fn require_mark(&self, connector: &str, mark: MoveMark) -> HerderResult<()> {
        require_mark(&self.stores.config.snapshot(), connector, mark)
    }

    /// Sets the state `end` if the mark is still in place. Returns the state that the connector is left in.
    async fn remove_mark(&self, connector: &str, mark: MoveMark, end: RestingState) -> HerderResult<TargetState> {
        // The write is conditional, so it can be repeated even if its outcome is unknown.
        retry(RETRY_TIMEOUT, |_| true, || self.try_remove_mark(connector, mark, end)).await
    }

    async fn try_remove_mark(&self, connector: &str, mark: MoveMark, end: RestingState) -> HerderResult<TargetState> {
        let entry = self.begin_entry().await?;

        let name = connector.to_owned();
        let check = move |state: &ClusterState| {
            require_mark(state, &name, mark)?;
            Ok(end.records(state, &name))
        };
        let written = self.stores.config.put_for_connector(connector, check).await;

        if matches!(written, Err(CheckedWriteError::Rejected(_))) {
            return Ok(self.stores.config.snapshot().target_state(connector));
        }
        written.map_err(checked_write_error)?;

        let target = end.target_state();
        if target != TargetState::Stopped {
            let action = state_action(target);
            entry.record(connector, action, action.as_str()).await;
        }
        Ok(target)
    }
}

fn require_no_move(state: &ClusterState, connector: &str) -> HerderResult<()> {
    if state.move_mark(connector).is_none_or(|mark| mark.has_expired(wall_clock_ms())) {
        return Ok(());
    }

    Err(HerderError::Conflict(format!(
        "another request is moving the offsets of {connector}; wait for it to finish. If its worker has died, try \
         again in {} minutes, or stop or resume the connector first",
        MARK_LIFETIME.as_secs() / 60
    )))
}

fn require_mark(state: &ClusterState, connector: &str, mark: MoveMark) -> HerderResult<()> {
    if state.move_mark(connector) == Some(mark) {
        return Ok(());
    }

    Err(HerderError::Conflict(format!("another request stopped, paused, resumed or deleted {connector} meanwhile")))
}

/// Repeats a step for as long as it fails temporarily, up to `timeout`.
async fn retry<T, F: Future<Output = HerderResult<T>>>(
    timeout: Duration,
    is_temporary: fn(&HerderError) -> bool,
    step: impl Fn() -> F,
) -> HerderResult<T> {
    let deadline = Instant::now() + timeout;

    loop {
        match step().await {
            Err(error) if is_temporary(&error) && Instant::now() < deadline => {}
            result => return result,
        }
        sleep(RETRY_INTERVAL).await;
    }
}
