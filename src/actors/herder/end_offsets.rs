//! Requests the end offsets that renew this worker's lease, and passes them to the control plane as they arrive.
//!
//! The logs decide when requests are really sent, and bound them. A token adds no future and no thread here.

use std::time::Duration;

use actix::prelude::*;
use futures_util::stream;
use tokio::sync::watch;

use super::Herder;
use super::end_offset_tokens::{CONFIG_SLOT, EndOffsetTokens};
use super::stores::Stores;
use super::view_age::Verdict;
use crate::runtime::lease;
use connect_cluster::{Event, Millis, Token};
use connect_storage::topic_log::{LogError, PartitionEnd, TopicLog};
use connect_storage::warn_limit::WarnLimit;
use connect_storage::warn_or_debug;

#[derive(Default)]
pub(super) struct EndOffsetState {
    tokens: EndOffsetTokens,
    warnings: WarnLimit,
    /// Whether the current outage was logged as a warning.
    has_warned: bool,
}

/// A log has new end offsets or errors.
pub(super) struct EndOffsetsChanged;

impl Herder {
    pub(super) fn follow_end_offsets(&mut self, stores: &Stores, context: &mut Context<Self>) {
        self.end_offsets.tokens = EndOffsetTokens::new(1 + stores.status.log().partition_count());
        context.add_stream(changes([stores.config.log(), stores.status.log()].map(TopicLog::watch_end_offsets)));
    }

    pub(super) fn fetch_end_offsets(&mut self, token: Token, context: &mut Context<Self>) {
        let Some(stores) = &self.stores else { return };

        // The control plane issues another token within this time.
        let timeout = self.deps.config.worker_fence_timeout;
        let tickets = [stores.config.log(), stores.status.log()].map(|log| log.request_end_offsets(timeout));

        let now = lease::now();
        self.end_offsets.tokens.issue(token, tickets, now);
        if self.overdue_end_offset(now).is_some() {
            // Deferred, because the control plane's current actions must be executed before its next step.
            context.run_later(Duration::ZERO, Herder::deliver_end_offsets);
        }
    }

    fn overdue_end_offset(&self, now: Millis) -> Option<(usize, Token)> {
        self.end_offsets.tokens.overdue(self.deps.config.worker_fence_timeout.as_millis() as u64, now)
    }

    /// Passes the end offsets that the control plane has not seen yet to it, and updates `end_offsets_error`.
    pub(super) fn deliver_end_offsets(&mut self, context: &mut Context<Self>) {
        let Some(stores) = self.stores.clone() else { return };
        let (ends, now) = (ends_by_slot(&stores), lease::now());

        for (slot, end) in ends.iter().enumerate() {
            let answer = end.answer.filter(|(ticket, _)| self.end_offsets.tokens.is_news(slot, *ticket));
            let Some((ticket, offset)) = answer else { continue };

            match self.judge_view(slot, now, context) {
                Verdict::Trusted => {}
                // The end offset stays in the log, and is judged again at the next call.
                Verdict::Unverified => continue,
                Verdict::Expired { .. } => return,
            }

            if let Some(requested_at) = self.end_offsets.tokens.credit(slot, ticket, offset) {
                self.view.age.add_end_offset(slot, requested_at, offset);
            }
        }
        self.update_view_age();

        let events = self.end_offsets.tokens.take_events();
        let has_advanced = self.end_offsets.tokens.forget_complete(now);
        if let Some(timer) = self.forced_shutdown.take_if(|_| has_advanced) {
            context.cancel_future(timer);
        }

        let overdue = self.overdue_end_offset(now);
        let timeout = self.deps.config.worker_fence_timeout;
        let error = request_error(&stores, &ends).or_else(|| {
            let topic = log_of(&stores, overdue?.0).topic().into();
            Some(LogError::Timeout { topic, operation: "fetching the end offsets", timeout })
        });
        if error.is_some() || has_advanced {
            self.set_end_offsets_error(error);
        }

        for event in events.into_iter().chain(overdue.map(|(_, token)| Event::EndOffsetsFailed { token })) {
            self.step(event, context);
        }
        if self.end_offsets_error.is_some() {
            self.shut_down(context);
        }
    }

    /// Logs only the start and the end of an outage, which may last for hours, and only rarely if outages repeat.
    fn set_end_offsets_error(&mut self, error: Option<LogError>) {
        let state = &mut self.end_offsets;
        match (&self.end_offsets_error, &error) {
            (None, Some(error)) => {
                state.has_warned = state.warnings.allows(error.is_retriable());
                let message = "failed to fetch the end offsets of the internal topics; retrying";
                warn_or_debug!(state.has_warned, %error, "{message}");
            }
            (Some(_), None) if state.has_warned => {
                tracing::info!("the end offsets of the internal topics are available again");
            }
            _ => {}
        }
        self.end_offsets_error = error;
    }
}

impl StreamHandler<EndOffsetsChanged> for Herder {
    fn handle(&mut self, EndOffsetsChanged: EndOffsetsChanged, context: &mut Context<Self>) {
        self.deliver_end_offsets(context);
    }

    /// Overrides the default, which would stop the actor. The stream ends only when the herder drops its stores.
    fn finished(&mut self, _: &mut Context<Self>) {}
}

fn changes(logs: [watch::Receiver<Vec<PartitionEnd>>; 2]) -> impl stream::Stream<Item = EndOffsetsChanged> {
    stream::unfold(logs, |[mut config, mut status]| async move {
        let changed = tokio::select! {
            changed = config.changed() => changed,
            changed = status.changed() => changed,
        };
        changed.ok()?;

        // The handler reads both logs.
        config.mark_unchanged();
        status.mark_unchanged();
        Some((EndOffsetsChanged, [config, status]))
    })
}

fn ends_by_slot(stores: &Stores) -> Vec<PartitionEnd> {
    // The config topic has one partition.
    let mut ends = vec![stores.config.log().watch_end_offsets().borrow().first().cloned().unwrap_or_default()];
    ends.extend_from_slice(&stores.status.log().watch_end_offsets().borrow());
    ends
}

fn log_of(stores: &Stores, slot: usize) -> &TopicLog {
    if slot == CONFIG_SLOT { stores.config.log() } else { stores.status.log() }
}

/// Returns the error of a partition whose latest request failed. Prefers one that needs an operator.
fn request_error(stores: &Stores, ends: &[PartitionEnd]) -> Option<LogError> {
    let failures = ends.iter().enumerate().filter_map(|(slot, end)| Some((slot, &end.failure.as_ref()?.1)));
    let (slot, error) = failures.min_by_key(|(_, error)| error.is_retriable())?;
    Some(LogError::Backend { topic: log_of(stores, slot).topic().into(), error: error.clone() })
}
