//! Shares JVMs between units. The first caller that needs a JVM starts it while the others wait. The JVM exits when its
//! last user drops it.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Weak};
use std::time::Instant;

use parking_lot::Mutex;

use super::error::JvmError;
use super::jvm::Jvm;
use super::kill_handle::JvmGroup;

/// The owner of a JVM.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum JvmOwner {
    /// A connector and its tasks, identified by connector name.
    Connector(String),
    /// All connectors of a plugin, identified by the jar or directory that contains the plugin.
    Plugin(String),
    /// A group of connectors with `java.process=shared`. They are all in group 0, except during the search for a
    /// connector that terminates the JVM.
    Shared(u32),
    /// A connector with `java.process=shared` that runs alone because it may have terminated the shared JVM.
    Suspect(String),
    /// The JVM that validates configurations.
    Validator,
}

impl JvmOwner {
    /// Returns the name used in logs and metrics.
    pub fn name(&self) -> Cow<'_, str> {
        match self {
            JvmOwner::Connector(name) | JvmOwner::Plugin(name) | JvmOwner::Suspect(name) => name.into(),
            JvmOwner::Shared(0) => "shared".into(),
            JvmOwner::Shared(group) => format!("shared-{group}").into(),
            JvmOwner::Validator => "validation".into(),
        }
    }

    /// Returns whether a connector that terminates this JVM is isolated.
    pub fn is_shared(&self) -> bool {
        matches!(self, JvmOwner::Shared(_) | JvmOwner::Suspect(_))
    }
}

/// Identifies a JVM in the pool. Connectors with equal keys share a JVM.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct JvmKey {
    pub owner: JvmOwner,
    /// JVM options in addition to the worker's.
    pub options: Vec<String>,
    /// The team of the connectors, if they have one.
    pub team: Option<String>,
}

impl JvmKey {
    /// Returns whether this is the JVM in which connectors run by default.
    pub fn is_main(&self) -> bool {
        self.owner == JvmOwner::Shared(0) && self.options.is_empty() && self.team.is_none()
    }

    /// Returns the name used in logs and metrics.
    pub fn name(&self) -> String {
        match (&self.owner, &self.team) {
            (JvmOwner::Connector(_) | JvmOwner::Suspect(_), _) | (_, None) => self.owner.name().into_owned(),
            (owner, Some(team)) => format!("{}@{team}", owner.name()),
        }
    }
}

/// A JVM that runs at least one unit.
pub struct OccupiedJvm {
    pub key: JvmKey,
    pub started_at: Instant,
    pub max_heap_bytes: u64,
    pub connectors: BTreeSet<String>,
}

#[derive(Default)]
pub struct JvmPool(Mutex<HashMap<JvmKey, Arc<PoolEntry>>>);

/// The pool's state for one key.
#[derive(Default)]
struct PoolEntry {
    /// Held while a JVM is starting.
    start_lock: tokio::sync::Mutex<()>,
    last_start: Mutex<LastStart>,
    group: Arc<JvmGroup>,
}

#[derive(Default)]
struct LastStart {
    jvm: Weak<Jvm>,
    succeeded_at: Option<Instant>,
    /// The time and error of the last start, if it failed.
    failure: Option<(Instant, JvmError)>,
}

impl JvmPool {
    /// Returns the JVM for `key`, and runs `start` if there is none or it has exited.
    pub async fn get_or_start(
        &self,
        key: JvmKey,
        start: impl Future<Output = Result<Jvm, JvmError>>,
    ) -> Result<Arc<Jvm>, JvmError> {
        let entry = self.entry(key);
        let requested_at = Instant::now();
        let _starting = entry.start_lock.lock().await;
        if let Some(result) = entry.reusable_result(requested_at) {
            return result;
        }
        let started = start.await.map(Arc::new);
        *entry.last_start.lock() = match &started {
            Ok(jvm) => LastStart { jvm: Arc::downgrade(jvm), succeeded_at: Some(Instant::now()), failure: None },
            Err(reason) => LastStart { failure: Some((Instant::now(), reason.clone())), ..LastStart::default() },
        };
        started
    }

    /// Returns the group of units that share the JVM for `key`. The caller must hold an `Arc` of that JVM, which keeps
    /// its entry in the pool.
    pub fn group(&self, key: &JvmKey) -> Arc<JvmGroup> {
        self.0.lock().get(key).map(|entry| entry.group.clone()).unwrap_or_default()
    }

