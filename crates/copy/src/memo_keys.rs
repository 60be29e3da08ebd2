//! Lists the keys of all [memos](connect_api::tables::TableReporter::set_memo) that the built-in connectors store.
//! `docs/internals/formats.md` describes their values. Stored memos outlive releases, so a key must never change.
//!
//! Any other key is the name of a table. In a CDC source, that memo is the table's entry in the ledger, and in the JDBC
//! sink it is a claim on the table.

pub use connect_api::tables::WANTED_COPY_PREFIX;

// The memos of sources.

/// Starts the keys that the PostgreSQL ledger ignores. It takes any other key for a table, in earlier releases too, so a
/// new kind of memo for that source needs this prefix.
const OUTSIDE_LEDGER_PREFIX: &str = "__names:";

/// Precedes a PostgreSQL table's OID. The memo has the names under which rules have hidden the table and its columns.
pub const POSTGRES_NAMES_PREFIX: &str = "__names:";
/// Precedes `DATABASE.TABLE`. The memo has the former names of a MySQL table and its columns.
pub const MYSQL_NAMES_PREFIX: &str = "__names:hidden:";
/// Precedes a table's OID. The memo has the replica identity that the table had before the source changed it.
pub const IDENTITY_PREFIX: &str = "__names:identity:";
/// Precedes `OID:PAGE`. The memo has some of the stated partitions of a table.
pub const PARTITIONS_PREFIX: &str = "__names:partitions:";
/// Precedes a topic. The memo has the sizes of the events that Kafka has rejected.
pub const OVERSIZED_PREFIX: &str = "__names:oversized:";
/// The memo has the size of the blocks that the next run may send, after Kafka has rejected a block.
pub const BLOCK_BYTES_KEY: &str = "__names:block-bytes";
/// The memo has the first run of the latest task.
pub const RUN_KEY: &str = "__names:run";
/// The memo has the other slots that read the source's publication.
pub const READERS_KEY: &str = "__names:readers";
/// The memo has a line for each exclusion or mask that the source has accepted.
pub const ACCEPTED_RULES_KEY: &str = "__names:rules";
/// The memo has the OIDs of the unknown types that a PostgreSQL source may omit, as JSON.
pub const OMITTED_TYPES_KEY: &str = "__names:omitted-types";
/// A source sets this memo before it fails at a gap in its log, if it copies tables automatically and its server still
/// has the history before that gap. The worker may then request all tables.
pub const SKIPPABLE_GAP_KEY: &str = "__names:gap";
/// Precedes the OID of a PostgreSQL table whose new name is not known yet. The memo is its entry in the ledger.
pub const UNNAMED_PREFIX: &str = "__renamed:";
/// Precedes a table's name, and asks the worker to verify and repair that table. The memo is an ID. The MySQL source
/// replaces it, and renews the table's mark, whenever rows may have changed without events.
pub const WANTED_CHECK_PREFIX: &str = "__check:";

// The memos of sinks.

/// Precedes `TOPIC:PARTITION`. The memo has the ID of the row in which the target stores that partition's position.
pub const POSITION_PREFIX: &str = "__position:";
/// Follows the key of a position. The memo exists while one of the partition's tables has earlier rows.
pub const EARLIER_ROWS_SUFFIX: &str = ":earlier";
/// Follows the key of a position. The memo has the target's position, until the task has found the records before it in
/// the topic.
pub const UNCHECKED_SUFFIX: &str = ":unchecked";
/// Follows the key of a position, and precedes `HASH:PAGE`. The memos have the columns of the partition's tables.
pub const SHAPES_INFIX: &str = ":shapes:";

/// Precedes a random ID. The memo has the keys of rows that a cascade may have changed, until they have been sent again.
pub const REPAIR_PREFIX: &str = "__repair:";

/// Precedes a table's name. The memo has its latest backfill, in a JDBC sink without positions.
pub const BACKFILL_PREFIX: &str = "__copy:";
/// Precedes a table's name. The memo has the generated columns that it lacks in a SQL database.
pub const GENERATED_COLUMNS_PREFIX: &str = "__generated_columns:";
/// Precedes `TABLE:COLUMN:TYPE`. A promotion shows the memo as a note.
pub const PROMOTION_NOTE_PREFIX: &str = "__promotion_note:";

