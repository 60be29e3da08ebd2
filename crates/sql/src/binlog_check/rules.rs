//! Decides from the facts about a server which of its changes Debezium would miss.

use std::collections::BTreeMap;

use connect_api::java_text::whole_pattern;
use connect_api::{ConnectionTest, Props};
use fancy_regex::Regex;

pub(super) const SUBJECT: &str = "binary log";

const SERVER_SETTING: &str = "database.hostname";
const UNSIGNED_SETTING: &str = "bigint.unsigned.handling.mode";

/// Debezium captures none of these by default.
const SYSTEM_DATABASES: [&str; 4] = ["mysql", "sys", "information_schema", "performance_schema"];

/// A shorter retention does not cover an outage over a weekend.
pub const RETENTION_DAYS_MIN: f64 = 3.0;

/// Converts between the two variables for the retention.
pub const SECONDS_PER_DAY: f64 = 86_400.0;

/// The number of tables or columns that a finding names.
const NAMES_MAX: usize = 20;

/// Each server variable with the value that Debezium needs, and the effect of any other value.
const REQUIRED_VARIABLES: [(&str, &str, &str); 5] = [
    ("log_bin", "ON", "the server logs no changes"),
    ("binlog_format", "ROW", "changes that are logged as statements produce no events"),
    ("binlog_row_image", "FULL", "events lack the values of some columns"),
    ("binlog_row_value_options", "", "partial updates of JSON columns produce no events"),
    ("log_bin_compress", "OFF", "large changes are compressed in a format that Debezium may not read"),
];

/// Each privilege that Debezium needs, with the other name that MariaDB has for it.
const REQUIRED_PRIVILEGES: [[&str; 2]; 2] =
    [["REPLICATION SLAVE", "REPLICATION REPLICA"], ["REPLICATION CLIENT", "BINLOG MONITOR"]];

/// What a test has read from a server. The built-in source shares the rules about it.
#[derive(Default)]
pub struct ServerFacts {
    /// The global variables.
    pub variables: BTreeMap<String, String>,
    /// The lines of `SHOW GRANTS`. They may contain a password hash.
    pub grants: Vec<String>,
    /// The captured tables whose rows a foreign key can change.
    pub(super) cascading_tables: Vec<String>,
    /// The number of captured tables whose foreign keys were not read.
    pub(super) unchecked_tables: usize,
    pub(super) unsigned_columns: Vec<String>,
}

impl ServerFacts {
    /// Returns whether a variable has this value.
    pub fn is(&self, variable: &str, value: &str) -> bool {
        self.variables.get(variable).is_some_and(|actual| actual.eq_ignore_ascii_case(value))
    }

    /// Describes a variable that keeps changes out of the log, and also returns the value that it needs.
    pub fn wrong_variable(&self, name: &str) -> Option<(String, &'static str)> {
        let (_, required, effect) = REQUIRED_VARIABLES.into_iter().find(|it| it.0 == name)?;
        let actual = self.variables.get(name).filter(|_| !self.is(name, required))?;

        Some((format!("{name} is {actual}, so {effect}"), required))
    }

    /// Returns the variable that keeps replicated changes out of the log.
    pub fn disabled_replica_logging(&self) -> Option<&'static str> {
        ["log_replica_updates", "log_slave_updates"].into_iter().find(|name| self.is(name, "OFF"))
    }

    /// Describes that variable if the server looks like a replica, and also returns its name.
    pub fn possible_unlogged_replica(&self) -> Option<(String, &'static str)> {
        let name = self.disabled_replica_logging().filter(|_| self.is("read_only", "ON"))?;

        Some((
            format!("the server is read-only and {name} is OFF, so changes from its primary produce no events"),
            name,
        ))
    }

    /// Describes a retention below [`RETENTION_DAYS_MIN`].
    pub fn short_retention(&self) -> Option<String> {
        let hours = self.retention_days().filter(|days| *days < RETENTION_DAYS_MIN)? * 24.0;

        Some(format!("the log's retention is {hours:.1} hours, so a longer stop of the connector loses changes"))
    }

    /// Returns the privileges for reading the log that the grants lack.
    pub fn missing_privileges(&self) -> impl Iterator<Item = &'static str> {
        REQUIRED_PRIVILEGES.into_iter().filter(|names| !self.has_privilege(*names)).map(|[name, _]| name)
    }

    /// Returns `None` if the server does not remove old logs.
    fn retention_days(&self) -> Option<f64> {
        let number = |name: &str| self.variables.get(name)?.parse::<f64>().ok().filter(|value| *value > 0.0);
        let days = number("binlog_expire_logs_seconds").map(|seconds| seconds / SECONDS_PER_DAY);

        days.or_else(|| number("expire_logs_days")).filter(|_| !self.is("binlog_expire_logs_auto_purge", "OFF"))
    }

    fn has_privilege(&self, names: [&str; 2]) -> bool {
        let mut global = self.grants.iter().filter_map(|grant| Some(grant.split_once(" ON *.* ")?.0));

        global.any(|granted| granted.contains("ALL PRIVILEGES") || names.iter().any(|name| granted.contains(name)))
    }
}

