//! Estimates the space that columns take in MySQL and MariaDB, which limit the size of a row and of a key.
//!
//! The figures are those of `utf8mb4`, and of InnoDB with its default page size and row format.

use crate::table::{Column, Table};

/// The limit of a key is 3,072 bytes. The rest lets its numbers be widened.
pub(crate) const KEY_BYTES: u32 = 3_040;
pub(crate) const CHAR_BYTES: u32 = 4;
const ROW_BYTES: u32 = 65_535;
/// The limit for the part of a row that stays in its page.
const PAGE_BYTES: u32 = 8_126;
/// The record header and the hidden columns.
const ROW_OVERHEAD_BYTES: u32 = 32;
/// InnoDB never moves the values of a column up to this size out of the page.
const INLINE_COLUMN_BYTES: u32 = 255;
/// Of a longer column, it keeps values of up to 40 bytes in the page, with their length.
const INLINE_VALUE_BYTES: u32 = 41;
/// What a `LONGTEXT` or `LONGBLOB` counts towards [`ROW_BYTES`].
const REFERENCE_BYTES: u32 = 12;
/// A `VARCHAR` of up to this length takes no more of the page than a `LONGTEXT`.
pub(crate) const SHORT_VARCHAR_CHARS: u32 = INLINE_VALUE_BYTES / CHAR_BYTES;

/// The bytes that a column counts towards each limit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ColumnSize {
    pub key: u32,
    row: u32,
    page: u32,
}

impl ColumnSize {
    pub fn of(type_name: &str, is_key: bool) -> ColumnSize {
        let type_name = type_name.to_ascii_lowercase();
        let mut words = type_name.split(['(', ')', ',', ' ']);
        let name = words.next().unwrap_or_default();
        let length: u32 = words.next().and_then(|length| length.parse().ok()).unwrap_or(0);

        let bytes = match name {
            "char" | "varchar" => return ColumnSize::of_string(length * CHAR_BYTES, is_key),
            "binary" | "varbinary" => return ColumnSize::of_string(length, is_key),
            "boolean" | "tinyint" | "year" => 1,
            "smallint" | "enum" => 2,
            "mediumint" | "date" => 3,
            "int" | "float" => 4,
            "bigint" | "double" | "bit" | "set" | "time" | "datetime" | "timestamp" => 8,
            "decimal" => length / 2 + 1,
            _ => return ColumnSize { key: 0, row: REFERENCE_BYTES, page: INLINE_VALUE_BYTES },
        };

        ColumnSize { key: bytes, row: bytes, page: bytes }
    }

    fn of_string(bytes: u32, is_key: bool) -> ColumnSize {
        let is_inline = bytes <= INLINE_COLUMN_BYTES;
        let row = bytes + if is_inline { 1 } else { 2 };
        let page = if is_inline || is_key { row } else { INLINE_VALUE_BYTES };

        ColumnSize { key: bytes, row, page }
    }
}

/// Returns whether a table with these columns can store any row.
pub(crate) fn row_fits(columns: &[ColumnSize]) -> bool {
    total(columns, |size| size.row) <= ROW_BYTES && total(columns, |size| size.page) <= PAGE_BYTES
}

/// Returns the `VARCHAR` that, as a `LONGTEXT`, frees the most space under the limit to which the table is nearest.
pub(crate) fn costliest_varchar(table: &Table) -> Option<&Column> {
    let is_key = |column: &Column| table.primary_key.contains(&column.name);
    let size = |column: &Column| ColumnSize::of(&column.type_name, is_key(column));
    let sizes: Vec<ColumnSize> = table.columns.iter().map(size).collect();

    let page_share = f64::from(total(&sizes, |size| size.page)) / f64::from(PAGE_BYTES);
    let row_share = f64::from(total(&sizes, |size| size.row)) / f64::from(ROW_BYTES);
    let saving = |column: &Column| match page_share > row_share {
        true => size(column).page.saturating_sub(INLINE_VALUE_BYTES),
        false => size(column).row.saturating_sub(REFERENCE_BYTES),
    };

    let varchars = table.columns.iter().filter(|column| column.type_word() == "varchar" && !is_key(column));

    // MySQL rejects a literal as the default of a `LONGTEXT`.
    varchars.filter(|column| saving(column) > 0).max_by_key(|column| (!column.has_default, saving(column)))
}

fn total(columns: &[ColumnSize], bytes: fn(&ColumnSize) -> u32) -> u32 {
    let null_flags = (columns.len() as u32).div_ceil(8);

    ROW_OVERHEAD_BYTES + null_flags + columns.iter().map(bytes).sum::<u32>()
}
