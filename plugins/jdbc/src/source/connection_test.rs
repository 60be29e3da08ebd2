//! Implements the connection test of the source. The server checks each statement, but runs none of them.

use connect_api::{ConnectionTest, Props};
use connect_sql::grants::{self, Privilege};
use connect_sql::login::JDBC_LOGIN;
use connect_sql::{Database, ErrorReason, Result, SqlError, TableName};

use super::columns::TrackingColumns;
use super::connector::illegal_topics;
use super::definition::{
    INCREMENTING_COLUMN_NAME, QUERY, QUERY_MASKED, TABLE_TYPES, TABLE_WHITELIST, TIMESTAMP_COLUMN_NAME, TOPIC_PREFIX,
    VALIDATE_NON_NULL,
};
use super::query::SourceInput;
use super::reader::trial_query;
use super::settings::SourceSettings;
use super::shared_topics;

/// The maximum number of tables that are checked one by one.
const TABLES_MAX: usize = 100;
/// The maximum number of tables that a message lists.
const NAMES_MAX: usize = 10;

/// A reason why a table or query cannot be read.
struct Problem {
    setting: &'static str,
    message: String,
    remedy: String,
}

struct SourceTest<'a> {
    test: &'a ConnectionTest,
    props: &'a Props,
    settings: SourceSettings,
    database: Database,
}

pub(super) async fn run(props: &Props, test: &ConnectionTest) {
    let settings = match SourceSettings::parse(props) {
        Ok(settings) => settings,
        Err(error) => return test.skipped("login", error.message()),
    };

    let database = Database::for_connection_test(&settings.database);
    if JDBC_LOGIN.test(test, &settings.database.url, database.log_in()).await.is_none() {
        return;
    }

    let source = SourceTest { test, props, settings, database };
    if let Err(error) = source.check_inputs().await {
        test.failed("tables", JDBC_LOGIN.address, error.to_string(), "Check the database, and test again.");
    }
}

impl SourceTest<'_> {
    async fn check_inputs(&self) -> Result<()> {
        let Some(query) = &self.settings.query else { return self.check_tables().await };

        let setting = if self.is_set(QUERY_MASKED) { QUERY_MASKED } else { QUERY };
        self.test.begin("checking the query", setting);

        let (input, columns) = (SourceInput::Query(query.clone()), self.settings.columns.for_query());
        match self.statement_problem(&input, &columns, setting).await? {
            Some(Problem { setting, message, remedy }) => self.test.failed("query", setting, message, remedy),
            None => self.test.passed("query", "the server accepts the query"),
        }
        Ok(())
    }

    async fn check_tables(&self) -> Result<()> {
        let selection = &self.settings.selection;
        self.test.begin("listing the tables", selection.setting());

        let listed = self.database.tables(&selection.filter).await?;
        let tables = selection.select_tables(listed.clone(), self.database.dialect());
        self.check_selection(&listed, &tables);
        self.check_topics(&tables);

        let mut readable_count = 0;
        for table in tables.iter().take(TABLES_MAX) {
            self.test.begin(format!("checking the table {table}"), selection.setting());
            readable_count += usize::from(self.check_table(table).await?);
        }

        if readable_count > 0 {
            self.test.passed("tables", format!("{readable_count} of {} matching tables can be read", tables.len()));
        }
        if tables.len() > TABLES_MAX {
            self.test.skipped("tables", format!("only the first {TABLES_MAX} tables were checked"));
        } else if readable_count == 0 && !tables.is_empty() && !selection.is_explicit() {
            let remedy = "Fix the problems of at least one table.";
            self.test.failed("tables", selection.setting(), "none of the matching tables can be read", remedy);
        }
        Ok(())
    }

    fn check_selection(&self, listed: &[TableName], tables: &[TableName]) {
        let (selection, dialect) = (&self.settings.selection, self.database.dialect());

        let unmatched = selection.unmatched_allowlist_entries(tables, dialect);
        if !unmatched.is_empty() {
            let message = format!("the database has no readable table named {}", unmatched.join(" or "));
            let remedy = format!("Correct the name. To read a view, add VIEW to {TABLE_TYPES}. {}", examples(listed));
            return self.test.failed("tables", TABLE_WHITELIST, message, remedy);
        }
        if !tables.is_empty() {
            return;
        }

        let matches_without_schema =
            |table: &&TableName| !selection.select_tables(vec![TableName::new(None, &*table.name)], dialect).is_empty();
        let remedy = match listed.iter().find(matches_without_schema) {
            Some(table) => format!("An expression must match the name with its schema: write {table}."),
            None => examples(listed),
        };
        self.test.failed("tables", selection.setting(), "no table matches the settings", remedy);
    }

    fn check_topics(&self, tables: &[TableName]) {
        let ambiguous = shared_topics::ambiguous_tables(tables, &self.settings);
        if !ambiguous.is_empty() {
            let (message, remedy) = shared_topics::describe(&ambiguous);
            self.test.failed("topics", self.settings.selection.setting(), message, remedy);
        }

        let mut topics = illegal_topics(&self.settings.topic_prefix, tables);
        topics.truncate(NAMES_MAX);

        // A transformation may rename the topics.
        if !topics.is_empty() && !self.is_set("transforms") {
            let message = format!("Kafka rejects these topic names: {}", topics.join(", "));
            let remedy = "Rename the topics with a transformation such as RegexRouter, or exclude the tables.";
            self.test.failed("topics", TOPIC_PREFIX, message, remedy);
        }
    }

    /// Reports the problems of a table, and returns whether it can be read.
    async fn check_table(&self, name: &TableName) -> Result<bool> {
        let subject = format!("table {name}");
        let mut problems = vec![];

        // On PostgreSQL, the lookup itself needs a privilege on the schema.
        let table = match self.database.table(name).await {
            Err(error) if error.is_denied() => None,
            table => table?,
        };

        let resolved_name = table.as_ref().map_or(name, |table| &table.name);
        for grant in grants::missing(&self.database, resolved_name, &[Privilege::Select]).await? {
            let remedy = grant.remedy(&self.database.settings().url);
            problems.push(Problem { setting: JDBC_LOGIN.user, remedy, message: grant.problem });
        }

        let mut has_nullable_columns = false;
        match table.as_ref().map(|table| (table, self.settings.columns.for_table(table))) {
            Some((table, Ok(columns))) => {
                if let Err(message) = self.settings.columns.check_nulls(table, &columns) {
                    self.test.failed(&subject, VALIDATE_NON_NULL, message, "Use a column that is NOT NULL.");
                    has_nullable_columns = true;
                }
                if problems.is_empty() {
                    let (input, setting) = (SourceInput::Table(name.clone()), self.settings.selection.setting());
                    problems.extend(self.statement_problem(&input, &columns, setting).await?);
                }
            }
            Some((_, Err(message))) => problems.push(column_problem(message)),
            None => {}
        }

        let is_readable = table.is_some() && problems.is_empty() && !has_nullable_columns;
        for Problem { setting, message, remedy } in problems {
            if self.settings.selection.lists_by_name(name) {
                self.test.failed(&subject, setting, message, remedy);
            } else {
                self.test.warning(&subject, setting, format!("the table will be skipped: {message}"), remedy);
            }
        }
        Ok(is_readable)
    }

    /// Has the server check the statement that reads new rows. `setting` is the one that names the input.
    async fn statement_problem(
        &self,
        input: &SourceInput,
        columns: &TrackingColumns,
        setting: &'static str,
    ) -> Result<Option<Problem>> {
        let select = trial_query(input, columns, &self.settings);

        let error = match self.database.check_select(&select).await {
            Ok(names) => return Ok(missing_result_column(columns, &names).map(column_problem)),
            Err(error) if error.reason() == ErrorReason::Unreachable => return Err(error),
            // A lock is no problem of the configuration.
            Err(error) if error.is_retriable() => {
                self.test.skipped(&input.to_string(), error.to_string());
                return Ok(None);
            }
            Err(error) => input.add_hint(error, self.settings.columns.mode, self.database.dialect().product),
        };

        Ok(Some(rejection_problem(&error, columns, setting)))
    }

    fn is_set(&self, setting: &str) -> bool {
        self.props.get(setting).is_some_and(|value| !value.trim().is_empty())
    }
}