pub(super) fn report(facts: &ServerFacts, props: &Props, test: &ConnectionTest) {
    report_server(facts, test);
    report_lock_privileges(facts, props, test);
    report_tables(facts, props, test);

    if !test.findings().iter().any(|finding| finding.subject == SUBJECT) {
        test.passed(SUBJECT, "the server logs whole rows, unless a session overrides its settings");
    }
}

fn report_server(facts: &ServerFacts, test: &ConnectionTest) {
    for (name, ..) in REQUIRED_VARIABLES {
        if let Some((message, required)) = facts.wrong_variable(name) {
            let remedy = format!("Set {name} to '{required}' in the server's configuration, and restart the server.");
            test.warning(SUBJECT, SERVER_SETTING, message, remedy);
        }
    }

    if let Some((message, name)) = facts.possible_unlogged_replica() {
        test.warning(SUBJECT, SERVER_SETTING, message, format!("Turn {name} on, or connect to the primary."));
    }

    if let Some(message) = facts.short_retention() {
        let remedy = format!("Raise binlog_expire_logs_seconds to at least {}.", RETENTION_DAYS_MIN * SECONDS_PER_DAY);
        test.warning(SUBJECT, SERVER_SETTING, message, remedy);
    }

    for name in facts.missing_privileges() {
        let message = format!("the user lacks the privilege {name}, which is needed to read the log");
        test.warning(SUBJECT, "database.user", message, format!("Have an administrator grant it {name} ON *.*."));
    }
}

/// The snapshot locks the whole server. If that fails, it locks each table, which takes both privileges.
fn report_lock_privileges(facts: &ServerFacts, props: &Props, test: &ConnectionTest) {
    if props.get("snapshot.locking.mode").is_some_and(|mode| mode.trim().eq_ignore_ascii_case("none")) {
        return;
    }

    let can_flush = facts.has_privilege(["RELOAD", "FLUSH_TABLES"]);
    let can_lock_tables = facts.grants.iter().any(|it| it.contains("LOCK TABLES") || it.contains("ALL PRIVILEGES"));

    // Amazon RDS does not allow the global lock.
    let is_rds = facts.variables.get("basedir").is_some_and(|directory| directory.starts_with("/rdsdbbin/"));

    let missing = match can_flush {
        false => "RELOAD",
        true if is_rds && !can_lock_tables => "LOCK TABLES",
        true => return,
    };

    let message = format!("the user lacks the privilege {missing}, so a snapshot fails when it locks the tables");
    test.warning("snapshot", "database.user", message, "Have an administrator grant it RELOAD, LOCK TABLES ON *.*.");
}

fn report_tables(facts: &ServerFacts, props: &Props, test: &ConnectionTest) {
    if !facts.cascading_tables.is_empty() {
        let message = format!(
            "the server does not log the rows that a foreign key changes with CASCADE or SET NULL, so these tables can \
             change without events: {}",
            list(&facts.cascading_tables)
        );
        let remedy =
            "Have the application change these rows itself, before it deletes their parent or changes its key.";
        test.warning("foreign keys", "table.include.list", message, remedy);
    }

    if facts.unchecked_tables > 0 {
        test.skipped("foreign keys", format!("{} further tables were not checked", facts.unchecked_tables));
    }

    let is_precise = props.get(UNSIGNED_SETTING).is_some_and(|mode| mode.trim().eq_ignore_ascii_case("precise"));
    if !is_precise && !facts.unsigned_columns.is_empty() {
        let message =
            format!("BIGINT UNSIGNED values of 2^63 or more become negative in {}", list(&facts.unsigned_columns));
        test.warning("columns", UNSIGNED_SETTING, message, format!("Set {UNSIGNED_SETTING}=precise."));
    }
}

