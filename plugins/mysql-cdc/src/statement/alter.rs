//! Classifies `ALTER TABLE` by the worst of its clauses.

use std::collections::HashSet;

use super::Statement;
use super::cursor::Cursor;
use crate::table::TableName;

/// Harmless clauses that end with a list, so that no other clause can follow.
const LIST_CLAUSES: [&str; 2] = ["ANALYZE|CHECK|OPTIMIZE|REBUILD PARTITION", "ORDER BY"];

/// The beginnings of harmless clauses. `ALTER` changes a default, a visibility or the enforcement of a constraint.
const HARMLESS_CLAUSES: [&str; 7] = [
    "ALTER|FORCE",
    "DROP INDEX|KEY|FOREIGN|CHECK|CONSTRAINT",
    "RENAME INDEX|KEY",
    "ENABLE|DISABLE KEYS",
    "WITH|WITHOUT VALIDATION",
    "ADD|COALESCE PARTITION",
    "REMOVE PARTITIONING",
];

const VALUE_CLAUSES: [&str; 4] = ["MODIFY|CHANGE", "RENAME COLUMN", "CONVERT TO", "DROP PRIMARY"];

const HARMLESS_OPTIONS: &str = "ALGORITHM|LOCK|COMMENT|AUTO_INCREMENT|CHARSET|COLLATE|ROW_FORMAT|KEY_BLOCK_SIZE|\
    AVG_ROW_LENGTH|MIN_ROWS|MAX_ROWS|PACK_KEYS|CHECKSUM|PAGE_CHECKSUM|DELAY_KEY_WRITE|TRANSACTIONAL|TABLESPACE|\
    AUTOEXTEND_SIZE|STATS_PERSISTENT|STATS_AUTO_RECALC|STATS_SAMPLE_PAGES|COMPRESSION|PAGE_COMPRESSED|\
    PAGE_COMPRESSION_LEVEL|ENCRYPTION|ENCRYPTED|ENCRYPTION_KEY_ID";

/// Other engines discard the rows, or keep them elsewhere.
const STORING_ENGINES: &str = "InnoDB|MyISAM|Aria";

/// The types and attributes that give a new column no value.
const NULLABLE_COLUMN_WORDS: &str = "TINYINT|SMALLINT|MEDIUMINT|INT|INTEGER|BIGINT|BOOL|BOOLEAN|BIT|DECIMAL|NUMERIC|\
    DEC|FLOAT|REAL|DOUBLE|PRECISION|SIGNED|UNSIGNED|ZEROFILL|YEAR|DATE|TIME|DATETIME|TIMESTAMP|NATIONAL|CHAR|CHARACTER|\
    NCHAR|VARCHAR|NVARCHAR|VARYING|TINYTEXT|TEXT|MEDIUMTEXT|LONGTEXT|BINARY|VARBINARY|TINYBLOB|BLOB|MEDIUMBLOB|\
    LONGBLOB|ENUM|SET|JSON|UUID|INET4|INET6|VECTOR|GEOMETRY|POINT|LINESTRING|POLYGON|MULTIPOINT|MULTILINESTRING|\
    MULTIPOLYGON|GEOMETRYCOLLECTION|UNIQUE|CHECK|VISIBLE|INVISIBLE|FIRST";

/// What a clause may change without events, in ascending order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    Nothing,
    Values,
    Rows,
}

/// The names in the clauses of one statement.
#[derive(Default)]
struct Alteration {
    added: Vec<String>,
    /// In lower case.
    dropped: HashSet<String>,
    new_name: Option<TableName>,
    /// The tables that give or take a partition.
    partners: Vec<TableName>,
}

/// `sql` begins after `TABLE`. Returns `None` if a name is unreadable.
pub(super) fn classify(mut sql: Cursor<'_>, ignores_errors: bool) -> Option<Statement> {
    sql.eat("IF EXISTS");
    let table = sql.locked_table()?;

    // `ALTER IGNORE` deletes the rows that violate a new constraint.
    let mut effect = if ignores_errors { Effect::Rows } else { Effect::Nothing };
    let mut alteration = Alteration::default();

    for clause in sql.items().take_while(|clause| !is_at_any(*clause, &LIST_CLAUSES)) {
        effect = effect.max(alteration.read_clause(clause)?);
    }

    let Alteration { added, dropped, new_name, partners } = alteration;
    let replaces_column = added.iter().any(|column| dropped.contains(&column.to_lowercase()));
    let adds_cascade = adds_cascade(sql);

    Some(if let Some(new_name) = new_name.filter(|name| *name != table) {
        Statement::Rename(vec![(table, new_name)])
    } else if effect == Effect::Nothing && !replaces_column && !adds_cascade {
        Statement::Alter { table, added }
    } else {
        Statement::Change { tables: [vec![table], partners].concat(), keeps_rows: effect < Effect::Rows, adds_cascade }
    })
}

