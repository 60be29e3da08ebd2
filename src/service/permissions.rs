//! Checks whether a caller may use the settings in a configuration, before any plugin sees them.

mod groups;
mod mirror;
mod tasks;

use std::sync::Arc;

use connect_access::secrets::HIDDEN;
use connect_access::settings::{AllowedPaths, FileReference, Submission};
use connect_access::{Caller, Forbidden, Role};
use connect_api::Props;
use connect_config::WorkerConfig;
use connect_config::teams::Team;
use connect_storage::ClusterState;
use connect_storage::records::{RawConfig, non_null_settings};
use tokio::task::spawn_blocking;

use super::errors::reference_error;
use super::{HerderError, HerderResult};
use crate::runtime::deps::Deps;
use crate::runtime::limits::{self, Purpose};
use crate::runtime::references;
use crate::runtime::required_plugins::plugin_availability;
use crate::runtime::sink_groups::may_be_sink;
pub(super) use groups::check_shared_group;
#[cfg(feature = "mirror")]
pub(super) use groups::foreign_groups;
pub(super) use tasks::check_task_total;

/// How much of a configuration a request has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Draft {
    Complete,
    /// A form that is still being filled in, and is only validated. It may lack its name and its file.
    Partial,
}

/// Fails with `Forbidden` if a configuration exceeds the limits of its connector, or has a setting that needs the role
/// `admin`. Such settings may stay if the connector already has them in `state`.
pub(super) async fn check_settings(
    deps: &Arc<Deps>,
    caller: &Caller,
    state: Option<&ClusterState>,
    config: &RawConfig,
    draft: Draft,
) -> HerderResult<()> {
    let config = non_null_settings(config);
    // A validation request can name any connector, whose settings the outcome must not reveal.
    let name = config.get("name").filter(|name| caller.can(Role::Edit, name));
    let team = find_team(&deps.config, caller, name, &config)?;

    if team.is_none() {
        deps.access.check_team_is_certain(caller, name.map_or("", String::as_str))?;
    }

    // The limits depend on the plugin, which may have just been installed.
    if deps.plugins.is_reloading() {
        let availability = plugin_availability(&deps.registry(), &config);
        deps.plugins.refresh(availability).await;
    }

    let registry = deps.registry();
    let purpose = Purpose {
        class: limits::class_of(&registry, &config),
        is_sink: may_be_sink(&registry, &config),
        has_trusted_topics: caller.is_admin(),
    };

    match team {
        Some(team) => limits::check_references(&deps.config, team, &config)?,
        None if caller.is_admin() => return Ok(limits::check_settings(&deps.config, None, &config, purpose)?),
        None => {}
    }

    // An administrator may choose every setting that an editor may only keep.
    let stored = match caller.is_admin() {
        true => Some(config.clone()),
        false => name.and_then(|name| state?.connector(name)).map(|entry| non_null_settings(&entry.config)),
    };
    let submitted =
        Arc::new(Submitted { deps: deps.clone(), team: team.cloned(), config: config.clone(), stored, draft });
    submitted.check(None).await?;

    // Leave it to the validation to report the references that have no value.
    let resolved = references::resolve_partially(config.clone(), &deps.config.providers).await;
    let (resolved, _) = resolved.map_err(|error| reference_error(&error))?;
    submitted.check(Some(resolved.settings().clone())).await?;
    limits::check_settings(&deps.config, team, resolved.settings(), purpose)?;

    let stored = submitted.stored.as_ref();
    if let (Some(name), Some(state)) = (name, state) {
        groups::check_chosen_group(deps, caller, state, (name, &config), stored)?;
    }

    if mirror::is_selection_new(purpose.class, &config, stored) {
        let groups = state.into_iter().flat_map(|state| groups::foreign_groups(deps, caller, Role::Edit, state, ""));
        mirror::check(purpose.class, resolved.settings(), limits::internal_topics(&deps.config), groups)?;
    }

    Ok(())
}

/// Fails if a migration would read or move the group of a connector on which the caller lacks `role`. It takes the
/// `named` groups, or else those that the `resolved` settings select.
#[cfg(feature = "mirror")]
pub(super) fn check_migrated_groups(
    context: &super::RequestContext,
    role: Role,
    resolved: &Props,
    named: &[String],
) -> Result<(), Forbidden> {
    let caller = &context.author.caller;
    let mut foreign = groups::foreign_groups(&context.deps, caller, role, &context.state, "");

    if named.is_empty() {
        return mirror::check_groups(resolved, foreign);
    }

    if foreign.any(|group| named.contains(&group)) {
        return Err(Forbidden(format!(
            "one of these groups belongs to a connector on which {} lacks the role {role}; leave it out, or ask an \
             administrator",
            caller.name()
        )));
    }

    Ok(())
}

/// Returns the team whose limits apply. `name` is the connector's name, if the caller may edit it.
fn find_team<'a>(
    worker: &'a WorkerConfig,
    caller: &Caller,
    name: Option<&String>,
    config: &Props,
) -> Result<Option<&'a Arc<Team>>, Forbidden> {
    if name.is_some() || worker.teams.is_empty() || caller.can_everywhere(Role::Edit) {
        return Ok(name.and_then(|name| worker.teams.of(name)));
    }

    // A form is validated before it has a name, so a pattern of the caller stands in for one.
    let mut grants = caller.grants.iter().filter(|grant| grant.role >= Role::Edit);
    let team = grants.find_map(|grant| worker.teams.of(grant.pattern()));

    if team.is_none() && worker.providers.are_referenced_by(config) {
        return Err(Forbidden(format!(
            "references depend on the connector's team; set \"name\" to a connector that {} may edit",
            caller.name()
        )));
    }

    Ok(team)
}

/// A configuration, and the one that it would replace.
struct Submitted {
    deps: Arc<Deps>,
    team: Option<Arc<Team>>,
    config: Props,
    stored: Option<Props>,
    draft: Draft,
}

impl Submitted {
    /// Checks the configuration, or else its resolved form. Following links in paths may block.
    async fn check(self: &Arc<Self>, resolved: Option<Props>) -> HerderResult<()> {
        let submitted = self.clone();
        let checked = spawn_blocking(move || submitted.check_blocking(resolved.as_ref())).await;
        Ok(checked.map_err(|_| HerderError::Lost)??)
    }

    fn check_blocking(&self, resolved: Option<&Props>) -> Result<(), Forbidden> {
        let Submitted { deps, team, config, stored, draft } = self;
        let paths_setting = team.as_ref().map(|team| team.setting("paths"));
        let registry = deps.registry();
        let submission = Submission {
            config,
            stored: stored.as_ref(),
            class: limits::class_of(&registry, config),
            allowed_paths: &AllowedPaths(limits::allowed_paths(&deps.config, team.as_deref()).to_vec()),
            team_paths_setting: paths_setting.as_deref(),
        };

        if let Some(resolved) = resolved {
            submission.check_resolved(resolved)?;
            return if *draft == Draft::Complete { submission.check_standard_streams(resolved) } else { Ok(()) };
        }

        // The references of a team have already been checked against its own list.
        let files = config.iter().flat_map(|(setting, value)| {
            let files = deps.config.providers.referenced_files(value).into_iter();
            files.map(move |(path, has_paths)| FileReference {
                setting,
                path,
                is_restricted: has_paths || team.is_some(),
            })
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
    let rules = deps.registry().secret_rules(&config);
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
