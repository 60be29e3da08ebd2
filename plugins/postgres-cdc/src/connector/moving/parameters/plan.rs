//! Decides which parameters to set, so that each role's sessions in the target start with the source's values.

use std::collections::{BTreeMap, BTreeSet};

use super::statement::elements;

/// These only affect a replication connection, and so only served the copy.
const REPLICATION_PARAMETERS: [&str; 3] =
    ["log_replication_commands", "logical_decoding_work_mem", "wal_sender_timeout"];

const READ_ONLY_PARAMETERS: [&str; 2] = ["default_transaction_read_only", "transaction_read_only"];
const LIBRARY_PARAMETERS: [&str; 2] = ["local_preload_libraries", "session_preload_libraries"];

/// These only control the server's log and statistics, which an application does not notice.
const MONITORING_PREFIXES: [&str; 3] = ["debug_print_", "log_", "track_"];

/// These change what a statement means or returns, as opposed to how fast it runs or what is logged.
const SEMANTIC_PARAMETERS: [&str; 23] = [
    "array_nulls",
    "backslash_quote",
    "bytea_output",
    "client_encoding",
    "datestyle",
    "default_text_search_config",
    "default_transaction_isolation",
    "extra_float_digits",
    "intervalstyle",
    "lc_monetary",
    "lc_numeric",
    "lc_time",
    "lo_compat_privileges",
    "role",
    "row_security",
    "search_path",
    "session_replication_role",
    "standard_conforming_strings",
    "timezone",
    "timezone_abbreviations",
    "transform_null_equals",
    "xmlbinary",
    "xmloption",
];

/// Values by the lowercase name of the parameter.
type Values = BTreeMap<String, String>;

/// The parameters of one role, or of all roles.
#[derive(Debug, Default)]
pub(super) struct Levels {
    server: Values,
    database: Values,
}

impl Levels {
    fn effective(&self) -> Values {
        self.server.clone().into_iter().chain(self.database.clone()).collect()
    }
}

/// What applies to the sessions of one database. A role's own values take precedence over values for all roles.
#[derive(Debug, Default)]
pub(super) struct Parameters {
    pub of_all_roles: Levels,
    pub by_role: BTreeMap<String, Levels>,
    /// All roles of the server.
    pub roles: BTreeSet<String>,
    /// The roles that are known to use the database.
    pub users: BTreeSet<String>,
}

impl Parameters {
    pub fn insert(&mut self, role: Option<String>, is_for_database: bool, name: &str, value: String) {
        let name = name.to_ascii_lowercase();
        if REPLICATION_PARAMETERS.contains(&&*name) {
            return;
        }

        let levels = match role {
            Some(role) => self.by_role.entry(role).or_default(),
            None => &mut self.of_all_roles,
        };
        let values = if is_for_database { &mut levels.database } else { &mut levels.server };
        values.insert(name, value);
    }
}

/// A parameter to set in the target database.
#[derive(Debug)]
pub(super) struct Change {
    /// `None` stands for all roles.
    pub role: Option<String>,
    pub name: String,
    pub value: String,
    /// False for a role that may belong to another application of the server.
    pub is_required: bool,
    pub obstacle: Option<Obstacle>,
}

impl Change {
    pub fn label(&self) -> String {
        label(self.role.as_deref(), &self.name)
    }

    pub fn prevents_promotion(&self) -> bool {
        let has_prefix = MONITORING_PREFIXES.iter().any(|prefix| self.name.starts_with(prefix));
        let is_monitoring = has_prefix && !is_custom(&self.name);

        self.is_required && !is_monitoring && self.obstacle.as_ref().is_some_and(Obstacle::prevents_promotion)
    }

    /// Applications keep keys and tokens in parameters of their own.
    pub fn may_be_secret(&self) -> bool {
        is_custom(&self.name)
    }
}

/// Why a parameter is not set.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    Denied,
    LoadsLibrary,
    MissingRole,
    OtherValue,
    ReadOnly,
    Rejected(String),
    /// The target has another value, which the application works with too.
    Tuned,
    UnknownParameter,
}

