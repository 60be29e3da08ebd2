//! Parses the worker settings `access.team.NAME.*`. A *team* binds the connectors with certain names to the topics,
//! groups, files, secrets, Kafka login, workers and number of tasks that they may use.
//!
//! A binding belongs to the worker and not to a connector's configuration, so no request can change it.

mod mistakes;
mod patterns;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use connect_api::{ConnectError, Props, Result};

use crate::client_settings::{self, ClientKind};
use crate::labels::parse_labels;
use crate::list::elements;
pub use patterns::Patterns;

/// The prefix of all settings of teams.
pub const PREFIX: &str = "access.team.";

const LOGIN_PREFIX: &str = "kafka.";

const SETTING_NAMES: &str =
    "connectors, topics, readonly.topics, groups, paths, references, workers, tasks.max, mirror.enable or kafka.*";

/// The worker settings that name files which decide who may do what.
const ACCESS_FILE_SETTINGS: [&str; 2] = ["access.file", "access.users.file"];

/// What the connectors of one team may use.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Team {
    pub name: String,
    pub connectors: Patterns,
    /// The topics that the connectors may read, write and create.
    pub topics: Patterns,
    /// Further topics that they may only read.
    pub readonly_topics: Patterns,
    /// The consumer groups that a sink may choose instead of its own.
    pub groups: Patterns,
    /// Replaces `access.allowed.paths`.
    pub paths: Vec<PathBuf>,
    /// The config provider references, without `${` and `}`.
    pub references: Patterns,
    /// The security settings of all Kafka clients of the connectors. Empty if the team has no login of its own.
    pub login: Props,
    /// The labels that a worker needs in order to run the connectors.
    pub workers: BTreeMap<String, String>,
    /// The limit on the sum of `tasks.max` over all of the connectors.
    pub tasks_max: Option<usize>,
    /// Whether the connectors may be MirrorMaker's, whose own Kafka clients only the brokers can restrict.
    pub may_mirror: bool,
}

/// Omits the login, which is secret.
impl fmt::Debug for Team {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Team").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Team {
    /// Returns the full name of one of the team's settings, for messages.
    pub fn setting(&self, name: &str) -> String {
        format!("{PREFIX}{}.{name}", self.name)
    }

    /// Returns whether a worker with these labels may run the team's connectors.
    pub fn runs_on(&self, labels: &BTreeMap<String, String>) -> bool {
        self.workers.iter().all(|(name, value)| labels.get(name) == Some(value))
    }

    /// Returns whether the team may use a reference, which includes its `${` and `}`.
    pub fn allows_reference(&self, reference: &str) -> bool {
        let inner = reference.trim_start_matches("${").trim_end_matches('}');

        // A provider may normalize or decode a path, and so leave the part that the pattern has matched.
        let may_escape = inner.contains(['%', '\\']) || inner.split(['/', ':']).any(|part| part.trim() == "..");

        !may_escape && self.references.matches(inner)
    }

    fn set(&mut self, name: &str, text: &str) -> std::result::Result<(), String> {
        match name {
            "connectors" => self.connectors = Patterns::parse(text)?,
            "topics" => self.topics = Patterns::parse(text)?,
            "readonly.topics" => self.readonly_topics = Patterns::parse(text)?,
            "groups" => self.groups = Patterns::parse(text)?,
            "paths" => self.paths = elements(text).map(parse_path).collect::<std::result::Result<_, _>>()?,
            "references" => self.references = Patterns::parse(text)?,
            "workers" => self.workers = parse_labels(text)?,
            "tasks.max" => self.tasks_max = Some(text.trim().parse().map_err(|_| "must be a number of tasks")?),
            "mirror.enable" => self.may_mirror = text.trim().parse().map_err(|_| "must be true or false")?,
            _ => return self.set_login(name, text),
        }

        Ok(())
    }

    fn set_login(&mut self, name: &str, text: &str) -> std::result::Result<(), String> {
        let name = name.strip_prefix(LOGIN_PREFIX).ok_or_else(|| format!("unknown setting; use {SETTING_NAMES}"))?;

        if !client_settings::is_security(name) || client_settings::support_level(ClientKind::Admin, name).is_none() {
            return Err("a login consists of security.protocol and Kafka's sasl.* and ssl.* settings".to_owned());
        }

        self.login.insert(name.to_owned(), text.to_owned());
        Ok(())
    }

    /// Fails if an editor could rewrite the roles through the team's paths.
    fn check_paths(&self, worker: &Props) -> Result<()> {
        let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());

        for setting in ACCESS_FILE_SETTINGS {
            let Some(file) = worker.get(setting).map(|file| real(Path::new(file.trim()))) else { continue };

            if self.paths.iter().any(|path| file.starts_with(real(path))) {
                let paths = self.setting("paths");
                let message = format!("{setting} is in {paths}, where editors could change it; move it elsewhere");
                return Err(ConnectError::config(message));
            }
        }

