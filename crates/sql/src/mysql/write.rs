//! Writes rows to MySQL with multi-row statements.

use connect_api::Value;
use mysql_async::prelude::Queryable;
use mysql_async::{Params, Value as MySqlValue};

use super::Connection;
use super::errors::{to_sql_error, to_write_error};
use super::params::encode_value;
use super::session_zone::from_utc_text;
use crate::dialect::Dialect;
use crate::error::{Result, SqlError};
use crate::settings::Settings;
use crate::table::Column;
use crate::text::plain_decimal;
use crate::write::{TransactionEnd, Write, WriteAction};
use crate::zone::Zone;

/// The maximum number of parameters in a statement.
const MAX_PARAMS: usize = 65_535;
/// The maximum size of the values in a statement with several rows. A small `max_allowed_packet` lowers the limit.
const MAX_STATEMENT_BYTES: usize = 1 << 20;
/// Upper bound on the protocol overhead, counted once per value (for its type and length) and once per statement.
const OVERHEAD_BYTES: usize = 12;
/// The maximum number of rows in one `DELETE`. To delete rows in record order, the server compares each row with each
/// key of the statement, so the cost grows quadratically.
const MAX_ROWS_PER_DELETE: usize = 500;
/// The maximum number of decimal places that are sent for an exact numeric column. MySQL rejects a decimal with more
/// than 81 digits, even if they are zeros. No column has more than 38 decimal places, so digits after the 39th cannot
/// affect how the server rounds.
const DECIMAL_PLACES_MAX: i32 = 39;
const JSON_PARAM: &str = "CAST(? AS JSON)";

/// A statement and the values for its rows.
pub(super) struct PreparedWrite {
    pub sql: String,
    /// A delete with the same parameters that compares by collation. It runs for each row that `sql` does not find,
    /// because a trigger may have changed the case of a value.
    pub inexact_sql: Option<String>,
    /// The values of a deleted row that belong to nullable date columns. Release 0.5.0 has stored null there for a
    /// zero date, so a row that is not found otherwise is also tried with that.
    pub nullable_dates: Vec<usize>,
    /// The index of the write's column for each value of a row.
    pub order: Vec<usize>,
    pub rows: Vec<Vec<MySqlValue>>,
    /// Whether the statement is executed once per row, which updates require.
    pub is_per_row: bool,
}