impl Obstacle {
    fn prevents_promotion(&self) -> bool {
        !matches!(self, Obstacle::ReadOnly | Obstacle::Tuned | Obstacle::UnknownParameter)
    }
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    pub changes: Vec<Change>,
    /// The labels of the parameters that the source does not set.
    pub only_in_target: Vec<String>,
    /// The source's users that the target's server lacks, and that have parameters for all databases.
    pub without_role: Vec<String>,
}

pub(super) fn plan(source: &Parameters, target: &Parameters) -> Plan {
    let mut plan = Plan::default();
    let none = Levels::default();

    let shared = source.of_all_roles.effective();
    plan.compare(None, &shared, &target.of_all_roles.effective(), &target.of_all_roles, true);

    // What a role without its own value gets in the target after those changes.
    let mut inherited = target.of_all_roles.effective();
    inherited.extend(shared.clone().into_iter().filter(|(name, _)| !READ_ONLY_PARAMETERS.contains(&&**name)));

    for role in source.roles.iter().filter(|it| source.by_role.contains_key(*it) || target.by_role.contains_key(*it)) {
        let in_source = source.by_role.get(role).unwrap_or(&none);
        let in_target = target.by_role.get(role).unwrap_or(&none);
        let is_user = source.users.contains(role);

        if !target.roles.contains(role) {
            plan.add_missing_role(role, in_source, is_user);
            continue;
        }

        let own = in_target.effective();
        let mut wanted = in_source.effective();
        for (name, value) in shared.iter().filter(|(name, _)| own.contains_key(*name)) {
            wanted.entry(name.clone()).or_insert_with(|| value.clone());
        }

        let mut present = inherited.clone();
        present.retain(|name, _| wanted.contains_key(name));
        present.extend(own.into_iter().filter(|(name, _)| is_user || wanted.contains_key(name)));

        plan.compare(Some(role), &wanted, &present, in_target, is_user);
    }

    plan
}

impl Plan {
    fn compare(&mut self, role: Option<&str>, wanted: &Values, present: &Values, stored: &Levels, is_required: bool) {
        for (name, value) in wanted {
            if present.get(name).is_some_and(|other| elements(name, other) == elements(name, value)) {
                continue;
            }

            let obstacle = if READ_ONLY_PARAMETERS.contains(&&**name) {
                // Such a value exempts a role from a read-only source.
                if is_off(value) && !present.contains_key(name) {
                    continue;
                }
                Some(Obstacle::ReadOnly)
            } else if stored.database.contains_key(name) {
                let is_semantic = is_custom(name) || SEMANTIC_PARAMETERS.contains(&&**name);
                Some(if is_semantic { Obstacle::OtherValue } else { Obstacle::Tuned })
            } else {
                LIBRARY_PARAMETERS.contains(&&**name).then_some(Obstacle::LoadsLibrary)
            };

            let role = role.map(str::to_owned);
            self.changes.push(Change { role, name: name.clone(), value: value.clone(), is_required, obstacle });
        }

        let extra = present.keys().filter(|name| !wanted.contains_key(*name));
        self.only_in_target.extend(extra.map(|name| label(role, name)));
    }

    /// Only a parameter for this database shows that its application needs the role.
    fn add_missing_role(&mut self, role: &str, levels: &Levels, is_user: bool) {
        for (name, value) in levels.database.iter().filter(|(name, _)| !READ_ONLY_PARAMETERS.contains(&&***name)) {
            self.changes.push(Change {
                role: Some(role.to_owned()),
                name: name.clone(),
                value: value.clone(),
                is_required: true,
                obstacle: Some(Obstacle::MissingRole),
            });
        }

        if is_user && !levels.server.is_empty() {
            self.without_role.push(role.to_owned());
        }
    }
}

fn label(role: Option<&str>, name: &str) -> String {
    match role {
        Some(role) => format!("{name} of the role {role}"),
        None => format!("{name} of the database"),
    }
}

fn is_custom(name: &str) -> bool {
    name.contains('.')
}

