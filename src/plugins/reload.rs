//! Builds a new registry when `plugin.path` changes. Everything here blocks.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use connect_api::Result;
use connect_config::worker::JavaConfig;
use connect_java_host::{JavaRuntime, PluginPathChanges, PluginPathMonitor};
use tokio::sync::watch;

use super::java::{OpenedJava, check_manifests};
use super::schedule::Schedule;
use super::{Programs, Registry};

/// The delay before a failed scan or reload is first repeated. It doubles for each further attempt.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(60);

/// Follows `plugin.path` for one worker.
pub(super) struct Reloader {
    /// The plugins that do not come from `plugin.path`.
    base: Registry,
    config: JavaConfig,
    monitor: PluginPathMonitor,
    schedule: Schedule,
    /// How long the files of a plugin must stay unchanged before it is loaded.
    settle_time: Duration,
    java: Option<Arc<JavaRuntime>>,
    /// The entries of `plugin.path` whose changes could not be loaded, each with the reason.
    failed_reloads: BTreeMap<PathBuf, String>,
    programs: Programs,
    current: watch::Sender<Arc<Registry>>,
    loaded_at: Instant,
    /// How long after `loaded_at` the failed scans and reloads are repeated.
    retry_delay: Duration,
}

impl Reloader {
    /// Loads the plugins as a worker does at startup.
    pub(super) fn open(base: Registry, config: &JavaConfig, settle_time: Duration) -> Result<Self> {
        let monitor = PluginPathMonitor::new(config);
        let schedule = Schedule::new(monitor.stamp_of_directories());
        let programs = Programs::load(&config.plugin_path);
        let mut registry = base.clone().with_programs(&programs).with_java(config)?;
        registry.truncated_paths = monitor.truncated_paths();

        Ok(Reloader {
            base,
            config: config.clone(),
            monitor,
            schedule,
            settle_time,
            java: registry.java().cloned(),
            failed_reloads: BTreeMap::new(),
            programs,
            current: watch::Sender::new(Arc::new(registry)),
            loaded_at: Instant::now(),
            retry_delay: FIRST_RETRY_DELAY,
        })
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<Registry>> {
        self.current.subscribe()
    }

    /// Returns whether a periodic check should run now. Call this once per interval.
    pub(super) fn is_check_due(&mut self) -> bool {
        self.schedule.is_due(self.monitor.stamp_of_directories())
    }

    /// Publishes a new registry if plugins have changed and are complete.
    pub(super) fn check(&mut self) {
        if self.programs.refresh(&self.config.plugin_path, self.settle_time) {
            self.republish();
        }

        let is_retry = self.schedule_retries();

        while let Some(changes) = self.monitor.poll(|| thread::sleep(self.settle_time)) {
            let java = self.reload_java(&changes);

            // A copy may have paused before the scan, and continued during it.
            if self.monitor.confirm(&changes) {
                self.record_outcome(&changes, &java);
                self.publish(java);

                self.loaded_at = Instant::now();
                if !is_retry {
                    self.retry_delay = FIRST_RETRY_DELAY;
                }
                return;
            }
        }

        // A poll reports no change for an entry with a truncated JAR.
        if self.current.borrow().truncated_paths != self.monitor.truncated_paths() {
            self.republish();
        }
    }

    /// Marks the entries whose scan or reload has failed as changed, if it is time for that. Returns whether there are
    /// any.
    fn schedule_retries(&mut self) -> bool {
        if self.loaded_at.elapsed() < self.retry_delay {
            return false;
        }

        let unscanned = self.java.iter().flat_map(|java| java.unscanned_paths());
        let failed: Vec<_> = unscanned.chain(self.failed_reloads.keys()).collect();
        if failed.is_empty() {
            return false;
        }

        for path in failed {
            self.monitor.invalidate(path);
        }

        self.loaded_at = Instant::now();
        self.retry_delay = self.retry_delay.saturating_mul(2);
        true
    }

    fn reload_java(&self, changes: &PluginPathChanges) -> OpenedJava {
        match &self.java {
            Some(previous) => previous.reload(&self.config, changes).map(Some),
            None => JavaRuntime::open_after(&self.config, changes),
        }
    }

    /// Logs the outcome of a reload, and notes which entries need another one.
    fn record_outcome(&mut self, changes: &PluginPathChanges, java: &OpenedJava) {
        // Without a runtime, a reload covers all entries.
        let has_runtime = self.java.is_some();

        match java {
            Ok(_) => {
                tracing::info!(paths = ?changes.changed, "reloaded the plugins that have changed");
                self.failed_reloads.retain(|path, _| has_runtime && !changes.covers(path));
            }
            Err(error) => {
                tracing::warn!("cannot reload the Java plugins, so they stay as they are: {error}");
                self.failed_reloads.extend(changes.changed.iter().map(|path| (path.clone(), error.to_string())));
            }
        }
    }

    fn publish(&mut self, java: OpenedJava) {
        if java.is_err() && self.java.is_some() {
            self.republish();
            return;
        }

        if let Ok(Some(java)) = &java {
            if let Err(error) = check_manifests(self.config.discovery, java.classes_without_manifest()) {
                tracing::error!("{error}. These plugins cannot run, and the worker will not start again with them");
            }
            self.java = Some(java.clone());
        }

        self.replace_registry(self.base.clone().with_opened_java(&self.config, java));
    }

    /// Publishes a registry with the same Java plugins.
    fn republish(&self) {
        let unchanged = Registry::clone(&self.current.borrow());
        self.replace_registry(unchanged);
    }

    /// Publishes a registry, with the current programs and problems.
    fn replace_registry(&self, registry: Registry) {
        let previous = self.current.borrow().clone();
        let mut registry = registry.with_programs(&self.programs);
        registry.truncated_paths = self.monitor.truncated_paths();
        registry.reload_error = self.failed_reloads.values().next().cloned();
        registry.generation = previous.generation + 1;
        registry.inherit_password_settings(&previous);

        // Fill the caches here, so that the herder need not.
        registry.connector_names();
        registry.chain_names();

        self.current.send_replace(Arc::new(registry));
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use connect_api::testing::props;

    use super::super::java_tests::{config, plugin_dir};
    use super::super::{Availability, LiveRegistry, PluginCategory};
    use super::*;
    use crate::service::checks::plugins::java_problems;

    /// The end of a ZIP file, which is all that a complete jar needs here.
    const JAR: &[u8] = b"PK\x05\x06";

    const ORDERS: &str = r#""class": "a.OrdersConnector", "type": "sink""#;

    /// Returns a config for a worker without `java.libs`, whose plugin directory does not exist yet.
    fn bare_config(dir: &Path) -> JavaConfig {
        let mut config = config(dir);
        config.libs = None;

        config
    }

    fn install(dir: &Path, version: &str, more: &str) {
        plugin_dir(dir, version, &[&format!(r#"{ORDERS}, "version": "{version}"{more}"#)]);
        fs::write(dir.join("plugins").join(version).join("a.jar"), JAR).unwrap();
    }

    fn install_kafka_libs(dir: &Path) {
        fs::create_dir_all(dir.join("plugins/.kafka-libs")).unwrap();
        fs::write(dir.join("plugins/.kafka-libs/connect-api-1.jar"), JAR).unwrap();
    }

    fn versions(registry: &Registry) -> Vec<&str> {
        let plugin = registry.find_installed(PluginCategory::Connector, "Orders");

        plugin.map(|plugin| registry.versions(plugin)).unwrap_or_default()
    }

    /// Returns whether the worker's checks warn about this text.
    fn warns_about(reloader: &Reloader, text: &str) -> bool {
        let registry = reloader.current.borrow().clone();

        java_problems(&registry).iter().any(|check| check.message.contains(text))
    }

    #[tokio::test]
    async fn refresh_finds_first_plugin_and_then_another_version() {
        let dir = tempfile::tempdir().unwrap();
        let reloader = Reloader::open(Registry::built_in(), &bare_config(dir.path()), Duration::ZERO).unwrap();
        let live = LiveRegistry::spawn(reloader, Duration::from_secs(3600)).unwrap();

        install(dir.path(), "1", "");
        install_kafka_libs(dir.path());
        live.refresh(Availability::Missing).await;
        let first = live.current();

        install(dir.path(), "2", "");
        live.refresh(Availability::Missing).await;
        live.refresh(Availability::Missing).await;

        assert_eq!(versions(&first), ["1"]);
        assert_eq!(versions(&live.current()), ["2", "1"]);
        assert_eq!(live.current().generation, 2, "a check without changes should keep the registry");
        assert!(first.connector_names().contains("Orders"));
    }

    #[test]
    fn passwords_stay_secret_after_their_plugin_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let mut reloader = Reloader::open(Registry::built_in(), &bare_config(dir.path()), Duration::ZERO).unwrap();
        let connector = props([("connector.class", "Orders"), ("pin", "4711")]);
        let mut is_masked_after_check = || {
            reloader.check();
            let registry = reloader.current.borrow().clone();
            registry.secret_rules(&connector).mask_config(&connector)["pin"] != "4711"
        };
        assert!(!is_masked_after_check());

        install_kafka_libs(dir.path());
        install(dir.path(), "1", r#", "config": [{"name": "pin", "type": "PASSWORD"}]"#);
        assert!(is_masked_after_check());

        fs::remove_dir_all(dir.path().join("plugins/1")).unwrap();
        assert!(is_masked_after_check());

        install(dir.path(), "2", "");
        assert!(is_masked_after_check());
    }

    #[test]
    fn failed_scan_is_repeated_only_after_a_delay() {
        let dir = tempfile::tempdir().unwrap();
        let mut reloader = Reloader::open(Registry::built_in(), &bare_config(dir.path()), Duration::ZERO).unwrap();
        install_kafka_libs(dir.path());
        install(dir.path(), "1", "");
        fs::remove_file(dir.path().join("plugins/1/plug-ins")).unwrap();
        reloader.check();

        let descriptor = format!("{{\"place\": \"{}\", {ORDERS}}}\n", dir.path().join("plugins/1").display());
        fs::write(dir.path().join("plugins/1/plug-ins"), descriptor).unwrap();
        reloader.check();
        assert!(versions(&reloader.current.borrow()).is_empty());
        assert!(warns_about(&reloader, "plugins/1"));

        reloader.retry_delay = Duration::ZERO;
        reloader.check();
        assert_eq!(versions(&reloader.current.borrow()).len(), 1);
        assert!(!warns_about(&reloader, "plugins/1"));
    }

    #[test]
    fn failed_reload_is_reported_and_repeated_after_a_delay() {
        let dir = tempfile::tempdir().unwrap();
        install(dir.path(), "1", "");
        let mut reloader = Reloader::open(Registry::built_in(), &config(dir.path()), Duration::ZERO).unwrap();

        let home = reloader.config.home.replace(dir.path().join("no-java"));
        fs::write(dir.path().join("libs/connect-api-1.jar"), JAR).unwrap();
        fs::remove_dir_all(dir.path().join("plugins/1")).unwrap();
        install(dir.path(), "2", "");
        reloader.check();

        reloader.config.home = home;
        reloader.check();
        assert_eq!(versions(&reloader.current.borrow()), ["1"]);
        assert!(warns_about(&reloader, "no-java"));

        reloader.retry_delay = Duration::ZERO;
        reloader.check();
        assert_eq!(versions(&reloader.current.borrow()), ["2"]);
        assert!(!warns_about(&reloader, "no-java"));
    }

    #[test]
    fn truncated_jar_is_reported_until_it_is_complete() {
        let dir = tempfile::tempdir().unwrap();
        let jar = dir.path().join("plugins/1/a.jar");
        install(dir.path(), "1", "");
        fs::write(&jar, b"PK").unwrap();
        let mut reloader = Reloader::open(Registry::built_in(), &config(dir.path()), Duration::ZERO).unwrap();
        assert!(warns_about(&reloader, "incomplete JAR"));

        for content in [JAR, &JAR[..2]] {
            fs::write(&jar, content).unwrap();
            reloader.check();
            assert_eq!(warns_about(&reloader, "incomplete JAR"), content != JAR);
        }
    }
}
