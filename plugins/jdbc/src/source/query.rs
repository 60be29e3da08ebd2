//! Builds the statements that select new rows.
//!
//! Normally the connector appends a `WHERE` clause. If the user's query has its own condition, with `?` placeholders
//! for the offset, the connector binds those placeholders instead.

use std::fmt;

use connect_api::Value;
use connect_sql::{Dialect, ErrorReason, Param, Product, SqlError, TableName};

use super::columns::{Mode, TrackingColumns};
use super::offsets::ReadPosition;
use super::user_query::UserQuery;

/// The lower bound for timestamps if there is no offset: the year 1000, in microseconds since the epoch. Some databases
/// have invalid dates before it, such as zero dates.
const EARLIEST_TIMESTAMP_MICROS: i64 = -30_610_224_000_000_000;
/// The hint for a query to which the mode's conditions cannot be appended.
const SUBQUERY_HINT: &str = "All modes except bulk append WHERE and ORDER BY clauses to the query. If it already has \
                             these clauses, or has duplicate column names, wrap it in SELECT * FROM (...) AS q";
/// The hint for a query whose placeholders are not valid offset placeholders. The query must end with the comment
/// marker `--`, as it must for the Java connectors; see [`UserQuery`].
const PLACEHOLDERS_HINT: &str = "A query with ? placeholders must end with --, and have 1 of them in mode \
                                 incrementing, 2 in mode timestamp, or 4 in mode timestamp+incrementing";
/// The incrementing value that the Java connectors bind when there is no offset.
const INITIAL_INCREMENTING: i64 = -1;

/// The table or query that a reader polls.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SourceInput {
    Table(TableName),
    Query(UserQuery),
}

/// Formats the input for error and log messages.
impl fmt::Display for SourceInput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SourceInput::Table(table) => write!(f, "table {table}"),
            SourceInput::Query(_) => f.write_str("the query"),
        }
    }
}

/// Collects the parameters of a statement in placeholder order. Each method adds one and returns its placeholder.
struct ParamList {
    dialect: Dialect,
    values: Vec<Param>,
}

impl ParamList {
    fn bind_number(&mut self, number: i64) -> String {
        self.add(Param::Value(Value::Int64(number)))
    }

    fn bind_timestamp(&mut self, micros: i64, columns: &TrackingColumns) -> String {
        let column = columns.timestamps.first().cloned().unwrap_or_default();
        self.add(Param::Timestamp { micros, column })
    }

    fn bind_upper_bound(&mut self, micros: i64, columns: &TrackingColumns) -> String {
        let column = columns.timestamps.first().cloned().unwrap_or_default();
        self.add(Param::UpperBound { micros, column })
    }

    fn add(&mut self, param: Param) -> String {
        self.values.push(param);
        self.dialect.placeholder(self.values.len())
    }
}

impl SourceInput {
    /// Returns the statement that selects rows after `after`, in order. `until` is inclusive for the incrementing value
    /// and exclusive for the timestamp.
    pub fn select_new_rows(
        &self,
        dialect: Dialect,
        columns: &TrackingColumns,
        after: ReadPosition,
        until: ReadPosition,
    ) -> (String, Vec<Param>) {
        let (rows, params) = self.filter_new_rows(self.select_all(dialect), dialect, columns, after, until);
        let order = sort_order(dialect, columns, |name| self.column(dialect, name));

        match order.is_empty() || self.sql_with_offset_placeholders().is_some() {
            true => (rows, params),
            false => (format!("{rows} ORDER BY {} ASC", order.join(" ASC, ")), params),
        }
    }

