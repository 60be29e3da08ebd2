//! Replaces the other modules in a build without the `mirror` feature.

use connect_api::Props;
use connect_config::WorkerConfig;
use connect_login::ConfigError;

use super::UnattachedTask;
use crate::plugins::InstalledPlugin;
use crate::runtime::deps::Deps;

pub fn worker_settings(_: &WorkerConfig, _: &InstalledPlugin, _: &Props) -> Props {
    Props::new()
}

pub fn source_task(_: &Deps, _: &InstalledPlugin, _: &str, _: &Props) -> connect_api::Result<Option<UnattachedTask>> {
    Ok(None)
}

pub fn check_logins(_: &WorkerConfig, _: &InstalledPlugin, _: &Props) -> Result<(), ConfigError> {
    Ok(())
}
