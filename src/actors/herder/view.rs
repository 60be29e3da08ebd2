//! Keeps the herder from acting on an expired view of the internal topics (see `view_age`), and tells the service layer
//! how old the view is.
//!
//! A herder whose view has expired revokes its units' leases and stops. The worker then stops the units without
//! committing and starts a new herder, which reads the topics from the beginning and joins again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use actix::prelude::*;
use futures_util::future::join_all;

use super::Herder;
use super::end_offset_tokens::CONFIG_SLOT;
use super::stores::Stores;
use super::view_age::{GapLimits, Verdict, ViewAge, short_gap_ms};
use crate::runtime::lease;
use connect_cluster::Millis;
use connect_storage::topic_log::TopicLog;

/// What the service layer knows about the view. It is read without a query, so a busy herder delays no request.
#[derive(Default)]
pub struct SharedView {
    config_caught_up_at: AtomicU64,
    all_caught_up_at: AtomicU64,
    is_evicted: AtomicBool,
}

impl SharedView {
    /// Returns the time since the worker was last caught up with the config topic.
    pub fn config_age(&self) -> Duration {
        age(&self.config_caught_up_at)
    }

    /// Returns the time since the worker was last caught up with both the config topic and the status topic.
    pub fn age(&self) -> Duration {
        age(&self.all_caught_up_at)
    }

    /// Returns the highest age at which reading on is known to yield the current state.
    pub fn trusted_age(fence_timeout: Duration) -> Duration {
        Duration::from_millis(short_gap_ms(fence_timeout.as_millis() as u64))
    }

    /// Returns whether the worker has read its own eviction, and has not joined again.
    pub fn is_evicted(&self) -> bool {
        self.is_evicted.load(Ordering::Acquire)
    }

    pub(super) fn set_evicted(&self, is_evicted: bool) {
        self.is_evicted.store(is_evicted, Ordering::Release);
    }
}

fn age(caught_up_at: &AtomicU64) -> Duration {
    Duration::from_millis(lease::now().since(Millis(caught_up_at.load(Ordering::Acquire))))
}

pub(super) struct ViewState {
    pub(super) age: ViewAge,
    pub(super) shared: Arc<SharedView>,
    is_expired: bool,
}

impl Default for ViewState {
    /// Returns the state before the topics are open.
    fn default() -> Self {
        ViewState { age: ViewAge::new(0, 0, GapLimits::NONE, Millis(0)), shared: Arc::default(), is_expired: false }
    }
}

impl Herder {
    /// Starts tracking the view of topics that have just been read to the end.
    pub(super) fn track_view(&mut self, stores: &Stores) {
        let slots = 1 + stores.status.log().partition_count();
        let fence_ms = self.deps.config.worker_fence_timeout.as_millis() as u64;
        self.view.age = ViewAge::new(slots, fence_ms, self.gap_limits(stores), lease::now());
        self.update_view_age();

        self.shared.rebuild.clear();
    }

    fn gap_limits(&self, stores: &Stores) -> GapLimits {
        // Nothing is written to topics inside this process while the process is frozen.
        let is_standalone = self.deps.offset_file.is_some() || self.deps.replay.is_some();
        if is_standalone || self.deps.config.bootstrap_servers.starts_with("embedded:") {
            return GapLimits::NONE;
        }

        let offsets = stores.offset_topic.as_ref().map(|topic| topic.log().retention());
        GapLimits::new([stores.config.log(), stores.status.log()].map(TopicLog::retention), offsets)
    }

    /// Must be called after the positions or the end offsets have changed.
    pub(super) fn update_view_age(&mut self) {
        let status_positions = self.topic_state.status_positions.iter().copied();
        self.view.age.update_positions(std::iter::once(self.topic_state.config_position).chain(status_positions));

        if let Some((config, all)) = self.view.age.caught_up_times() {
            self.view.shared.config_caught_up_at.store(config.0, Ordering::Release);
            self.view.shared.all_caught_up_at.store(all.0, Ordering::Release);
        }
    }

    /// Returns whether the control plane may take another step. Otherwise, the herder is stopping.
    ///
    /// Only the config topic counts here. A status partition that is offline suspends only its own units, and expires
    /// the view when it returns.
    pub(super) fn check_view(&mut self, context: &mut Context<Self>) -> bool {
        if let Some(gap_ms) = self.view.age.excessive_gap_ms(CONFIG_SLOT, lease::now()) {
            self.expire_view(gap_ms, context);
        }
        !self.view.is_expired
    }

    /// Expires the view if a status partition delivers records after too long a gap.
    pub(super) fn check_status_gaps(&mut self, positions: &[i64], context: &mut Context<Self>) {
        let now = lease::now();
        let partitions = (CONFIG_SLOT + 1..).zip(positions.iter().zip(&self.topic_state.status_positions));
        let mut advanced = partitions.filter(|(_, (new, old))| new != old);

        if let Some(gap_ms) = advanced.find_map(|(slot, _)| self.view.age.excessive_gap_ms(slot, now)) {
            self.expire_view(gap_ms, context);
        }
    }

    /// Decides whether a slot's new end offset may renew the lease, and does what the verdict requires.
    pub(super) fn judge_view(&mut self, slot: usize, now: Millis, context: &mut Context<Self>) -> Verdict {
        let verdict = self.view.age.judge(slot, now);
        if let Verdict::Expired { gap_ms } = verdict {
            self.expire_view(gap_ms, context);
        }

        if self.view.age.start_check(now) {
            self.check_topic_settings(context);
        }
        verdict
    }

    fn check_topic_settings(&mut self, context: &mut Context<Self>) {
        let Some(stores) = self.stores.clone() else { return };
        let check = async move {
            join_all(stores.topics().map(TopicLog::refresh_retention)).await;
            stores
        };

        context.spawn(check.into_actor(self).map(|stores, herder, context| {
            let limits = herder.gap_limits(&stores);
            match herder.view.age.finish_check(limits) {
                Verdict::Expired { gap_ms } => herder.expire_view(gap_ms, context),
                Verdict::Trusted | Verdict::Unverified => herder.deliver_end_offsets(context),
            }
        }));
    }

    fn expire_view(&mut self, gap_ms: u64, context: &mut Context<Self>) {
        let reason = format!(
            "it was not caught up with the internal topics for {} s, so compaction may have removed records that it \
             had not read",
            gap_ms / 1000
        );
        self.rebuild_view(reason, context);
    }

    /// Makes the worker replace this herder. This is not a crash, so the new one starts without delay.
    pub(super) fn rebuild_view(&mut self, reason: String, context: &mut Context<Self>) {
        if std::mem::replace(&mut self.view.is_expired, true) {
            return;
        }

        for running in self.units.running.values() {
            running.lease.revoke();
        }

        tracing::warn!(reason, "this worker is stopping all units, and will read the internal topics again and rejoin");
        self.shared.rebuild.request(reason);
        context.stop();
    }
}
