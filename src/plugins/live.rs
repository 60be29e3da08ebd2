//! Gives a running worker its current registry. A registry is immutable, so a background thread replaces it when
//! `plugin.path` changes.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread;
use std::time::{Duration, Instant};

use connect_api::{ConnectError, Result};
use connect_config::worker::JavaConfig;
use connect_java_host::PluginPathMonitor;
use tokio::sync::watch;
use tokio::time::timeout;

use super::reload::Reloader;
use super::{Programs, Registry};

/// How long the files of a plugin must stay unchanged before it is loaded.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// How long a caller waits for a scan that may find its missing plugin. Requests time out after 90 s.
const MISSING_WAIT: Duration = Duration::from_secs(60);

/// How long a scan may delay the callers that already have their plugins.
const INSTALLED_WAIT: Duration = Duration::from_secs(15);

/// Whether a worker has a plugin. Ordered from the most to the least certain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Availability {
    /// The plugin does not come from `plugin.path`.
    BuiltIn,
    /// The plugin was in `plugin.path` at the last check, but may have been replaced since.
    Installed,
    /// The plugin is unknown, cannot run, or lacks the requested version.
    Missing,
}

/// A handle to the plugins of a running worker. The background thread ends when the last clone is dropped.
#[derive(Clone)]
pub struct LiveRegistry {
    current: watch::Receiver<Arc<Registry>>,
    /// `None` if the plugins never change.
    checker: Option<Checker>,
}

/// The channels to the background thread.
#[derive(Clone)]
struct Checker {
    /// Holds at most one request, so all callers that arrive during a check share the next one.
    requests: SyncSender<()>,
    progress: watch::Receiver<Progress>,
}

#[derive(Clone, Copy)]
struct Progress {
    /// When the last finished check started.
    checked_as_of: Instant,
    /// When the current check started, if there is one.
    busy_since: Option<Instant>,
}

impl From<Registry> for LiveRegistry {
    /// Returns a handle whose plugins never change.
    fn from(registry: Registry) -> Self {
        LiveRegistry { current: watch::channel(Arc::new(registry)).1, checker: None }
    }
}

impl LiveRegistry {
    /// Adds the plugins in `plugin.path` to `base`, and checks for changes at this interval unless it is zero.
    pub(crate) fn open(base: Registry, config: &JavaConfig, interval: Duration) -> Result<Self> {
        if interval.is_zero() || config.plugin_path.is_empty() {
            let mut registry = base.with_programs(&Programs::load(&config.plugin_path)).with_java(config)?;
            registry.truncated_paths = PluginPathMonitor::new(config).truncated_paths();
            return Ok(LiveRegistry::from(registry));
        }

        LiveRegistry::spawn(Reloader::open(base, config, SETTLE_TIME)?, interval)
    }

    pub(super) fn spawn(reloader: Reloader, interval: Duration) -> Result<Self> {
        let current = reloader.subscribe();
        let (requests, request_receiver) = mpsc::sync_channel(1);
        let (progress_sender, progress) = watch::channel(Progress { checked_as_of: Instant::now(), busy_since: None });

        let run = move || keep_checking(reloader, interval, &request_receiver, &progress_sender);
        let spawned = thread::Builder::new().name("plugin-reload".into()).spawn(run);
        spawned.map_err(|error| ConnectError::fatal(format!("cannot start a thread to watch plugin.path: {error}")))?;

        Ok(LiveRegistry { current, checker: Some(Checker { requests, progress }) })
    }

    /// Returns the plugins that are installed now.
    pub(crate) fn current(&self) -> Arc<Registry> {
        self.current.borrow().clone()
    }

    /// Returns whether the plugins can change.
    pub(crate) fn is_reloading(&self) -> bool {
        self.checker.is_some()
    }

    /// Waits for a registry that this handle has not returned from this method yet.
    pub(crate) async fn changed(&mut self) -> Arc<Registry> {
        match self.current.changed().await {
            Ok(()) => self.current(),
            Err(_) => std::future::pending().await,
        }
    }

    /// Waits until the registry has the changes that were made before this call. The `availability` of the caller's
    /// plugins determines how long it waits for a slow scan.
    pub(crate) async fn refresh(&self, availability: Availability) {
        let Some(Checker { requests, mut progress }) = self.checker.clone() else { return };

        let requested_at = Instant::now();
        _ = requests.try_send(());

        let busy_for = progress.borrow().busy_since.map(|since| since.elapsed()).unwrap_or_default();
        let checked = progress.wait_for(|progress| progress.checked_as_of >= requested_at);

        // After a timeout, the caller continues with the plugins that the worker has.
        _ = timeout(wait_limit(availability, busy_for), checked).await;
    }
}

fn wait_limit(availability: Availability, busy_for: Duration) -> Duration {
    match availability {
        Availability::Missing => MISSING_WAIT,
        Availability::BuiltIn | Availability::Installed => INSTALLED_WAIT.saturating_sub(busy_for),
    }
}

fn keep_checking(
    mut reloader: Reloader,
    interval: Duration,
    requests: &Receiver<()>,
    progress: &watch::Sender<Progress>,
) {
    loop {
        match requests.recv_timeout(interval) {
            Err(RecvTimeoutError::Disconnected) => return,
            Err(RecvTimeoutError::Timeout) if !reloader.is_check_due() => continue,
            _ => {}
        }

        let started_at = Instant::now();
        progress.send_modify(|progress| progress.busy_since = Some(started_at));

        reloader.check();
        progress.send_replace(Progress { checked_as_of: started_at, busy_since: None });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::future::join_all;

    use super::*;

    #[test]
    fn only_callers_without_their_plugins_wait_for_a_scan_that_hangs() {
        assert_eq!(wait_limit(Availability::Installed, Duration::ZERO), INSTALLED_WAIT);
        assert_eq!(wait_limit(Availability::Installed, INSTALLED_WAIT * 2), Duration::ZERO);
        assert_eq!(wait_limit(Availability::Missing, INSTALLED_WAIT * 2), MISSING_WAIT);
    }

    #[tokio::test]
    async fn concurrent_callers_share_one_check() {
        let (requests, request_receiver) = mpsc::sync_channel(1);
        let (progress_sender, progress) = watch::channel(Progress { checked_as_of: Instant::now(), busy_since: None });
        let live = LiveRegistry { checker: Some(Checker { requests, progress }), ..Registry::new(Vec::new()).into() };
        let finished = AtomicUsize::new(0);

        let callers = join_all((0..20).map(|_| async {
            live.refresh(Availability::Missing).await;
            finished.fetch_add(1, Ordering::Relaxed);
        }));
        let check = async {
            assert_eq!(request_receiver.try_iter().count(), 1);
            assert_eq!(finished.load(Ordering::Relaxed), 0);
            progress_sender.send_replace(Progress { checked_as_of: Instant::now(), busy_since: None });
        };

        let both = futures_util::future::join(callers, check);
        assert!(timeout(MISSING_WAIT / 2, both).await.is_ok());
    }
}