pub(super) fn renamed_columns(mut sql: Cursor<'_>) -> Option<(TableName, Vec<(String, String)>)> {
    if !sql.is_at("ALTER ONLINE|IGNORE|TABLE") {
        return None;
    }

    sql.take_until("TABLE")?;
    sql.eat("IF EXISTS");
    let table = sql.locked_table()?;

    let pairs: Vec<_> = sql.items().filter_map(renamed_column).collect();
    (!pairs.is_empty()).then_some((table, pairs))
}

fn renamed_column(mut clause: Cursor<'_>) -> Option<(String, String)> {
    if !clause.eat("CHANGE|RENAME COLUMN") && !clause.eat("CHANGE") {
        return None;
    }

    clause.eat("IF EXISTS");
    let old = clause.column()?;

    clause.eat("TO");
    let new = clause.column()?;

    (old != new).then_some((old, new))
}

pub(super) fn adds_cascade(sql: Cursor<'_>) -> bool {
    sql.contains("ON DELETE|UPDATE CASCADE|SET")
}

impl Alteration {
    fn read_clause(&mut self, mut clause: Cursor<'_>) -> Option<Effect> {
        // This may follow any clause without a comma, and may name an engine.
        let repartitions = clause.contains("PARTITION BY");

        let effect = if is_at_any(clause, &HARMLESS_CLAUSES) || has_only_harmless_options(clause) {
            Effect::Nothing
        } else if is_at_any(clause, &VALUE_CLAUSES) {
            Effect::Values
        } else if clause.eat("ADD") {
            self.read_additions(clause)?
        } else if clause.eat("DROP") {
            self.read_drop(clause)
        } else if clause.eat("RENAME") {
            clause.eat("TO|AS|=");
            self.new_name = Some(clause.table()?);
            Effect::Nothing
        } else {
            if clause.take_until("TABLE").is_some() {
                self.partners.push(clause.table()?);
            }
            Effect::Rows
        };

        Some(if repartitions { Effect::Rows } else { effect })
    }

    fn read_additions(&mut self, mut clause: Cursor<'_>) -> Option<Effect> {
        clause.eat("COLUMN");

        // A column that exists has values.
        if clause.eat("IF NOT EXISTS") {
            return Some(Effect::Values);
        }

        let list = clause.group().unwrap_or(clause);
        list.items().map(|item| self.read_addition(item)).max()
    }

    fn read_addition(&mut self, mut item: Cursor<'_>) -> Effect {
        if item.is_at("INDEX|KEY|UNIQUE|FULLTEXT|SPATIAL|FOREIGN|CHECK|CONSTRAINT") || item.is_at("VECTOR INDEX") {
            // A primary key replaces nulls.
            return if item.contains("PRIMARY") { Effect::Values } else { Effect::Nothing };
        }

        match item.identifier() {
            Some(column) if is_null_in_all_rows(item) => {
                self.added.push(column);
                Effect::Nothing
            }
            _ => Effect::Values,
        }
    }

    fn read_drop(&mut self, mut clause: Cursor<'_>) -> Effect {
        clause.eat("COLUMN");
        clause.eat("IF EXISTS");

        let column = clause.identifier();
        clause.eat("RESTRICT|CASCADE");

        match column {
            Some(column) if clause.is_empty() => {
                self.dropped.insert(column.to_lowercase());
                Effect::Nothing
            }
            _ => Effect::Rows,
        }
    }
}

/// `definition` follows the name of a new column.
fn is_null_in_all_rows(mut definition: Cursor<'_>) -> bool {
    // Without `explicit_defaults_for_timestamp`, a timestamp is required and has a default.
    let mut is_nullable = !definition.is_at("TIMESTAMP");

    while !definition.is_empty() {
        if definition.eat("NULL") {
            is_nullable = true;
        } else if definition.eat("CHARACTER SET") || definition.eat("CHARSET|COLLATE|COMMENT|AFTER|SRID") {
            definition.skip();
        } else if definition.eat("DEFAULT NULL")
            || definition.eat("UNIQUE KEY")
            || definition.eat(NULLABLE_COLUMN_WORDS)
        {
            definition.group();
        } else {
            return false;
        }
    }
    is_nullable
}

/// Options need no commas between them.
fn has_only_harmless_options(mut clause: Cursor<'_>) -> bool {
    while !clause.is_empty() {
        clause.eat("DEFAULT");

        let is_engine = clause.eat("ENGINE");
        let is_known = is_engine || clause.eat("CHARACTER SET") || clause.eat(HARMLESS_OPTIONS);
        clause.eat("=");

        let has_harmless_value = if is_engine { clause.eat(STORING_ENGINES) } else { clause.skip() };
        if !is_known || !has_harmless_value {
            return false;
        }
    }
    true
}

fn is_at_any(clause: Cursor<'_>, patterns: &[&str]) -> bool {
    patterns.iter().any(|pattern| clause.is_at(pattern))
}
