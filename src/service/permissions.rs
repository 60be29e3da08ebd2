//! Checks whether a caller may use the settings in a configuration, before any plugin sees them.

use std::sync::Arc;

use connect_access::secrets::HIDDEN;
use connect_access::settings::{AllowedPaths, FileReference, Submission};
use connect_access::{Caller, Forbidden, Role};
use connect_api::Props;
use connect_storage::ClusterState;
use connect_storage::records::{RawConfig, non_null_settings};
use tokio::task::spawn_blocking;

use super::errors::reference_error;
use super::{HerderError, HerderResult};
use crate::plugins::PluginCategory;
use crate::runtime::deps::Deps;
use crate::runtime::references;

/// Fails with `Forbidden` if a configuration has a setting that needs the role `admin`, or a path outside
/// `access.allowed.paths`. Settings that the connector already has in `state` may stay.
pub(super) async fn check_settings(
    deps: &Arc<Deps>,
    caller: &Caller,
    state: Option<&ClusterState>,
    config: &RawConfig,
) -> HerderResult<()> {
    if caller.is_admin() {
        return Ok(());
    }
    let config = non_null_settings(config);
    // A validation request can name any connector, whose settings the outcome must not reveal.
    let name = config.get("name").filter(|name| caller.can(Role::Edit, name));
    let stored = name.and_then(|name| state?.connector(name)).map(|entry| non_null_settings(&entry.config));
    let submitted = Arc::new(Submitted { deps: deps.clone(), config: config.clone(), stored });
    submitted.check(None).await?;
    // Leave it to the validation to report the references that have no value.
    let resolved = references::resolve_partially(config, &deps.config.providers).await;
    let (resolved, _) = resolved.map_err(|error| reference_error(&error))?;
    submitted.check(Some(resolved.into_settings())).await
}

/// A configuration, and the one that it would replace.
struct Submitted {
    deps: Arc<Deps>,
    config: Props,
    stored: Option<Props>,
}

impl Submitted {
    /// Checks the configuration, or else its resolved form. Following links in paths may block.
    async fn check(self: &Arc<Self>, resolved: Option<Props>) -> HerderResult<()> {
        let submitted = self.clone();
        let checked = spawn_blocking(move || submitted.check_blocking(resolved.as_ref())).await;
        checked.map_err(|_| HerderError::Lost)?.map_err(|Forbidden(message)| HerderError::Forbidden(message))
    }

    fn check_blocking(&self, resolved: Option<&Props>) -> Result<(), Forbidden> {
        let Submitted { deps, config, stored } = self;
        let class = config.get("connector.class");
        let plugin = class.and_then(|class| deps.registry.find_installed(PluginCategory::Connector, class).ok());
        let submission = Submission {
            config,
            stored: stored.as_ref(),
            class: plugin.map_or("", |plugin| &plugin.class),
            allowed_paths: &AllowedPaths(deps.config.rest.access.allowed_paths.clone()),
        };
        if let Some(resolved) = resolved {
            return submission.check_resolved(resolved);
        }
        let files = config.iter().flat_map(|(setting, value)| {
            let files = deps.config.providers.referenced_files(value);
            files.into_iter().map(move |(path, is_restricted)| FileReference { setting, path, is_restricted })
        });
        submission.check_unresolved(&files.collect::<Vec<_>>())
    }
}

/// Rejects a configuration that was read with masked secrets and sent back, because it would overwrite them. A value that
/// the connector already has in `state` overwrites nothing, and may stay.
pub(super) fn reject_placeholders(deps: &Deps, state: &ClusterState, config: &RawConfig) -> HerderResult<()> {
    if !config.values().flatten().any(|value| value.contains(HIDDEN)) {
        return Ok(());
    }
    let config = non_null_settings(config);
    let stored = config.get("name").and_then(|name| state.connector(name));
    let stored = stored.map(|entry| non_null_settings(&entry.config)).unwrap_or_default();
    let rules = deps.registry.secret_rules(&config);
    let changed = config.iter().filter(|(name, value)| stored.get(*name) != Some(*value));
    let masked = changed.filter(|(name, value)| rules.is_placeholder(name, value));
    let names: Vec<&str> = masked.map(|(name, _)| name.as_str()).collect();
    if names.is_empty() {
        return Ok(());
    }
    Err(HerderError::BadRequest(format!(
        "[hidden] stands for a masked secret and cannot be stored, but it is in {}; send the real value, or use PATCH \
         and omit the setting to keep the stored one",
        names.join(", ")
    )))
}
