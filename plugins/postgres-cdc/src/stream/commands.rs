//! Builds replication protocol commands in the syntax of each server version.

use super::StreamOptions;

/// Returns the server's identity and the end of its WAL.
pub(super) const IDENTIFY: &str = "IDENTIFY_SYSTEM";
/// Returns whether the server is read-only.
pub(super) const IS_READ_ONLY: &str = "SHOW transaction_read_only";
/// Sets the text formats that the value parsers rely on, overriding any server, user or URL settings. This is a single
/// statement because older servers accept only one statement per request on a replication connection.
///
/// For a `SQL_ASCII` database, it also makes the server send the bytes unchecked. The connector checks for invalid
/// UTF-8 itself, because its error can name the column.
pub(crate) const SET_VALUE_FORMATS: &str = "SELECT pg_catalog.set_config('TimeZone', 'UTC', false), \
     pg_catalog.set_config('DateStyle', 'ISO', false), pg_catalog.set_config('IntervalStyle', 'postgres', false), \
     pg_catalog.set_config('extra_float_digits', '3', false), pg_catalog.set_config('bytea_output', 'hex', false), \
     pg_catalog.set_config('lc_monetary', 'C', false), pg_catalog.set_config('client_encoding', \
     CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END, false)";

/// The first version with pgoutput.
pub(super) const MIN_VERSION: u32 = 10;
/// The first version that streams logical decoding messages.
const MESSAGES_MIN_VERSION: u32 = 14;
/// The first version with parenthesized options.
const PARENTHESIZED_OPTIONS_MIN_VERSION: u32 = 15;
/// The first version with failover slots.
pub(crate) const FAILOVER_MIN_VERSION: u32 = 17;

/// Builds `CREATE_REPLICATION_SLOT`. `is_failover` requires a primary of version [`FAILOVER_MIN_VERSION`] or later.
pub(super) fn create_slot(name: &str, version: u32, is_failover: bool) -> String {
    let options = match is_failover {
        true => "(SNAPSHOT 'export', FAILOVER)",
        false if version >= PARENTHESIZED_OPTIONS_MIN_VERSION => "(SNAPSHOT 'export')",
        false => "EXPORT_SNAPSHOT",
    };
    format!("CREATE_REPLICATION_SLOT {} LOGICAL pgoutput {options}", identifier(name))
}

pub(super) fn drop_slot(name: &str) -> String {
    format!("DROP_REPLICATION_SLOT {}", identifier(name))
}

/// Builds the command that fetches the history of a timeline.
pub(super) fn history(timeline: u32) -> String {
    format!("TIMELINE_HISTORY {timeline}")
}

/// Builds `START_REPLICATION`.
pub(super) fn start(stream_options: &StreamOptions, version: u32) -> String {
    let publications: Vec<String> = stream_options.publications.iter().map(|name| identifier(name)).collect();
    let publications = publications.join(",");
    let mut options = vec![("proto_version", "1"), ("publication_names", publications.as_str())];
    if version >= MESSAGES_MIN_VERSION {
        options.push(("messages", "true"));
    }
    options.extend(stream_options.options.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    let options: Vec<String> =
        options.iter().map(|(name, value)| format!("{} {}", identifier(name), literal(value))).collect();
    format!(
        "START_REPLICATION SLOT {} LOGICAL {} ({})",
        identifier(&stream_options.slot),
        stream_options.from,
        options.join(", ")
    )
}

/// Quotes a SQL identifier.
pub(crate) fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Quotes a string. Only single quotes need escaping, because backslashes are literal in replication commands.
fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stream::Lsn;

    #[test]
    fn create_slot_syntax_depends_on_version() {
        let new = "CREATE_REPLICATION_SLOT \"a\" LOGICAL pgoutput (SNAPSHOT 'export')";
        assert_eq!(create_slot("a", 15, false), new);
        assert_eq!(create_slot("a", 17, true), new.replace(')', ", FAILOVER)"));
        assert_eq!(create_slot("a", 14, false), "CREATE_REPLICATION_SLOT \"a\" LOGICAL pgoutput EXPORT_SNAPSHOT");
        assert_eq!(drop_slot("a\"b"), "DROP_REPLICATION_SLOT \"a\"\"b\"");
    }

    #[test]
    fn start_replication_quotes_names_and_values() {
        let options = StreamOptions {
            from: Lsn(0x16_B374_D848),
            options: vec![("origin".into(), "it's".into())],
            ..StreamOptions::new("a", ["one", "it's \"two\""])
        };
        let head = "START_REPLICATION SLOT \"a\" LOGICAL 16/B374D848 (\"proto_version\" '1', ";
        let names = "\"publication_names\" '\"one\",\"it''s \"\"two\"\"\"', ";
        assert_eq!(start(&options, 14), format!("{head}{names}\"messages\" 'true', \"origin\" 'it''s')"));
        assert_eq!(start(&options, 13), format!("{head}{names}\"origin\" 'it''s')"));
    }
}