    /// Returns the statement that selects the positions of the same rows as [`SourceInput::select_new_rows`], in order.
    /// The first column is the incrementing one, or else a checksum of the `key` columns of a MySQL table.
    pub fn select_positions(
        &self,
        dialect: Dialect,
        columns: &TrackingColumns,
        key: &[String],
        (after, until): (ReadPosition, ReadPosition),
    ) -> (String, Vec<Param>) {
        let first = match &columns.incrementing {
            Some(name) => dialect.quote(name),
            None if key.is_empty() => "0".to_owned(),
            None => {
                let parts: Vec<String> = key.iter().map(|name| format!("HEX({})", dialect.quote(name))).collect();
                format!("CRC32(CONCAT_WS(',', {}))", parts.join(", "))
            }
        };
        let selected = [format!("{first} AS connect_row")].into_iter();
        let selected = selected.chain(columns.timestamps.iter().map(|name| dialect.quote(name)));

        let (rows, params) = self.project_new_rows(selected.collect(), dialect, columns, after, until);
        let order = sort_order(dialect, columns, |name| dialect.quote(name));
        (format!("{rows} ORDER BY {}", order.join(", ")), params)
    }

    /// Returns the statement that selects the timestamp columns of the last row of [`SourceInput::select_new_rows`].
    pub fn select_newest_timestamp(
        &self,
        dialect: Dialect,
        columns: &TrackingColumns,
        (after, until): (ReadPosition, ReadPosition),
    ) -> (String, Vec<Param>) {
        let selected: Vec<String> = columns.timestamps.iter().map(|name| dialect.quote(name)).collect();
        let time = timestamp_expression(dialect, selected.iter().cloned());

        let (rows, params) = self.project_new_rows(selected, dialect, columns, after, until);
        (format!("{rows} ORDER BY {time} DESC LIMIT 1"), params)
    }

    /// Returns the statement that selects expressions from the new rows, in no order.
    fn project_new_rows(
        &self,
        expressions: Vec<String>,
        dialect: Dialect,
        columns: &TrackingColumns,
        after: ReadPosition,
        until: ReadPosition,
    ) -> (String, Vec<Param>) {
        let select = format!("SELECT {} FROM", expressions.join(", "));

        match self {
            SourceInput::Table(table) => {
                self.filter_new_rows(format!("{select} {}", dialect.quote_table(table)), dialect, columns, after, until)
            }
            SourceInput::Query(_) => {
                let (rows, params) = self.filter_new_rows(self.select_all(dialect), dialect, columns, after, until);
                (format!("{select} (\n{rows}\n) AS q"), params)
            }
        }
    }

    /// Restricts the statement `rows` to the new rows. A query with offset placeholders does that itself.
    fn filter_new_rows(
        &self,
        rows: String,
        dialect: Dialect,
        columns: &TrackingColumns,
        after: ReadPosition,
        until: ReadPosition,
    ) -> (String, Vec<Param>) {
        let mut params = ParamList { dialect, values: vec![] };
        if let Some(query) = self.sql_with_offset_placeholders() {
            return (bind_offset_placeholders(query, columns, after, until, &mut params), params.values);
        }
        let incrementing = columns.incrementing.as_ref().map(|name| self.column(dialect, name));
        let timestamp =
            (!columns.timestamps.is_empty()).then(|| self.timestamp_expression(dialect, &columns.timestamps));
        let conditions = match (&timestamp, &incrementing) {
            (None, None) => return (rows, params.values),
            (None, Some(incrementing)) => {
                incrementing_range(incrementing, after.incrementing, until.incrementing, &mut params)
            }
            (Some(timestamp), incrementing) => {
                let upper_bound =
                    until.timestamp.map(|until| format!("{timestamp} < {}", params.bind_upper_bound(until, columns)));
                upper_bound
                    .into_iter()
                    .chain([timestamp_condition(timestamp, incrementing.as_deref(), after, columns, &mut params)])
                    .collect()
            }
        };
        (format!("{rows} WHERE {}", conditions.join(" AND ")), params.values)
    }

    /// Returns the statement that selects the row with the latest timestamp.
    pub fn select_latest_row(&self, dialect: Dialect, columns: &TrackingColumns) -> String {
        let (rows, time) = (self.select_all(dialect), self.timestamp_expression(dialect, &columns.timestamps));
        format!("{rows} WHERE {time} IS NOT NULL ORDER BY {time} DESC LIMIT 1")
    }

