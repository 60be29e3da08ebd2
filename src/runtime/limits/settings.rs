//! Checks the settings of a connector against the binding of its team, and keeps them off the internal topics.

use std::sync::Arc;

use connect_access::Forbidden;
use connect_access::settings::trim_value;
use connect_api::Props;
use connect_config::connector::group_member;
use connect_config::teams::Team;
use connect_config::{ClientKind, WorkerConfig};

use super::topics::{TopicLimits, TopicUse};
use crate::logins::override_for_team_handler;
use crate::runtime::connector_logins::is_login_override;
use crate::runtime::connector_offsets::OFFSETS_TOPIC_SETTING;
use crate::runtime::mirror;
use crate::runtime::replay::DLQ_TOPIC_SETTING;
use crate::runtime::sink_groups::GROUP_OVERRIDE;

/// What a configuration is for.
#[derive(Debug, Clone, Copy)]
pub struct Purpose<'a> {
    /// The fully qualified connector class, or an empty string if no plugin gets the settings.
    pub class: &'a str,
    /// Whether `topics` lists topics to read.
    pub is_sink: bool,
    /// Whether an administrator has written that list, so that it may have internal topics.
    pub has_trusted_topics: bool,
}

/// Checks a configuration, or a part of one, before any of its references is resolved.
pub fn check_references(config: &WorkerConfig, team: &Team, unresolved: &Props) -> Result<(), Forbidden> {
    for (setting, value) in unresolved {
        for reference in config.providers.references_in(value) {
            if !team.allows_reference(reference) {
                let reason = format!("{reference} does not match {}", team.setting("references"));
                return Err(not_allowed(setting, &reason));
            }

            if setting == "tasks.max" && team.tasks_max.is_some() {
                return Err(not_allowed(setting, &format!("{} needs a plain number here", team.setting("tasks.max"))));
            }
        }
    }

    Ok(())
}

/// Checks a configuration, or a part of one, whose references are resolved. It does not check files.
pub fn check_settings(
    config: &WorkerConfig,
    team: Option<&Arc<Team>>,
    resolved: &Props,
    purpose: Purpose<'_>,
) -> Result<(), Forbidden> {
    check_topics(config, team, resolved, purpose)?;

    let Some(team) = team else { return Ok(()) };

    check_group(team, resolved)?;
    check_login(config, team, resolved)?;
    check_task_settings(team, resolved)?;

    // The member subscribes by itself, so it would not skip the topics of other teams.
    if group_member::is_requested(purpose.class, resolved) && !value(resolved, "topics.regex").is_empty() {
        let reason = format!("a member cannot limit topics.regex to {}", team.setting("topics"));
        return Err(not_allowed(group_member::GROUP_MEMBER, &reason));
    }

    if mirror::is_mirror_class(purpose.class) && !team.may_mirror {
        let reason =
            format!("MirrorMaker has Kafka clients of its own, and {} is false", team.setting("mirror.enable"));
        return Err(not_allowed("connector.class", &reason));
    }

    Ok(())
}

/// Fails if one connector alone has more tasks than its team may have.
pub fn check_task_count(team: &Team, count: usize) -> Result<(), Forbidden> {
    match team.tasks_max.filter(|limit| count > *limit) {
        Some(limit) => Err(not_allowed("tasks.max", &format!("{} is {limit}", team.setting("tasks.max")))),
        None => Ok(()),
    }
}

fn check_topics(
    config: &WorkerConfig,
    team: Option<&Arc<Team>>,
    resolved: &Props,
    purpose: Purpose<'_>,
) -> Result<(), Forbidden> {
    let limits = TopicLimits::of_team(config, team);
    let check = |setting: &str, topic: &str, usage| match trim_value(topic) {
        "" => Ok(()),
        topic => limits.check(topic, usage).map_err(|Forbidden(reason)| Forbidden(format!("{setting}: {reason}"))),
    };

    let may_list_internal_topics =
        team.is_none() && purpose.has_trusted_topics && !config.lends_login(ClientKind::Consumer, resolved);

    if purpose.is_sink && !may_list_internal_topics {
        value(resolved, "topics").split(',').try_for_each(|topic| check("topics", topic, TopicUse::Read))?;
    }

    check(DLQ_TOPIC_SETTING, value(resolved, DLQ_TOPIC_SETTING), TopicUse::Write)?;

    // The worker's own offset topic is the default, and a connector reaches only its own offsets there.
    match value(resolved, OFFSETS_TOPIC_SETTING) {
        topic if topic == config.offset_storage.name => Ok(()),
        topic => check(OFFSETS_TOPIC_SETTING, topic, TopicUse::Write),
    }
}

fn check_group(team: &Team, resolved: &Props) -> Result<(), Forbidden> {
    let Some(group) = resolved.get(GROUP_OVERRIDE).map(|group| group.trim()) else { return Ok(()) };

    if team.groups.matches(group) || group.strip_prefix("connect-") == Some(value(resolved, "name")) {
        return Ok(());
    }

    Err(not_allowed(GROUP_OVERRIDE, &format!("{} is {}", team.setting("groups"), team.groups)))
}

fn check_login(config: &WorkerConfig, team: &Team, resolved: &Props) -> Result<(), Forbidden> {
    let login_override = resolved.keys().find(|setting| !team.login.is_empty() && is_login_override(setting));

    match login_override.cloned().or_else(|| override_for_team_handler(config, resolved)) {
        Some(setting) => Err(not_allowed(&setting, &format!("the login comes from {}", team.setting("kafka.*")))),
        None => Ok(()),
    }
}

fn check_task_settings(team: &Team, resolved: &Props) -> Result<(), Forbidden> {
    if team.tasks_max.is_some() && value(resolved, "tasks.max.enforce").eq_ignore_ascii_case("false") {
        return Err(not_allowed("tasks.max.enforce", &format!("{} is set", team.setting("tasks.max"))));
    }

    // Validation reports a value that is not a number.
    check_task_count(team, value(resolved, "tasks.max").parse().unwrap_or(0))
}

fn value<'a>(settings: &'a Props, name: &str) -> &'a str {
    settings.get(name).map_or("", |text| text.trim())
}

fn not_allowed(setting: &str, reason: &str) -> Forbidden {
    Forbidden(format!("the setting {setting:?} is not allowed, because {reason}; change it, or ask an administrator"))
}