fn list(names: &[String]) -> String {
    match names.split_at(names.len().min(NAMES_MAX)) {
        (shown, []) => shown.join(", "),
        (shown, rest) => format!("{} and {} more", shown.join(", "), rest.len()),
    }
}

/// Returns whether the result of `SHOW CREATE TABLE` has a foreign key that changes the table's rows.
pub(super) fn has_cascading_key(definition: &str) -> bool {
    constraint_actions(definition).any(|(_, actions)| actions.contains("CASCADE") || actions.contains("SET NULL"))
}

/// Splits each constraint in the result of `SHOW CREATE TABLE` before its `ON DELETE` and `ON UPDATE` clauses.
pub fn constraint_actions(definition: &str) -> impl Iterator<Item = (&str, &str)> {
    let constraints = definition.lines().map(str::trim_start).filter(|line| line.starts_with("CONSTRAINT "));

    constraints.filter_map(|line| line.rsplit_once(')'))
}

/// Debezium's lists of databases and tables. A list that cannot be parsed here is ignored.
pub(super) struct TableFilter {
    /// The include list and the exclude list.
    databases: [Option<Regex>; 2],
    tables: [Option<Regex>; 2],
}

impl TableFilter {
    pub(super) fn new(props: &Props) -> Self {
        let parse = |setting: String| {
            let list = props.get(&setting).filter(|list| !list.trim().is_empty())?;
            let patterns: Vec<&str> = list.split(',').map(str::trim).collect();

            whole_pattern(&patterns.join("|"), |pattern| Regex::new(&format!("(?i){pattern}"))).ok()
        };
        let lists = |level: &str| ["include", "exclude"].map(|kind| parse(format!("{level}.{kind}.list")));

        TableFilter { databases: lists("database"), tables: lists("table") }
    }

    pub(super) fn captures(&self, database: &str, table: &str) -> bool {
        let selects = |[include, exclude]: &[Option<Regex>; 2], name: &str| {
            let matches = |list: &Regex| list.is_match(name).unwrap_or(false);
            include.as_ref().is_none_or(matches) && !exclude.as_ref().is_some_and(matches)
        };

        !SYSTEM_DATABASES.contains(&database)
            && selects(&self.databases, database)
            && selects(&self.tables, &format!("{database}.{table}"))
    }
}

#[cfg(test)]
mod tests {
    use connect_api::TestOutcome;
    use connect_api::testing::props;

    use super::*;

    fn warnings(variables: &[(&str, &str)]) -> Vec<String> {
        let facts = ServerFacts {
            variables: variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
            grants: vec!["GRANT SELECT, RELOAD, REPLICATION SLAVE, BINLOG MONITOR ON *.* TO `a`@`%`".to_owned()],
            ..ServerFacts::default()
        };

        let test = ConnectionTest::default();
        report(&facts, &Props::new(), &test);

        test.findings().into_iter().filter(|it| it.outcome == TestOutcome::Warning).map(|it| it.message).collect()
    }

    #[test]
    fn each_lossy_server_setting_gives_one_warning() {
        let cases: [(&[(&str, &str)], &str); 6] = [
            (&[("basedir", "/rdsdbbin/mysql/")], "LOCK TABLES"),
            (&[("binlog_format", "MIXED")], "binlog_format is MIXED"),
            (&[("binlog_row_value_options", "PARTIAL_JSON")], "JSON columns"),
            (&[("binlog_expire_logs_seconds", "3600")], "1.0 hours"),
            (&[("binlog_expire_logs_seconds", "0"), ("expire_logs_days", "1")], "24.0 hours"),
            (&[("read_only", "ON"), ("log_slave_updates", "OFF")], "its primary"),
        ];

        for (variables, expected) in cases {
            let found = warnings(variables);
            assert!(found.len() == 1 && found[0].contains(expected), "{found:?}");
        }

        let safe = [("binlog_format", "ROW"), ("binlog_row_value_options", ""), ("log_slave_updates", "OFF")];
        assert_eq!(warnings(&safe), Vec::<String>::new());
    }

    #[test]
    fn only_captured_tables_count() {
        let filter =
            TableFilter::new(&props([("database.include.list", "shop, my.*"), ("table.exclude.list", ".*_old")]));
        let tables = [("Shop", "orders"), ("shop", "orders_old"), ("shop2", "orders"), ("mysql", "user")];

        assert_eq!(tables.map(|(database, table)| filter.captures(database, table)), [true, false, false, false]);
    }
}