    fn select_all(&self, dialect: Dialect) -> String {
        match self {
            SourceInput::Table(table) => format!("SELECT * FROM {}", dialect.quote_table(table)),
            // The query may end with a line comment.
            SourceInput::Query(query) => format!("{}\n", query.sql),
        }
    }

    /// Returns the SQL of a query that has its own placeholders for the offset.
    pub fn sql_with_offset_placeholders(&self) -> Option<&str> {
        match self {
            SourceInput::Query(query) if query.has_offset_placeholders => Some(&query.sql),
            _ => None,
        }
    }

    pub fn modifies_data(&self) -> bool {
        matches!(self, SourceInput::Query(query) if query.modifies_data)
    }

    /// Formats a column for an appended condition. With quoting disabled, `a.id` is the column `id` of table `a`.
    fn column(&self, dialect: Dialect, name: &str) -> String {
        match self {
            SourceInput::Query(query)
                if !dialect.quote_identifiers && query.has_qualified_column(name, dialect.product) =>
            {
                name.split('.').map(|part| dialect.quote(part)).collect::<Vec<_>>().join(".")
            }
            _ => dialect.quote(name),
        }
    }

    fn timestamp_expression(&self, dialect: Dialect, columns: &[String]) -> String {
        timestamp_expression(dialect, columns.iter().map(|name| self.column(dialect, name)))
    }

    /// Adds this input's name, and a hint if one applies, to the error of a generated statement.
    pub fn add_hint(&self, error: SqlError, mode: Mode, product: Product) -> SqlError {
        let message = error.to_string();
        let remedy = match self {
            SourceInput::Query(query) if mode != Mode::Bulk && !query.has_offset_placeholders => {
                let needs_subquery = ["syntax", "ambiguous"].iter().any(|word| message.contains(word));
                let has_invalid_placeholders =
                    error.reason() == ErrorReason::Rejected && query.has_placeholders(product);
                if has_invalid_placeholders { Some(PLACEHOLDERS_HINT) } else { needs_subquery.then_some(SUBQUERY_HINT) }
            }
            _ => None,
        };
        remedy.map_or(error.clone(), |remedy| error.with_suffix(format!(". {remedy}"))).with_context(self)
    }

    /// Returns the statement that selects the maximum incrementing value, optionally only among rows after `after`. The
    /// restriction helps queries and views, which may join large tables and have no index for the overall maximum.
    pub fn select_max_incrementing(&self, dialect: Dialect, column: &str, after: Option<i64>) -> (String, Vec<Param>) {
        let mut params = ParamList { dialect, values: vec![] };
        let filter = match after {
            _ if self.sql_with_offset_placeholders().is_some() => {
                params.bind_number(after.unwrap_or(INITIAL_INCREMENTING));
                String::new()
            }
            Some(after) => format!(" WHERE {} > {}", self.column(dialect, column), params.bind_number(after)),
            None => String::new(),
        };
        let column = dialect.quote(column);
        let rows = match self {
            SourceInput::Table(table) => format!("{}{filter}", dialect.quote_table(table)),
            SourceInput::Query(query) => format!("(\n{}\n{filter}) AS q", query.sql),
        };
        // In PostgreSQL, `max` drops the precision and scale of a NUMERIC column, which would change its Connect type.
        let cast = if dialect.product == Product::Postgres { "::int8" } else { "" };
        (format!("SELECT max({column}){cast} FROM {rows}"), params.values)
    }
}

/// Returns the expression for a row's timestamp, which is the first of these columns that is not null.
fn timestamp_expression(dialect: Dialect, columns: impl Iterator<Item = String>) -> String {
    let times: Vec<String> = columns.map(|column| comparable_timestamp(dialect, column)).collect();
    if let [single] = &times[..] { single.clone() } else { format!("COALESCE({})", times.join(", ")) }
}

/// Returns the expressions by which rows are sorted. `column` formats the name of a column.
fn sort_order(dialect: Dialect, columns: &TrackingColumns, column: impl Fn(&str) -> String) -> Vec<String> {
    let times = columns.timestamps.iter().map(|name| column(name));
    let timestamp = (!columns.timestamps.is_empty()).then(|| timestamp_expression(dialect, times));

    timestamp.into_iter().chain(columns.incrementing.as_deref().map(&column)).collect()
}