        Ok(())
    }

    /// Fails if no client can be created with the login, on top of the `inherited` settings. Returns a warning if the
    /// login would not be used.
    fn check_login(&self, inherited: &Props) -> Result<Option<String>> {
        let mut client = inherited.clone();
        client.extend(self.login.clone());

        let (_, problems) = client_settings::translate(ClientKind::Admin, &client);
        if let Some(problem) = problems.iter().find(|problem| client_settings::is_security(&problem.name)) {
            return Err(ConnectError::config(format!("{}{problem}", self.setting(LOGIN_PREFIX))));
        }

        let protocol = client.get("security.protocol").map(|protocol| protocol.trim().to_ascii_lowercase());
        let is_unused = |kind: &&str| {
            self.login.keys().any(|name| name.starts_with(*kind)) && !protocol.iter().any(|it| it.contains(*kind))
        };

        Ok(["sasl", "ssl"].into_iter().find(is_unused).map(|kind| {
            format!("{}{kind}.* has no effect, because security.protocol does not use it", self.setting(LOGIN_PREFIX))
        }))
    }
}

/// All teams of a worker. No connector belongs to more than one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Teams(Vec<Arc<Team>>);

impl Teams {
    /// Reads the teams from a worker's settings. Errors name the invalid setting.
    pub fn parse(worker: &Props) -> Result<Teams> {
        let mut by_name = BTreeMap::<&str, Team>::new();

        for (setting, text) in worker {
            let Some(rest) = setting.strip_prefix(PREFIX) else { continue };
            let (team, name) = rest.split_once('.').unwrap_or((rest, ""));

            let team = by_name.entry(team).or_insert_with(|| Team { name: team.to_owned(), ..Team::default() });
            team.set(name, text).map_err(|reason| {
                ConnectError::config(format!("{}: {reason}", crate::names::printable(setting, None)))
            })?;
        }

        let mut teams: Vec<Arc<Team>> = Vec::new();

        for team in by_name.into_values() {
            check_connectors(&team, &teams)?;
            team.check_paths(worker)?;
            teams.push(Arc::new(team));
        }

        Ok(Teams(teams))
    }

    /// Checks the logins on top of the settings that connectors' clients inherit, and returns the warnings.
    pub(crate) fn check_logins(&self, inherited: &Props) -> Result<Vec<String>> {
        self.0.iter().filter_map(|team| team.check_login(inherited).transpose()).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the team of the connector with this name.
    pub fn of(&self, connector: &str) -> Option<&Arc<Team>> {
        self.0.iter().find(|team| team.connectors.matches(connector.trim()))
    }

    /// Returns whether every name that an editor's pattern matches belongs to a team.
    pub fn covers(&self, editor_pattern: &str) -> bool {
        let mut patterns = self.0.iter().flat_map(|team| team.connectors.iter());

        patterns.any(|pattern| patterns::covers(pattern, editor_pattern))
    }

    /// Describes each connector pattern that is evidently mistyped, given the patterns of all editors.
    pub fn mistyped_patterns(&self, editors: &[&str]) -> Vec<String> {
        let unlimited: Vec<&str> = editors.iter().copied().filter(|editor| !self.covers(editor)).collect();
        let patterns = self.0.iter().flat_map(|team| team.connectors.iter().map(move |pattern| (team, pattern)));

        patterns
            .filter(|(_, pattern)| mistakes::is_mistyped(pattern, editors, &unlimited))
            .map(|(team, pattern)| format!("{} has the mistyped pattern `{pattern}`", team.setting("connectors")))
            .collect()
    }

    /// Returns the login that applies to a connector with these settings, if its team has one.
    pub fn login_of(&self, connector: &Props) -> Option<&Props> {
        let team = self.of(connector.get("name")?)?;

        Some(&team.login).filter(|login| !login.is_empty())
    }

    /// Returns the name patterns of the connectors that a worker with these labels must not run.
    pub fn excluded_connectors(&self, labels: &BTreeMap<String, String>) -> Vec<String> {
        let excluded = self.0.iter().filter(|team| !team.runs_on(labels));

        excluded.flat_map(|team| team.connectors.iter()).map(str::to_owned).collect()
    }
}

/// Returns whether a client setting decides who the client logs in as, or where it sends its credentials.
pub fn affects_login(client_setting: &str) -> bool {
    client_setting == "bootstrap.servers" || client_settings::is_security(client_setting)
}

fn check_connectors(team: &Team, others: &[Arc<Team>]) -> Result<()> {
    let setting = team.setting("connectors");

    if team.connectors.iter().next().is_none() {
        return Err(ConnectError::config(format!("{setting} is missing; set it to a pattern such as shop-*")));
    }

    match others.iter().find(|other| other.connectors.overlaps(&team.connectors)) {
        Some(other) => Err(ConnectError::config(format!(
            "{setting} and {} match some of the same names, but a connector can belong to only one team",
            other.setting("connectors")
        ))),
        None => Ok(()),
    }
}

fn parse_path(text: &str) -> std::result::Result<PathBuf, String> {
    let path = PathBuf::from(text);

    if !path.is_absolute() || path.components().any(|part| part == Component::ParentDir) || text.contains('*') {
        return Err(format!("{text} must be an absolute path without `..` or `*`"));
    }

    Ok(path)
}