fn is_off(value: &str) -> bool {
    ["off", "false", "no", "f", "n", "0"].iter().any(|word| value.eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses lines of the form `ROLE SCOPE NAME VALUE`. The role `app` uses the database, and `other` does not.
    fn parameters(lines: &[&str]) -> Parameters {
        let mut parameters = Parameters {
            roles: ["app", "other"].map(str::to_owned).into(),
            users: ["app".to_owned()].into(),
            ..Parameters::default()
        };

        for line in lines {
            let [role, scope, name, value] = line.splitn(4, ' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
            parameters.insert((role != "all").then(|| role.to_owned()), scope == "database", name, value.to_owned());
        }
        parameters
    }

    fn changes(source: &[&str], target: &[&str]) -> Vec<String> {
        let describe = |change: &Change| match &change.obstacle {
            Some(obstacle) => format!("{}: {obstacle:?}", change.label()),
            None => format!("{} = {}", change.label(), change.value),
        };

        plan(&parameters(source), &parameters(target)).changes.iter().map(describe).collect()
    }

    #[test]
    fn most_specific_value_of_each_role_is_copied() {
        let source = ["all server a 1", "all database a 2", "app server a 3", "app database a 4", "app server B 5"];

        assert_eq!(changes(&source, &[]), ["a of the database = 2", "a of the role app = 4", "b of the role app = 5"]);
    }

    #[test]
    fn values_that_apply_in_the_target_already_are_not_set() {
        let same_server = ["all server a 1", "app server b 2"];
        assert!(changes(&same_server, &same_server).is_empty());

        assert!(changes(&["app server a 1"], &["all database a 1"]).is_empty());
        assert!(changes(&["all database search_path json, b"], &["all database search_path \"json\",b"]).is_empty());
    }

    #[test]
    fn value_for_the_whole_target_server_is_overridden_in_the_database() {
        assert_eq!(changes(&["app server a 1"], &["app server a 2"]), ["a of the role app = 1"]);
        assert_eq!(
            changes(&["all database a 1"], &["app server a 2"]),
            ["a of the database = 1", "a of the role app = 1"]
        );
    }

    #[test]
    fn value_for_the_target_database_is_not_replaced() {
        assert_eq!(changes(&["all database a.b 1"], &["all database a.b 2"]), ["a.b of the database: OtherValue"]);
        assert_eq!(changes(&["app server role a"], &["app database role b"]), ["role of the role app: OtherValue"]);

        assert_eq!(changes(&["all database jit on"], &["all database jit off"]), ["jit of the database: Tuned"]);
        assert!(!Obstacle::Tuned.prevents_promotion());
    }

    #[test]
    fn values_that_served_the_move_or_can_prevent_logins_are_not_set() {
        let source = [
            "all database default_transaction_read_only on",
            "app server default_transaction_read_only off",
            "app server wal_sender_timeout 0",
            "app server session_preload_libraries audit",
        ];

        assert_eq!(
            changes(&source, &[]),
            [
                "default_transaction_read_only of the database: ReadOnly",
                "session_preload_libraries of the role app: LoadsLibrary"
            ]
        );
    }

    #[test]
    fn denied_monitoring_parameter_does_not_prevent_the_promotion() {
        for (name, prevents) in [("log_statement", false), ("log_app.key", true), ("search_path", true)] {
            let source = parameters(&[&format!("all database {name} a")]);
            let mut change = plan(&source, &parameters(&[])).changes.remove(0);
            change.obstacle = Some(Obstacle::Denied);

            assert_eq!(change.prevents_promotion(), prevents, "{name}");
        }
    }

    #[test]
    fn only_users_of_the_database_can_prevent_the_promotion() {
        let source = parameters(&["app server a 1", "app database b 2", "other server a 1"]);

        let with_roles = plan(&source, &parameters(&["app server c 3", "other server c 3"]));
        let required: Vec<bool> = with_roles.changes.iter().map(|change| change.is_required).collect();
        assert_eq!(required, [true, true, false]);
        assert_eq!(with_roles.only_in_target, ["c of the role app"]);

        let without_roles = plan(&source, &Parameters::default());
        let [change] = &without_roles.changes[..] else { panic!("{without_roles:?}") };
        assert_eq!((&*change.name, &change.obstacle), ("b", &Some(Obstacle::MissingRole)));
        assert_eq!(without_roles.without_role, ["app"]);
    }
}