    fn entry(&self, key: JvmKey) -> Arc<PoolEntry> {
        let mut entries = self.0.lock();
        // Remove unused entries. This is cheap compared with the JVM start that may follow.
        entries.retain(|_, entry| {
            Arc::strong_count(entry) > 1
                || entry.last_start.lock().jvm.strong_count() > 0
                || entry.group.was_killed_recently()
        });
        entries.entry(key).or_default().clone()
    }

    pub fn occupied(&self) -> Vec<OccupiedJvm> {
        let describe = |(key, entry): (&JvmKey, &Arc<PoolEntry>)| {
            let started_at = entry.last_start.lock().succeeded_at?;
            let max_heap_bytes = entry.last_start.lock().jvm.upgrade()?.max_heap_bytes();
            let connectors = entry.group.connectors();

            (!connectors.is_empty()).then(|| OccupiedJvm { key: key.clone(), started_at, max_heap_bytes, connectors })
        };

        self.0.lock().iter().filter_map(describe).collect()
    }

    /// Returns all running JVMs.
    pub fn running(&self) -> Vec<Arc<Jvm>> {
        let running =
            |entry: &Arc<PoolEntry>| entry.last_start.lock().jvm.upgrade().filter(|jvm| !jvm.process.is_terminated());
        self.0.lock().values().filter_map(running).collect()
    }
}

impl PoolEntry {
    /// Returns the running JVM, or the error of a start that failed after `requested_at`. Returns `None` if the caller
    /// has to start a JVM.
    fn reusable_result(&self, requested_at: Instant) -> Option<Result<Arc<Jvm>, JvmError>> {
        let last = self.last_start.lock();
        if let Some(jvm) = last.jvm.upgrade().filter(|jvm| !jvm.process.is_terminated()) {
            return Some(Ok(jvm));
        }
        // Callers that waited for a failed start share its error instead of each retrying.
        let failure = last.failure.as_ref().filter(|(failed_at, _)| *failed_at >= requested_at);
        failure.map(|(_, reason)| Err(reason.clone()))
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::future::{join, poll_immediate};
    use tokio::sync::oneshot;

    use super::*;
    use crate::jvm::tests::{start_failing_jvm, start_idle_jvm};

    fn key(option: &str) -> JvmKey {
        JvmKey { owner: JvmOwner::Connector("orders".to_owned()), options: vec![option.to_owned()], team: None }
    }

    #[tokio::test]
    async fn jvm_is_shared_and_replaced_after_exit() {
        let pool = JvmPool::default();
        let (one, two) =
            join(pool.get_or_start(key("-a"), start_idle_jvm()), pool.get_or_start(key("-a"), start_idle_jvm())).await;
        let (one, two) = (one.unwrap(), two.unwrap());
        assert!(Arc::ptr_eq(&one, &two));
        assert!(
            !Arc::ptr_eq(&one, &pool.get_or_start(key("-b"), start_idle_jvm()).await.unwrap()),
            "different options should get a different JVM"
        );
        assert_eq!(pool.running().len(), 1);
        one.process.kill("it hangs");
        let three = pool.get_or_start(key("-a"), start_idle_jvm()).await.unwrap();
        assert!(!Arc::ptr_eq(&one, &three));
        drop((one, two, three));
        assert!(pool.running().is_empty());
        pool.entry(key("-c"));
        assert_eq!(pool.0.lock().len(), 1, "unused entries should be removed");
    }

    #[tokio::test]
    async fn all_waiters_receive_start_failure() {
        let pool = JvmPool::default();
        let (release, released) = oneshot::channel();
        let failing = async {
            released.await.unwrap();
            start_failing_jvm().await
        };
        let (mut one, mut two) =
            (pin!(pool.get_or_start(key("-a"), failing)), pin!(pool.get_or_start(key("-a"), start_idle_jvm())));
        // The start must not fail before the second caller waits for it.
        assert!(poll_immediate(&mut one).await.is_none() && poll_immediate(&mut two).await.is_none());
        release.send(()).unwrap();
        let (one, two) = join(one, two).await;
        for started in [one, two] {
            let reason = started.map(|_| ()).unwrap_err().to_connect_error();
            assert!(reason.message().contains("no such option"), "{reason}");
        }
        assert!(pool.get_or_start(key("-a"), start_idle_jvm()).await.is_ok(), "a later caller should retry");
    }
}