/// Returns the condition for rows after a timestamp position. With an incrementing column, it has the form `time >= T
/// AND (time > T OR id > N)`, because an index on the timestamp can serve a simple comparison but not an `OR`.
fn timestamp_condition(
    timestamp: &str,
    incrementing_column: Option<&str>,
    after: ReadPosition,
    columns: &TrackingColumns,
    params: &mut ParamList,
) -> String {
    let last_timestamp = after.timestamp.unwrap_or(EARLIEST_TIMESTAMP_MICROS);
    match (incrementing_column, after.incrementing) {
        (_, None) => format!("{timestamp} > {}", params.bind_timestamp(last_timestamp, columns)),
        // The offset has an incrementing value, but the current mode has no incrementing column. The earlier mode may
        // have left rows with this timestamp unread.
        (None, Some(_)) => format!("{timestamp} >= {}", params.bind_timestamp(last_timestamp, columns)),
        (Some(column), Some(last_value)) => {
            let from = format!("{timestamp} >= {}", params.bind_timestamp(last_timestamp, columns));
            let placeholder = params.bind_timestamp(last_timestamp, columns);
            format!("{from} AND ({timestamp} > {placeholder} OR {column} > {})", params.bind_number(last_value))
        }
    }
}

fn incrementing_range(column: &str, after: Option<i64>, until: Option<i64>, params: &mut ParamList) -> Vec<String> {
    let after = match after {
        Some(after) => format!("{column} > {}", params.bind_number(after)),
        None => format!("{column} IS NOT NULL"),
    };
    let until = until.map(|until| format!("{column} <= {}", params.bind_number(until)));
    [after].into_iter().chain(until).collect()
}

/// Binds the placeholders of a query in the order in which the Java connectors do.
fn bind_offset_placeholders(
    query: &str,
    columns: &TrackingColumns,
    after: ReadPosition,
    until: ReadPosition,
    params: &mut ParamList,
) -> String {
    let (start, end) =
        (after.timestamp.unwrap_or(EARLIEST_TIMESTAMP_MICROS), until.timestamp.unwrap_or(EARLIEST_TIMESTAMP_MICROS));
    let last_incrementing = after.incrementing.unwrap_or(INITIAL_INCREMENTING);
    match (columns.timestamps.first(), &columns.incrementing) {
        (None, None) => {}
        (None, Some(column)) => {
            params.bind_number(last_incrementing);
            // Exclude rows beyond `until`, because open transactions may still commit rows with smaller values.
            if let Some(until) = until.incrementing {
                let (column, until) = (params.dialect.quote(column), params.bind_number(until));
                return format!("SELECT * FROM (\n{query}\n) AS q WHERE {column} <= {until} ORDER BY {column}");
            }
        }
        (Some(_), None) => {
            params.bind_timestamp(start, columns);
            params.bind_upper_bound(end, columns);
        }
        (Some(_), Some(_)) => {
            params.bind_upper_bound(end, columns);
            params.bind_timestamp(start, columns);
            params.bind_number(last_incrementing);
            params.bind_timestamp(start, columns);
        }
    }
    query.to_owned()
}

