//! Defines the worker's runtime for Java plugins, which holds the plugin catalog and the running JVMs. It is created
//! once at startup.

use std::sync::Arc;

use connect_api::Props;
use connect_config::worker::JavaConfig;
use tokio::sync::watch;

use super::catalog::{Catalog, DiscoveredPlugin, JavaEnvironment};
use super::isolation::Isolation;
use super::jvm_pool::JvmPool;
use super::launch::{Launcher, OpenError};
use super::log::enabled_level;
use super::validator::Validator;

/// The plugin catalog and the JVMs of one worker.
pub struct JavaRuntime {
    pub(super) catalog: Catalog,
    pub(super) jvms: JvmPool,
    pub(super) isolation: Arc<Isolation>,
    pub(super) validator: Validator,
    pub(super) launcher: Launcher,
    /// Log levels for all JVMs, using Java's level names. The empty name is the root logger.
    pub(super) levels: watch::Sender<Props>,
}

impl JavaRuntime {
    /// Scans the locations in `plugin.path`, or loads the cached results. Returns `None` if there are no locations and
    /// `java.libs` is not set. An error describes the missing prerequisite.
    pub fn open(config: &JavaConfig) -> Result<Option<Arc<JavaRuntime>>, OpenError> {
        let retry_failed = false;
        Ok(Catalog::discover(config, retry_failed)?.map(JavaRuntime::new))
    }

    /// Like [`Self::open`], but rescans plugins that previously failed to load, because the cause may have been outside
    /// their jars.
    pub fn open_retrying_failed(config: &JavaConfig) -> Result<Option<Arc<JavaRuntime>>, OpenError> {
        let retry_failed = true;
        Ok(Catalog::discover(config, retry_failed)?.map(JavaRuntime::new))
    }

    /// Like [`Self::open`], for a class that the configuration names and that may be on `CLASSPATH`.
    pub(crate) fn open_for_class(config: &JavaConfig) -> Result<Arc<JavaRuntime>, OpenError> {
        Catalog::discover_required(config).map(JavaRuntime::new)
    }

    fn new((catalog, launcher): (Catalog, Launcher)) -> Arc<JavaRuntime> {
        let levels = watch::Sender::new([(String::new(), enabled_level().to_owned())].into());
        let (jvms, isolation) = (JvmPool::default(), Arc::default());
        Arc::new(JavaRuntime { catalog, jvms, isolation, validator: Validator::default(), launcher, levels })
    }

    /// Returns the plugins cached by earlier starts, for a worker that cannot run a JVM.
    pub fn cached_plugins(config: &JavaConfig) -> Vec<DiscoveredPlugin> {
        Catalog::from_cache(config).plugins
    }

    /// Returns all Java plugins, including those that cannot run.
    pub fn plugins(&self) -> &[DiscoveredPlugin] {
        &self.catalog.plugins
    }

    /// Returns the classes that `plugin.discovery=service_load` would miss because no manifest lists them.
    pub fn classes_without_manifest(&self) -> &[String] {
        &self.catalog.without_manifest
    }

    /// Returns the Java installation and libraries that plugins run with.
    pub fn environment(&self) -> &JavaEnvironment {
        &self.catalog.environment
    }
}