fn examples(tables: &[TableName]) -> String {
    let names: Vec<String> = tables.iter().take(NAMES_MAX).map(TableName::to_string).collect();

    if names.is_empty() {
        "The user can see no table in this database.".to_owned()
    } else {
        format!("The tables include {}.", names.join(", "))
    }
}

/// Describes a tracking column that the result lacks. `names` is empty if the result's columns are unknown.
fn missing_result_column(columns: &TrackingColumns, names: &[String]) -> Option<String> {
    let is_missing =
        |column: &&String| !names.is_empty() && !names.iter().any(|name| name.eq_ignore_ascii_case(column));

    let incrementing = columns.incrementing.iter().find(is_missing).map(|column| ("incrementing", column));
    let timestamp = columns.timestamps.iter().find(is_missing).map(|column| ("timestamp", column));
    incrementing.or(timestamp).map(|(kind, column)| format!("{kind} column {column} is not in the result"))
}

fn column_problem(message: String) -> Problem {
    let is_incrementing = message.starts_with("incrementing") || message.contains(INCREMENTING_COLUMN_NAME);
    let setting = if is_incrementing { INCREMENTING_COLUMN_NAME } else { TIMESTAMP_COLUMN_NAME };

    Problem { setting, message, remedy: "Name a suitable column, or choose another mode.".to_owned() }
}

/// Explains a statement that the server has rejected.
fn rejection_problem(error: &SqlError, columns: &TrackingColumns, input_setting: &'static str) -> Problem {
    let message = error.to_string();
    let is_named = |column: &String| {
        message.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word.eq_ignore_ascii_case(column))
    };

    let (setting, remedy) = if error.is_denied() {
        (JDBC_LOGIN.user, "Have an administrator grant SELECT on every column that is read.")
    } else if columns.timestamps.iter().any(is_named) {
        (TIMESTAMP_COLUMN_NAME, "Name a timestamp column of the result.")
    } else if columns.incrementing.iter().any(is_named) {
        (INCREMENTING_COLUMN_NAME, "Name a numeric column of the result.")
    } else {
        (input_setting, "Correct the statement, or the tables that it reads.")
    };
    Problem { setting, message, remedy: remedy.to_owned() }
}