impl Connection {
    pub async fn write(&mut self, writes: &[Write<'_>], end: TransactionEnd) -> Result<()> {
        Box::pin(self.update_time_zone()).await.map_err(SqlError::into_non_row_error)?;

        let prepared = self.prepare_all(writes)?;
        // A single statement is atomic without an explicit transaction.
        let is_single_statement = prepared.len() == 1 && prepared.iter().all(|(statement, _)| !statement.is_per_row);
        let is_transaction = end == TransactionEnd::RollBack || !is_single_statement;
        if is_transaction {
            self.execute(&["START TRANSACTION".to_owned()]).await?;
        }
        for (statement, write) in prepared {
            if let Err(error) = self.send(statement, write).await {
                // If the rollback fails too, the connection is closed, which also rolls back.
                let _ = self.execute(&["ROLLBACK".to_owned()]).await;
                return Err(error);
            }
        }
        if is_transaction { self.execute(&[end.statement().to_owned()]).await } else { Ok(()) }
    }

    pub(super) fn prepare_all<'a>(&self, writes: &'a [Write<'a>]) -> Result<Vec<(PreparedWrite, &'a Write<'a>)>> {
        let mut prepared = vec![];
        for write in writes {
            let statements = prepare(write, &self.settings, &self.offset.zone, self.max_packet);
            let statements =
                statements.map_err(|error| error.with_context(format_args!("table {}", write.table.name)))?;
            prepared.extend(statements.into_iter().map(|statement| (statement, write)));
        }
        Ok(prepared)
    }

    /// Encodes the values of a write and has the server check its statements, without running them.
    pub async fn check_write(&mut self, write: &Write<'_>) -> Result<()> {
        for PreparedWrite { sql, .. } in prepare(write, &self.settings, &self.offset.zone, self.max_packet)? {
            self.conn.prep(sql).await.map_err(|error| to_sql_error(&error))?;
        }
        Ok(())
    }

    pub(super) async fn send(&mut self, statement: PreparedWrite, write: &Write<'_>) -> Result<()> {
        let has_zero_date = |row: &Vec<MySqlValue>| without_zero_dates(row, &statement.nullable_dates).is_some();

        if statement.inexact_sql.is_some() || statement.rows.iter().any(has_zero_date) {
            for row in &statement.rows {
                self.delete_row(&statement, row).await.map_err(|error| to_write_error(write, &error))?;
            }
            return Ok(());
        }

        let PreparedWrite { sql, rows, is_per_row, .. } = statement;
        let result = if is_per_row {
            self.conn.exec_batch(sql, rows.into_iter().map(Params::Positional)).await
        } else {
            let is_ordered_delete = write.action == WriteAction::Delete && rows.len() > 1;
            let mut values: Vec<MySqlValue> = rows.into_iter().flatten().collect();
            if is_ordered_delete {
                // Repeat the keys for `ORDER BY`.
                values.extend_from_within(..);
            }
            self.conn.exec_drop(sql, Params::Positional(values)).await
        };
        result.map_err(|error| to_write_error(write, &error))
    }

    /// Deletes one row of a table without a key. Returns whether it has found one.
    pub(super) async fn delete_row(
        &mut self,
        statement: &PreparedWrite,
        row: &[MySqlValue],
    ) -> mysql_async::Result<bool> {
        let with_nulls = without_zero_dates(row, &statement.nullable_dates);
        let variants: Vec<&[MySqlValue]> = [row].into_iter().chain(with_nulls.as_deref()).collect();

        for sql in [&statement.sql].into_iter().chain(&statement.inexact_sql) {
            for values in &variants {
                self.conn.exec_drop(sql.as_str(), Params::Positional(values.to_vec())).await?;

                if self.conn.affected_rows() > 0 {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

pub(super) fn is_nullable_date(column: &Column) -> bool {
    column.is_nullable && matches!(column.type_word(), "date" | "datetime" | "timestamp")
}

pub(super) fn is_zero_date(value: &MySqlValue) -> bool {
    matches!(value, MySqlValue::Bytes(text) if matches!(&text[..], b"0000-00-00" | b"0000-00-00 00:00:00"))
}

/// Replaces the zero dates at these positions with null. Returns `None` if there are none.
fn without_zero_dates(row: &[MySqlValue], positions: &[usize]) -> Option<Vec<MySqlValue>> {
    let mut replaced = None;
    for position in positions.iter().filter(|position| is_zero_date(&row[**position])) {
        replaced.get_or_insert_with(|| row.to_vec())[*position] = MySqlValue::NULL;
    }
    replaced
}

/// Splits a write into statements. The server closes the connection if the SQL or the values of a statement exceed
/// `max_packet` bytes.
fn prepare(write: &Write<'_>, settings: &Settings, session: &Zone, max_packet: usize) -> Result<Vec<PreparedWrite>> {
    let (columns, dialect) = (write.columns()?, settings.dialect());
    let order = Dialect::param_order(write.action, write.keys.len(), write.non_keys.len());
    let uses = |index: usize| match write.action {
        WriteAction::DeleteOne => compared_params(write, &write.keys[index]).len(),
        _ => 1,
    };
    let order: Vec<usize> = order.flat_map(|index| std::iter::repeat_n(index, uses(index))).collect();

    let is_per_row = matches!(write.action, WriteAction::Update | WriteAction::DeleteOne);
    let max_rows = max_rows_per_statement(write, dialect, max_packet);
    // A delete sends each key twice: once to select the row, and once for `ORDER BY`.
    let packet_budget =
        max_packet.saturating_sub(OVERHEAD_BYTES) / if write.action == WriteAction::Delete { 2 } else { 1 };
    let row_overhead = columns.len().max(order.len()) * OVERHEAD_BYTES;
    let mut chunks = vec![];
    let (mut chunk, mut bytes) = (vec![], 0);
    for row in write.rows() {
        let values = order.iter().map(|&index| {
            // The server reads the value of a `TIMESTAMP` column in the session's zone.
            let zone = if is_timestamp(columns[index]) { session } else { &settings.zone };
            let value = encode_for_column(columns[index], row[index], zone);
            value.map_err(|error| error.with_context(format_args!("column {}", columns[index].name)))
        });
        let values = values.collect::<Result<Vec<_>>>()?;
        let row_bytes = row_size(&values);
        check_row_size(row_bytes + row_overhead + OVERHEAD_BYTES, max_packet)?;
        let exceeds_packet = bytes + row_bytes + (chunk.len() + 1) * row_overhead >= packet_budget;
        if !chunk.is_empty() && (chunk.len() == max_rows || bytes + row_bytes > MAX_STATEMENT_BYTES || exceeds_packet) {
            chunks.push(std::mem::take(&mut chunk));
            bytes = 0;
        }
        bytes += row_bytes;
        chunk.push(values);
    }
    chunks.extend((!chunk.is_empty()).then_some(chunk));
    let prepared = |rows: Vec<Vec<MySqlValue>>| {
        let sql = match write.action {
            WriteAction::DeleteOne => dialect.delete_one(write.target(), |name| compared_params(write, name)),
            action => dialect.write_rows(action, write.target(), if is_per_row { 1 } else { rows.len() }),
        };

        let inexact_sql = (write.action == WriteAction::DeleteOne)
            .then(|| dialect.delete_one(write.target(), |name| collated_params(write, name)))
            .filter(|inexact_sql| *inexact_sql != sql);

        let nullable_dates = match write.action {
            WriteAction::DeleteOne => {
                (0..order.len()).filter(|position| is_nullable_date(columns[order[*position]])).collect()
            }
            _ => Vec::new(),
        };

        PreparedWrite { sql, inexact_sql, nullable_dates, order: order.clone(), rows, is_per_row }
    };
    Ok(chunks.into_iter().map(prepared).collect())
}

/// Returns the expressions that together match only the same value in a column, whose collation may ignore case.
fn compared_params(write: &Write<'_>, name: &str) -> &'static [&'static str] {
    const CONVERTED: &str = "CONVERT(? USING utf8mb4) COLLATE utf8mb4_bin";

    let Some(column) = write.table.column(name) else { return &["?"] };

    match (column.type_word(), &column.collation) {
        // MySQL would take the text for a JSON string. In MariaDB, the type is `LONGTEXT`.
        ("json", _) => &[JSON_PARAM],
        ("enum" | "set", _) | (_, None) => &["?"],
        // Trailing spaces count too, except in a `CHAR`.
        (word, Some(collation)) if word != "char" && collation.starts_with("utf8") => &["CAST(? AS BINARY)"],
        // Such a value may not fit into a packet twice.
        ("mediumtext" | "longtext", _) => &[CONVERTED],
        // Only the plain comparison can use an index.
        _ => &["?", CONVERTED],
    }
}

/// Returns as many expressions as [`compared_params`], which leave the comparison to the column's collation.
fn collated_params(write: &Write<'_>, name: &str) -> &'static [&'static str] {
    match compared_params(write, name) {
        [JSON_PARAM] => &[JSON_PARAM],
        [_] => &["?"],
        _ => &["?", "?"],
    }
}

/// Returns the number of rows for which the placeholders and the SQL of a statement stay within the server's limits.
fn max_rows_per_statement(write: &Write<'_>, dialect: Dialect, max_packet: usize) -> usize {
    let rows_max = MAX_PARAMS / (write.keys.len() + write.non_keys.len()).max(1);
    let rows_max = match write.action {
        WriteAction::Update | WriteAction::DeleteOne => return usize::MAX,
        WriteAction::Delete => MAX_ROWS_PER_DELETE.min(rows_max / 2),
        WriteAction::Insert | WriteAction::Upsert => rows_max,
    };
    let [two_row_sql_len, three_row_sql_len] =
        [2, 3].map(|rows| dialect.write_rows(write.action, write.target(), rows).len());
    // A delete lists each row's position for `ORDER BY`. Positions have up to two more digits than in these samples.
    let sql_per_row = three_row_sql_len - two_row_sql_len + 2;
    rows_max.min(max_packet.saturating_sub(two_row_sql_len) / sql_per_row).max(1)
}

/// Encodes a value for `column`. A `FLOAT` column gets the exact binary value, because the decimal form would not match
/// in the `WHERE` clause of a delete.
fn encode_for_column(column: &Column, value: &Value, zone: &Zone) -> Result<MySqlValue> {
    match value {
        Value::Float32(number) if column.base_type.starts_with("float") => Ok(MySqlValue::Float(*number)),
        // Bytes are stored in a `BIT` column like their number, but only the number matches it.
        Value::Bytes(bytes) if column.type_word() == "bit" && bytes.len() <= size_of::<u64>() => {
            Ok(MySqlValue::UInt(bytes.iter().fold(0, |number, byte| (number << 8) | u64::from(*byte))))
        }
        Value::Decimal(number) if number.scale > DECIMAL_PLACES_MAX && is_exact_number(column) => {
            let digits = plain_decimal(number)?;
            let excess = (number.scale - DECIMAL_PLACES_MAX).unsigned_abs() as usize;
            Ok(MySqlValue::Bytes(digits.as_bytes()[..digits.len() - excess].to_vec()))
        }
        Value::String(text) if is_timestamp(column) => {
            Ok(MySqlValue::Bytes(from_utc_text(text, zone).unwrap_or_else(|| text.to_string()).into_bytes()))
        }
        _ => encode_value(value, zone),
    }
}

pub(super) fn is_exact_number(column: &Column) -> bool {
    let types = ["decimal", "tinyint", "smallint", "mediumint", "int", "bigint"];
    types.iter().any(|name| column.base_type.starts_with(name))
}

fn is_timestamp(column: &Column) -> bool {
    column.base_type.starts_with("timestamp")
}

pub(super) fn row_size(values: &[MySqlValue]) -> usize {
    const NUMBER_BYTES: usize = 8;
    values.iter().map(|value| if let MySqlValue::Bytes(bytes) = value { bytes.len() } else { NUMBER_BYTES }).sum()
}

fn check_row_size(bytes: usize, max_packet: usize) -> Result<()> {
    if bytes < max_packet {
        return Ok(());
    }
    Err(SqlError::unstorable(format!("a row of {bytes} bytes exceeds the server's max_allowed_packet of {max_packet}")))
}

#[cfg(test)]
mod tests {
    use connect_api::Password;
    use mysql_async::Opts;

    use super::super::{SET_AUTOCOMMIT, SET_STRICT_MODE, SET_UTC_TIME_ZONE, STATEMENT_CACHE_SIZE, options};
    use super::*;
    use crate::table::{Table, TableName};
    use crate::url::JdbcUrl;

    fn prepared(action: WriteAction, rows: &[Vec<Value>]) -> Vec<PreparedWrite> {
        prepared_with_limit(usize::MAX, action, rows).unwrap()
    }

    fn prepared_with_limit(max_packet: usize, action: WriteAction, rows: &[Vec<Value>]) -> Result<Vec<PreparedWrite>> {
        let column = |name: &str, base_type: &str| Column {
            name: name.into(),
            base_type: base_type.into(),
            ..Column::default()
        };
        let columns = vec![column("id", "int(11)"), column("at", "timestamp(3)")];
        let table = Table { name: TableName::new(None, "t"), columns, primary_key: vec!["id".into()] };
        let (keys, non_keys) = (["id".to_owned()], ["at".to_owned()]);
        let url = JdbcUrl::parse("jdbc:mysql://db1/shop", Some("ann"), Some(&Password::new("secret1"))).unwrap();
        let settings = Settings { zone: Zone::parse("Europe/Berlin").unwrap(), ..Settings::new(url) };
        let values: Vec<&Value> = rows.iter().flatten().collect();
        prepare(
            &Write { table: &table, action, keys: &keys, non_keys: &non_keys, values: &values },
            &settings,
            &Zone::UTC,
            max_packet,
        )
    }

    #[test]
    fn batch_uses_fewest_statements_within_server_limits() {
        let rows = vec![vec![Value::Int32(1), Value::Timestamp(0)]; 40_000];
        let statements = prepared(WriteAction::Insert, &rows);
        assert_eq!(statements.iter().map(|statement| statement.rows.len()).collect::<Vec<_>>(), [32_767, 7233]);
        assert!(statements.iter().all(|statement| statement.sql.matches('?').count() == statement.rows.len() * 2));
        let wide = vec![vec![Value::Int32(1), Value::text("x".repeat(MAX_STATEMENT_BYTES))]; 3];
        assert_eq!(prepared(WriteAction::Upsert, &wide).len(), 3);
    }

    #[test]
    fn large_row_is_sent_separately_and_oversized_row_is_rejected() {
        let row = |bytes: usize| vec![Value::Int32(1), Value::text("x".repeat(bytes))];
        let statements =
            prepared(WriteAction::Insert, &[row(MAX_STATEMENT_BYTES / 2), row(MAX_STATEMENT_BYTES), row(1), row(1)]);
        assert_eq!(statements.iter().map(|statement| statement.rows.len()).collect::<Vec<_>>(), [1, 1, 2]);
        assert_eq!(check_row_size(99, 100), Ok(()));
        let error = check_row_size(100, 100).unwrap_err();
        assert!(error.is_row_error() && error.to_string().contains("max_allowed_packet"), "{error}");
    }

    #[test]
    fn session_setup_matches_java_drivers() {
        let opts = |url: &str| {
            let JdbcUrl::MySql(server) = JdbcUrl::parse(url, None, None).unwrap() else {
                panic!("{url} is not a MySQL URL")
            };
            Opts::from(options(&server, &server.hosts[0], None))
        };
        let custom = opts("jdbc:mysql://db1/shop?sessionVariables=sql_mode=''");
        // The driver runs these in reverse order.
        assert_eq!(custom.init(), [SET_UTC_TIME_ZONE, SET_AUTOCOMMIT, SET_STRICT_MODE, "SET SESSION sql_mode=''"]);
        assert_eq!(
            opts("jdbc:mysql://db1/shop?jdbcCompliantTruncation=false").init(),
            [SET_UTC_TIME_ZONE, SET_AUTOCOMMIT]
        );
        assert_eq!(custom.stmt_cache_size(), STATEMENT_CACHE_SIZE);
    }

    #[test]
    fn float_encoding_depends_on_column_type() {
        for (base_type, expected) in [("float", MySqlValue::Float(0.1)), ("double", MySqlValue::Double(0.1))] {
            let column = Column { base_type: base_type.into(), ..Column::default() };
            assert_eq!(encode_for_column(&column, &Value::Float32(0.1), &Zone::UTC), Ok(expected), "{base_type}");
        }
    }

    #[test]
    fn delete_without_a_key_compares_exact_values() {
        let keys = ["json", "bit", "char"].map(str::to_owned);
        let column = |name: &String| Column {
            name: name.clone(),
            base_type: name.clone(),
            collation: (name == "char").then(|| "latin1_swedish_ci".into()),
            ..Column::default()
        };
        let columns = keys.iter().map(column).collect();
        let table = Table { name: TableName::new(None, "t"), columns, primary_key: vec![] };

        let values = [&Value::text("{}"), &Value::Bytes(vec![1, 2].into()), &Value::text("a")];
        let write =
            Write { table: &table, action: WriteAction::DeleteOne, keys: &keys, non_keys: &[], values: &values };
        let settings = Settings::new(JdbcUrl::parse("jdbc:mysql://db1/shop", None, None).unwrap());
        let statement = prepare(&write, &settings, &Zone::UTC, usize::MAX).unwrap().remove(0);

        assert_eq!(
            statement.sql,
            "DELETE FROM `t` WHERE `json` <=> CAST(? AS JSON) AND `bit` <=> ? AND `char` <=> ? \
             AND `char` <=> CONVERT(? USING utf8mb4) COLLATE utf8mb4_bin LIMIT 1"
        );
        assert_eq!(
            statement.inexact_sql.unwrap(),
            "DELETE FROM `t` WHERE `json` <=> CAST(? AS JSON) AND `bit` <=> ? AND `char` <=> ? AND `char` <=> ? LIMIT 1"
        );
        assert_eq!(statement.order, [0, 1, 2, 2]);
        assert_eq!(statement.rows[0][1..], [MySqlValue::UInt(258), MySqlValue::from("a"), MySqlValue::from("a")]);
    }

    #[test]
    fn update_params_are_in_statement_order() {
        let statements = prepared(WriteAction::Update, &[vec![Value::Int32(7), Value::Timestamp(0)]]);
        assert_eq!(statements[0].sql, "UPDATE `t` SET `at` = ? WHERE `id` = ?");
        assert_eq!(statements[0].rows, [[MySqlValue::Date(1970, 1, 1, 0, 0, 0, 0), MySqlValue::Int(7)]]);
    }

    #[test]
    fn statements_fit_a_small_max_allowed_packet() {
        const MAX_PACKET: usize = 4096;
        let rows = |bytes: usize| vec![vec![Value::Int32(1), Value::text("x".repeat(bytes))]; 1000];
        for bytes in [0, 1000, 4000] {
            let statements = prepared_with_limit(MAX_PACKET, WriteAction::Upsert, &rows(bytes)).unwrap();
            assert_eq!(statements.iter().map(|statement| statement.rows.len()).sum::<usize>(), 1000);
            for PreparedWrite { sql, rows, .. } in statements {
                let values: usize = rows.iter().map(|row| row_size(row) + 2 * OVERHEAD_BYTES).sum();
                assert!(sql.len() < MAX_PACKET && values < MAX_PACKET, "{} rows of {bytes} bytes", rows.len());
            }
        }
        assert!(
            prepared_with_limit(MAX_PACKET, WriteAction::Insert, &rows(MAX_PACKET))
                .is_err_and(|error| error.is_row_error())
        );
    }

    #[test]
    fn excess_decimal_places_are_trimmed_for_numeric_columns() {
        let price = Value::from(connect_api::Decimal::new(num_bigint::BigInt::from(10).pow(126) * 15, 127));
        for (base_type, places) in [("decimal(10,2)", 39), ("bigint", 39), ("double", 127), ("text", 127)] {
            let column = Column { base_type: base_type.into(), ..Column::default() };
            let expected = MySqlValue::Bytes(format!("{:.places$}", 1.5).into_bytes());
            assert_eq!(encode_for_column(&column, &price, &Zone::UTC), Ok(expected), "{base_type}");
        }
    }
}
