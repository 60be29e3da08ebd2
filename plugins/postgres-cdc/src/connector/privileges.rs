//! Checks that the database user may read the tables of a snapshot. Streaming does not need these privileges.
//!
//! Without this check, an unreadable table would fail the snapshot only when it is reached, possibly after thousands of
//! others. The check also rejects row-level security, which would hide rows from the snapshot although their changes
//! are streamed.

use connect_api::{ConnectError, Result};
use tokio_postgres::types::Type;

use super::session::{SqlSession, get};
use crate::stream::identifier;

/// Returns the given tables that the user cannot fully read, and whether row-level security is the cause. Dropped
/// tables are ignored.
const UNREADABLE_TABLES: &str = "\
    SELECT n.nspname::text, c.relname::text, pg_catalog.row_security_active(c.oid) \
    FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
    WHERE c.oid = ANY($1) AND (pg_catalog.row_security_active(c.oid) \
    OR NOT pg_catalog.has_schema_privilege(n.oid, 'USAGE') \
    OR NOT pg_catalog.has_any_column_privilege(c.oid, 'SELECT')) ORDER BY 1, 2";

/// Maximum number of tables listed in an error message.
const NAMES_MAX: usize = 20;

/// A table that the user cannot fully read.
struct UnreadableTable {
    /// The quoted, schema-qualified name.
    table: String,
    has_row_security: bool,
}

/// Fails if the user cannot read all rows of these tables.
pub(super) async fn check(session: &SqlSession, tables: &[u32]) -> Result<()> {
    let rows = session.query(UNREADABLE_TABLES, &[(&tables, Type::OID_ARRAY)]).await?;
    let mut unreadable = vec![];
    for row in &rows {
        let (schema, name): (String, String) = (get(row, 0)?, get(row, 1)?);
        let table = format!("{}.{}", identifier(&schema), identifier(&name));
        unreadable.push(UnreadableTable { table, has_row_security: get(row, 2)? });
    }
    error_message(&unreadable).map_or(Ok(()), |message| Err(ConnectError::config(message)))
}

/// Returns a message that lists the tables and the remedies, or `None` if there are no such tables.
fn error_message(unreadable: &[UnreadableTable]) -> Option<String> {
    let (with_row_security, others): (Vec<&UnreadableTable>, Vec<&UnreadableTable>) =
        unreadable.iter().partition(|unreadable| unreadable.has_row_security);
    let others = table_list(&others).map(|tables| {
        format!("the user lacks permission to read {tables}: GRANT USAGE on their schemas and SELECT on the tables")
    });
    let with_row_security = table_list(&with_row_security).map(|tables| {
        format!(
            "row-level security hides rows of {tables} from the user, although all their changes are streamed: \
             ALTER ROLE ... BYPASSRLS"
        )
    });
    let all: Vec<String> = others.into_iter().chain(with_row_security).collect();
    (!all.is_empty()).then(|| format!("{}. Alternatively, exclude these tables", all.join("; ")))
}

fn table_list(tables: &[&UnreadableTable]) -> Option<String> {
    let names: Vec<&str> = tables.iter().take(NAMES_MAX).map(|unreadable| unreadable.table.as_str()).collect();
    let omitted = tables.len() - names.len();
    let more = if omitted == 0 { String::new() } else { format!(" and {omitted} others") };
    (!names.is_empty()).then(|| format!("{}{more}", names.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_lists_tables_and_remedies() {
        let unreadable = |table: &str, has_row_security| UnreadableTable { table: table.to_owned(), has_row_security };
        assert_eq!(error_message(&[]), None);
        let both =
            error_message(&[unreadable("a.b", false), unreadable("a.c", true), unreadable("a.d", false)]).unwrap();
        assert!(both.contains("read a.b, a.d: GRANT") && both.contains("rows of a.c from the user"), "{both}");
        let all: Vec<UnreadableTable> = (0..2000).map(|number| unreadable(&format!("a.t{number}"), false)).collect();
        let many = error_message(&all).unwrap();
        assert!(many.contains("a.t19 and 1980 others") && !many.contains("BYPASSRLS"), "{many}");
    }
}