/// Returns a comparable expression for a timestamp column. SQLite has no timestamp type: integers are milliseconds, as
/// Java's driver writes them, and strings and Julian days are converted to milliseconds.
fn comparable_timestamp(dialect: Dialect, column: String) -> String {
    match dialect.product {
        Product::Postgres | Product::MySql => column,
        Product::Sqlite => format!(
            "CASE typeof({column}) WHEN 'integer' THEN {column} \
             ELSE CAST(round((julianday({column}) - 2440587.5) * 86400000.0) AS INTEGER) END"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_POSITION: ReadPosition = ReadPosition { timestamp: None, incrementing: None };

    fn columns(incrementing: Option<&str>, times: &[&str]) -> TrackingColumns {
        let times = times.iter().map(|&name| name.to_owned()).collect();
        TrackingColumns { incrementing: incrementing.map(str::to_owned), timestamps: times, is_zone_aware: false }
    }

    fn position(timestamp: Option<i64>, incrementing: Option<i64>) -> ReadPosition {
        ReadPosition { timestamp, incrementing }
    }

    fn statement(
        product: Product,
        columns: &TrackingColumns,
        after: ReadPosition,
        until: ReadPosition,
    ) -> (String, Vec<Param>) {
        let orders = SourceInput::Table(TableName::new(Some("shop"), "orders"));
        let (sql, params) = orders.select_new_rows(Dialect::new(product), columns, after, until);
        (sql.trim_start_matches("SELECT * FROM ").to_owned(), params)
    }

    fn timestamp(micros: i64) -> Param {
        Param::Timestamp { micros, column: "changed".into() }
    }

    fn upper_bound(micros: i64) -> Param {
        Param::UpperBound { micros, column: "changed".into() }
    }

    #[test]
    fn incrementing_mode_resumes_after_last_value() {
        let (id, number) = (columns(Some("id"), &[]), |number: i64| Param::Value(Value::Int64(number)));
        let (sql, params) = statement(Product::Postgres, &id, position(None, Some(3)), position(None, Some(9)));
        assert_eq!(sql, r#""shop"."orders" WHERE "id" > $1 AND "id" <= $2 ORDER BY "id" ASC"#);
        assert_eq!(params, [number(3), number(9)]);
        let (sql, params) = statement(Product::MySql, &id, NO_POSITION, NO_POSITION);
        assert_eq!((sql.as_str(), params.len()), ("`shop`.`orders` WHERE `id` IS NOT NULL ORDER BY `id` ASC", 0));
    }

    #[test]
    fn timestamp_mode_resumes_after_last_timestamp() {
        let changed = columns(None, &["changed"]);
        let (sql, params) = statement(Product::MySql, &changed, position(Some(5), None), position(Some(9), None));
        assert_eq!(sql, "`shop`.`orders` WHERE `changed` < ? AND `changed` > ? ORDER BY `changed` ASC");
        assert_eq!(params, [upper_bound(9), timestamp(5)]);
        let (_, params) = statement(Product::MySql, &changed, NO_POSITION, position(Some(9), None));
        assert_eq!(params, [upper_bound(9), timestamp(EARLIEST_TIMESTAMP_MICROS)]);
        let (sql, _) =
            statement(Product::Postgres, &columns(None, &["changed", "made"]), NO_POSITION, position(Some(9), None));
        assert!(sql.ends_with(r#"ORDER BY COALESCE("changed", "made") ASC"#), "{sql}");
    }

    #[test]
    fn equal_timestamps_resume_by_incrementing_value() {
        let both = columns(Some("id"), &["changed"]);
        let (sql, params) = statement(Product::Postgres, &both, position(Some(5), Some(3)), position(Some(9), None));
        let condition = r#""changed" < $1 AND "changed" >= $2 AND ("changed" > $3 OR "id" > $4)"#;
        assert_eq!(sql, format!(r#""shop"."orders" WHERE {condition} ORDER BY "changed" ASC, "id" ASC"#));
        assert_eq!(params, [upper_bound(9), timestamp(5), timestamp(5), Param::Value(Value::Int64(3))]);
        let (sql, _) = statement(Product::Postgres, &both, position(Some(5), None), position(Some(9), None));
        assert!(sql.contains(r#"WHERE "changed" < $1 AND "changed" > $2 ORDER"#), "{sql}");
    }

    /// The previous mode may have stopped between rows with the same timestamp. A strict comparison would skip the
    /// remaining rows with that timestamp.
    #[test]
    fn partly_read_timestamp_is_reread_after_switch_to_timestamp_mode() {
        let changed = columns(None, &["changed"]);
        let (sql, _) = statement(Product::Postgres, &changed, position(Some(5), Some(3)), position(Some(9), None));
        assert!(sql.contains(r#"WHERE "changed" < $1 AND "changed" >= $2 ORDER"#), "{sql}");
    }

    #[test]
    fn bulk_statement_has_no_conditions() {
        let (sql, _) =
            statement(Product::Postgres, &TrackingColumns::default(), position(Some(5), Some(3)), NO_POSITION);
        assert_eq!(sql, r#""shop"."orders""#);
    }

    #[test]
    fn latest_row_is_selected_by_timestamp() {
        let (orders, changed) = (SourceInput::Table(TableName::new(None, "orders")), columns(Some("id"), &["changed"]));
        let sql = orders.select_latest_row(Dialect::new(Product::MySql), &changed);
        assert_eq!(sql, "SELECT * FROM `orders` WHERE `changed` IS NOT NULL ORDER BY `changed` DESC LIMIT 1");
    }

    #[test]
    fn conditions_are_appended_to_custom_query() {
        let query = SourceInput::Query("SELECT * FROM a JOIN b USING (c) -- all".into());
        let id = columns(Some("id"), &[]);
        let (sql, _) =
            query.select_new_rows(Dialect::new(Product::Postgres), &id, position(None, Some(3)), NO_POSITION);
        assert_eq!(sql, "SELECT * FROM a JOIN b USING (c) -- all\n WHERE \"id\" > $1 ORDER BY \"id\" ASC");
    }

    #[test]
    fn max_query_can_be_restricted_to_new_rows() {
        let greatest = |input: &SourceInput, after| {
            let (sql, params) = input.select_max_incrementing(Dialect::new(Product::Postgres), "id", after);
            (sql, params.len())
        };
        let query = SourceInput::Query("SELECT * FROM a -- all".into());
        let statement = |end: &str| format!("SELECT max(\"id\")::int8 FROM {end}");
        assert_eq!(greatest(&query, None), (statement("(\nSELECT * FROM a -- all\n) AS q"), 0));
        assert_eq!(greatest(&query, Some(3)), (statement("(\nSELECT * FROM a -- all\n WHERE \"id\" > $1) AS q"), 1));
        let table = SourceInput::Table(TableName::new(None, "a"));
        assert_eq!(greatest(&table, None), (statement("\"a\""), 0));
        assert_eq!(greatest(&table, Some(3)), (statement("\"a\" WHERE \"id\" > $1"), 1));
    }

    #[test]
    fn own_condition_parameter_order_matches_java() {
        let (dialect, number) = (Dialect::new(Product::MySql), |number: i64| Param::Value(Value::Int64(number)));
        for (columns, after, expected) in [
            (columns(Some("id"), &[]), NO_POSITION, vec![number(-1)]),
            (columns(None, &["changed"]), position(Some(5), None), vec![timestamp(5), upper_bound(9)]),
            (
                columns(Some("id"), &["changed"]),
                position(Some(5), Some(3)),
                vec![upper_bound(9), timestamp(5), number(3), timestamp(5)],
            ),
        ] {
            let query = format!("CALL p({}) --", vec!["?"; expected.len()].join(","));
            let input = SourceInput::Query(UserQuery::parse(&query, dialect, expected.len()));
            let (sql, params) = input.select_new_rows(dialect, &columns, after, position(Some(9), None));
            assert!(sql.ends_with(')'), "{sql}");
            assert_eq!(params, expected);
        }
    }

    #[test]
    fn syntax_error_gets_advice_only_if_a_condition_was_appended() {
        let explain = |query: &str, mode| {
            let error = SqlError::new(ErrorReason::Rejected, "syntax error");
            SourceInput::Query(query.into()).add_hint(error, mode, Product::Postgres).to_string()
        };
        assert_eq!(explain("SELEC 1", Mode::Bulk), "the query: syntax error");
        assert!(explain("SELECT * FROM a WHERE b", Mode::Incrementing).ends_with(SUBQUERY_HINT));
        assert!(explain("SELECT * FROM a WHERE b > ? --", Mode::Timestamp).ends_with(PLACEHOLDERS_HINT));
    }
}