/// Starts the keys that only the Iceberg sink uses.
const ICEBERG_PREFIX: &str = "__iceberg:";
/// Precedes `TOPIC:PARTITION`. The memo has the partition's position, or names the Iceberg table that has it.
pub const ICEBERG_POSITION_PREFIX: &str = "__iceberg:position:";
/// Precedes a table's name. The memo has the generated columns that it lacks in Iceberg.
pub const ICEBERG_GENERATED_PREFIX: &str = "__iceberg:generated:";

/// Memos outlive their connector, so a sink may find those of another kind of sink that had the same name.
const SINK_PREFIXES: [&str; 7] = [
    WANTED_COPY_PREFIX,
    REPAIR_PREFIX,
    POSITION_PREFIX,
    BACKFILL_PREFIX,
    GENERATED_COLUMNS_PREFIX,
    PROMOTION_NOTE_PREFIX,
    ICEBERG_PREFIX,
];

/// Returns whether a memo of the PostgreSQL source is a table's entry in its ledger.
pub fn is_postgres_ledger_entry(key: &str) -> bool {
    !key.starts_with(OUTSIDE_LEDGER_PREFIX)
}

/// Returns whether the key of a sink's memo is the name of a table that the sink has claimed.
pub fn is_claim(key: &str) -> bool {
    !SINK_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    // The literal keys cover every kind that 0.5.0 stores, and those that were added since.

    #[test]
    fn source_keys_keep_their_stored_form_and_meaning() {
        for (stored, key, is_entry) in [
            ("__names:16507", format!("{POSTGRES_NAMES_PREFIX}16507"), false),
            ("__names:hidden:shop.orders", format!("{MYSQL_NAMES_PREFIX}shop.orders"), false),
            ("__names:identity:16391", format!("{IDENTITY_PREFIX}16391"), false),
            ("__names:partitions:16492:0000", format!("{PARTITIONS_PREFIX}16492:0000"), false),
            ("__names:oversized:shop.public.orders", format!("{OVERSIZED_PREFIX}shop.public.orders"), false),
            ("__names:block-bytes", BLOCK_BYTES_KEY.to_owned(), false),
            ("__names:run", RUN_KEY.to_owned(), false),
            ("__names:readers", READERS_KEY.to_owned(), false),
            ("__names:rules", ACCEPTED_RULES_KEY.to_owned(), false),
            ("__names:omitted-types", OMITTED_TYPES_KEY.to_owned(), false),
            ("__names:gap", SKIPPABLE_GAP_KEY.to_owned(), false),
            ("__renamed:16507", format!("{UNNAMED_PREFIX}16507"), true),
        ] {
            assert_eq!(key, stored);
            assert_eq!(is_postgres_ledger_entry(stored), is_entry, "{stored}");
        }

        assert_eq!(format!("{WANTED_CHECK_PREFIX}shop.orders"), "__check:shop.orders");
        assert!(is_postgres_ledger_entry("public.orders"));
    }

    #[test]
    fn sink_keys_keep_their_stored_form_and_meaning() {
        let position = format!("{POSITION_PREFIX}crm.crm.log:0");

        for (stored, key) in [
            ("__wanted:crm.crm.log:crm.log", format!("{WANTED_COPY_PREFIX}crm.crm.log:crm.log")),
            ("__position:crm.crm.log:0", position.clone()),
            ("__position:crm.crm.log:0:earlier", format!("{position}{EARLIER_ROWS_SUFFIX}")),
            ("__position:crm.crm.log:0:unchecked", format!("{position}{UNCHECKED_SUFFIX}")),
            ("__position:crm.crm.log:0:shapes:00000000000000ff:0", format!("{position}{SHAPES_INFIX}{:016x}:0", 255)),
            ("__repair:00000000000000ff", format!("{REPAIR_PREFIX}{:016x}", 255)),
            ("__copy:log", format!("{BACKFILL_PREFIX}log")),
            ("__generated_columns:log", format!("{GENERATED_COLUMNS_PREFIX}log")),
            ("__promotion_note:log:id:int", format!("{PROMOTION_NOTE_PREFIX}log:id:int")),
            ("__iceberg:position:lake.public.dropped:0", format!("{ICEBERG_POSITION_PREFIX}lake.public.dropped:0")),
            ("__iceberg:generated:public.log", format!("{ICEBERG_GENERATED_PREFIX}public.log")),
        ] {
            assert_eq!(key, stored);
            assert!(!is_claim(stored), "{stored}");
        }

        assert!(["orders", "sales.orders", "__orders"].into_iter().all(is_claim));
    }
}
