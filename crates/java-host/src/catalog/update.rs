//! Updates the catalog of a running worker after `plugin.path` has changed.

use std::collections::BTreeSet;
use std::path::PathBuf;

use connect_config::worker::JavaConfig;
use connect_config::worker::java::PluginDiscovery;

use super::locations::{self, LocationFiles};
use super::{Catalog, PluginLocation, PluginPathChanges};
use crate::launch::{Launcher, OpenError};

/// Whether the cached errors of unchanged jars are ignored. Only `connect-node plugins` does that.
const RETRY_FAILED: bool = false;

/// The locations in `plugin.path`, of which some are to be scanned.
struct Scope<'a> {
    /// The paths whose plugins are replaced. This includes those that no longer exist.
    paths: &'a BTreeSet<PathBuf>,
    all: Vec<LocationFiles>,
}

impl<'a> Scope<'a> {
    fn find(config: &JavaConfig, paths: &'a BTreeSet<PathBuf>) -> Self {
        let (all, warnings) = locations::find(&config.plugin_path);
        for warning in warnings {
            tracing::warn!("{warning}");
        }

        Scope { paths, all }
    }

    fn to_scan(&self) -> Vec<LocationFiles> {
        self.all.iter().filter(|location| self.paths.contains(&location.path)).cloned().collect()
    }

    /// Returns a key that sorts locations as a scan at startup does.
    fn rank(&self, location: &PluginLocation) -> usize {
        match location {
            PluginLocation::Path(path) => self.all.iter().take_while(|other| other.path != *path).count(),
            PluginLocation::ClassPath => usize::MAX,
        }
    }
}

impl Catalog {
    /// Like [`Self::discover`], but skips the locations that are still being copied.
    pub(crate) fn discover_complete(
        config: &JavaConfig,
        changes: &PluginPathChanges,
    ) -> Result<Option<(Catalog, Launcher)>, OpenError> {
        let scope = Scope::find(config, &changes.complete);
        if scope.to_scan().is_empty() && config.libs.is_none() {
            return Ok(None);
        }

        Catalog::default().with_new_launcher(config, &scope).map(Some)
    }

    /// Scans all complete locations again, because their plugins depend on Kafka's jars.
    pub(crate) fn with_new_libs(
        &self,
        config: &JavaConfig,
        changes: &PluginPathChanges,
    ) -> Result<(Catalog, Launcher), OpenError> {
        self.with_new_launcher(config, &Scope::find(config, &changes.complete))
    }

    /// Scans the changed locations. Returns `None` if the changes concern no Java plugins.
    pub(crate) fn with_changes(
        &self,
        config: &JavaConfig,
        launcher: &Launcher,
        changes: &PluginPathChanges,
    ) -> Option<Catalog> {
        let scope = Scope::find(config, &changes.changed);
        let to_scan = scope.to_scan();
        if to_scan.is_empty() && !self.has_plugins_in(scope.paths) {
            return None;
        }

        let scanned = Catalog::open(config, to_scan, Some(launcher), RETRY_FAILED);
        Some(self.merge(scanned, &scope, config.discovery))
    }

    pub(crate) fn has_plugins_in(&self, paths: &BTreeSet<PathBuf>) -> bool {
        self.plugins.iter().any(|plugin| matches!(&plugin.location, PluginLocation::Path(path) if paths.contains(path)))
    }

    fn with_new_launcher(&self, config: &JavaConfig, scope: &Scope<'_>) -> Result<(Catalog, Launcher), OpenError> {
        let (scanned, launcher) = Catalog::discover_in(config, scope.to_scan(), RETRY_FAILED)?;

        Ok((self.merge(scanned, scope, config.discovery), launcher))
    }

    /// Adds to `scanned` what this catalog knows about the other locations.
    fn merge(&self, mut scanned: Catalog, scope: &Scope<'_>, discovery: PluginDiscovery) -> Catalog {
        if discovery == PluginDiscovery::HybridFail {
            scanned.reject_plugins_without_manifest();
        }

        let lacks_class_path = !scanned.plugins.iter().any(|plugin| plugin.location == PluginLocation::ClassPath);
        let is_kept = |location: &PluginLocation| match location {
            PluginLocation::Path(path) => !scope.paths.contains(path),
            PluginLocation::ClassPath => lacks_class_path,
        };

        scanned.plugins.extend(self.plugins.iter().filter(|plugin| is_kept(&plugin.location)).cloned());
        scanned.plugins.sort_by_cached_key(|plugin| scope.rank(&plugin.location));

        let unscanned = self.unscanned.iter().filter(|location| **location != PluginLocation::ClassPath);
        scanned.unscanned.extend(unscanned.filter(|location| is_kept(location)).cloned());

        scanned
    }

    /// At startup, such a plugin stops the worker. A running worker only marks it as unusable.
    fn reject_plugins_without_manifest(&mut self) {
        for plugin in &mut self.plugins {
            if self.without_manifest.iter().any(|class| **class == *plugin.class) {
                let reason = "no manifest in META-INF/services lists it, which plugin.discovery=hybrid_fail requires";
                plugin.error.get_or_insert_with(|| reason.to_owned());
            }
        }
    }
}
