//! Finds the databases that a write may have changed, if the log has its statement instead of its rows.

use std::collections::BTreeSet;

use super::Statement;
use super::cursor::Cursor;
use crate::table::TableName;

const MODIFIERS: &str = "LOW_PRIORITY|HIGH_PRIORITY|DELAYED|IGNORE|INTO";

/// Words before a parenthesis that call no stored function. They cover pt-table-checksum, which reads the default
/// database and writes to another.
const BUILT_INS: &str = "VALUES|SELECT|FROM|JOIN|ON|USING|WHERE|AND|OR|NOT|IN|EXISTS|INDEX|BIT_XOR|CAST|COALESCE|\
    CONCAT|CONCAT_WS|CONV|CONVERT|COUNT|CRC32|HEX|IF|IFNULL|ISNULL|LOWER|LPAD|MAX|MD5|MIN|NOW|ROUND|SHA1|SUBSTRING|\
    SUM|TRIM|UNIX_TIMESTAMP|UTC_TIMESTAMP";

/// Returns `None` if the statement names no database.
pub(super) fn classify(sql: Cursor<'_>) -> Option<Statement> {
    let mut rest = sql;

    let databases: BTreeSet<String> = if sql.is_at("SELECT|DO") {
        databases_of_calls(sql)
    } else if let Some(table) = single_target(&mut rest) {
        databases_of_calls(rest).into_iter().chain([table.database]).collect()
    } else {
        sql.suffixes().filter_map(|mut rest| rest.table()).map(|table| table.database).collect()
    };

    (!databases.is_empty()).then(|| Statement::Write { databases: Vec::from_iter(databases) })
}

/// Returns the databases of the stored functions that `sql` may call.
pub(super) fn databases_of_calls(sql: Cursor<'_>) -> BTreeSet<String> {
    let database_of_call = |start: Cursor<'_>| {
        let mut rest = start;
        let function = rest.table()?;

        // A function in one of MariaDB's packages has a third part.
        if rest.eat(".") {
            rest.skip();
        }

        let is_call = rest.tokens.first()?.text == "(" && !start.is_at(BUILT_INS);
        is_call.then_some(function.database)
    };

    sql.suffixes().filter_map(database_of_call).collect()
}

/// Reads through the name of the written table, unless there may be several.
fn single_target(sql: &mut Cursor<'_>) -> Option<TableName> {
    if sql.eat("LOAD") {
        sql.take_until("INTO TABLE")?;
        return sql.table();
    }

    let is_insert = sql.eat("INSERT|REPLACE");
    if !is_insert && !sql.eat("UPDATE") && !sql.eat("DELETE FROM") {
        return None;
    }

    while sql.eat(MODIFIERS) {}
    let table = sql.table()?;

    (is_insert || sql.is_empty() || sql.is_at("SET|WHERE|ORDER|LIMIT")).then_some(table)
}
