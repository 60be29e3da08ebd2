//! Gives a MySQL target the types that a MySQL source states. A stated type is only used if it is recognized in full.

use std::collections::HashMap;

use connect_change_events::shape::ColumnShape;
use connect_positions::AppliedShape;
use connect_sql::Product;
use connect_sql::dialect::mysql_size::{self, ColumnSize, KEY_BYTES};

use super::ShapeChange;
use super::columns::PlannedColumn;
use crate::sink::layout::ColumnField;

/// MariaDB allows more.
const SCALE_MAX: u16 = 30;

impl ShapeChange<'_> {
    /// Returns the type for each field, by name. A field without a usable stated type gets a derived one.
    pub(super) fn field_types(&self) -> HashMap<&str, String> {
        let fields = &self.evolution.target.layout.fields;
        let derived = self.evolution.types().with_full_rows(&self.evolution.target.layout.new_columns());

        let choose = |field: &ColumnField, allows_lengths: bool| {
            let has_length = |stated: &str| ["char(", "binary("].iter().any(|part| stated.contains(part));
            let stated = self.stated_mysql_type(&field.name).filter(|stated| allows_lengths || !has_length(stated));

            stated
                .and_then(|stated| declaration(stated, field.is_key, self.evolution.key_collation))
                .unwrap_or_else(|| derived.for_schema(&field.schema, field.is_key))
        };

        // Strings take more space in `utf8mb4`, and the source's key may cover only their prefixes.
        let sizes: Vec<_> = fields.iter().map(|field| ColumnSize::of(&choose(field, true), field.is_key)).collect();
        let key_bytes: u32 = sizes[..self.evolution.target.layout.key_count()].iter().map(|size| size.key).sum();

        let allows_lengths = mysql_size::row_fits(&sizes) && key_bytes <= KEY_BYTES;
        fields.iter().map(|field| (&*field.name, choose(field, allows_lengths))).collect()
    }

    /// Returns whether the sink derives this type of PostgreSQL from the column's previous type. It knows only the types
    /// that could [outlast a change](super::adoption::outlasts_change).
    pub(super) fn was_derived(&self, column: &PlannedColumn<'_>, postgres_type: &str) -> bool {
        let Some((previous, index)) = self.previous.zip(column.previous) else { return false };

        let origins = match postgres_type {
            "boolean" => "bit(1)",
            "bigint" => "bigint,int unsigned",
            "uuid" => "uuid",
            "jsonb" => "json",
            "text" => return !had_length(previous, index),
            "timestamp with time zone" => {
                "timestamp,timestamp(1),timestamp(2),timestamp(3),timestamp(4),timestamp(5),timestamp(6)"
            }
            _ => return false,
        };

        origins.split(',').any(|sql| previous.has_type(index, &with_type(sql)))
    }

    pub(super) fn stated_mysql_type(&self, column: &str) -> Option<&str> {
        if self.evolution.dialect.product != Product::MySql || !self.evolution.target.is_from_binlog() {
            return None;
        }

        self.shape.columns.iter().find(|stated| stated.name == column)?.sql_type.as_deref()
    }
}

fn declaration(stated: &str, is_key: bool, exact_collation: &str) -> Option<String> {
    let (name, arguments) = match stated.split_once('(') {
        Some((name, rest)) => (name, Some(rest.strip_suffix(')')?)),
        None => (stated, None),
    };

    // The source's collation is unknown, and may distinguish any two keys or labels.
    let exact = format!("{stated} CHARACTER SET utf8mb4 COLLATE {exact_collation}");
    if matches!(name, "enum" | "set") {
        return are_plain_labels(arguments?).then_some(exact);
    }

    let sizes = arguments.into_iter().flat_map(|list| list.split(',')).map(|size| size.parse().ok());
    let sizes: Vec<u16> = sizes.collect::<Option<_>>()?;
    let is_integer =
        matches!(name.trim_end_matches(" unsigned"), "tinyint" | "smallint" | "mediumint" | "int" | "bigint");

    Some(match (name, &sizes[..]) {
        (_, []) if is_integer => stated.to_owned(),
        ("float" | "double" | "year" | "date", []) | ("time" | "datetime", [] | [_]) => stated.to_owned(),
        ("bit" | "binary" | "varbinary", [_]) | ("decimal", [_, ..=SCALE_MAX]) => stated.to_owned(),
        ("char" | "varchar", [_]) if is_key => exact,
        _ if is_key => return None,
        ("char" | "varchar", [_]) | ("tinytext" | "text" | "mediumtext" | "longtext", []) => {
            format!("{stated} CHARACTER SET utf8mb4")
        }
        ("tinyblob" | "blob" | "mediumblob" | "longblob" | "json", []) => stated.to_owned(),
        // Otherwise older servers replace NULL with the current time.
        ("timestamp", [] | [_]) => format!("{stated} NULL"),
        _ => return None,
    })
}

/// Recognizes a list of quoted strings. A backslash depends on `sql_mode`, and `?` may stand for any emoji.
fn are_plain_labels(list: &str) -> bool {
    let mut outside_quotes = list.split('\'').step_by(2);
    let is_closed = list.starts_with('\'') && list.ends_with('\'') && list.matches('\'').count().is_multiple_of(2);

    is_closed && outside_quotes.all(|part| matches!(part, "" | ",")) && !list.contains(['\\', '?', '\0'])
}

fn with_type(sql: &str) -> ColumnShape {
    ColumnShape { sql_type: Some(sql.to_owned()), ..ColumnShape::default() }
}

/// Returns whether a column was a `CHAR` or `VARCHAR`. A shape keeps only a hash of each type, so this tries all lengths.
fn had_length(previous: &AppliedShape, index: usize) -> bool {
    let fixed = (0..=u8::MAX).map(|length| format!("char({length})"));
    let varying = (0..=u16::MAX).map(|length| format!("varchar({length})"));

    fixed.chain(varying).any(|sql| previous.has_type(index, &with_type(&sql)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recognized_types_are_declared() {
        for stated in ["bigint unsigned", "decimal(65,30)", "time", "enum('a,b','it''s','',')')", "timestamp(3)"] {
            assert!(declaration(stated, false, "exact").unwrap().starts_with(stated));
        }

        for stated in ["int, b int", "char(1), b char(1)", "enum('a'), b set('b')", "set('a'')", r"set('\')", "uuid"] {
            assert_eq!(declaration(stated, false, "exact"), None, "{stated}");
        }
        assert_eq!(declaration("text", true, "exact"), None);
    }
}
