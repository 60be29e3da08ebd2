//! Finds the former keys of the parents among some changes.

use connect_api::Value;
use connect_change_events::to_json;
use connect_copy::Key;

use crate::hex;
use crate::table::{Change, ColumnType, Row, TableDefinition};

/// Returns false if all updates are known to keep the value of this column.
pub(super) fn may_change(column: &str, definition: &TableDefinition, changes: &[Change]) -> bool {
    let Some(index) = definition.position(column) else { return true };

    changes.iter().any(|change| match change {
        Change::Update { before, after } => differs(before, after, index),
        _ => false,
    })
}

fn differs(before: &Row, after: &Row, index: usize) -> bool {
    !before.has_same_value(after, index) || before.lossy_columns.contains(&index)
}

/// Returns the positions of the referenced columns, and the former rows that no longer have their values.
///
/// Returns `None` unless those columns are in the key. A repair knows no others, and the rules may hide them.
pub(super) fn changed_parents<'a>(
    columns: &[String],
    definition: &TableDefinition,
    changes: &'a [Change],
) -> Option<(Vec<usize>, Vec<&'a Row>)> {
    let positions: Vec<usize> = columns.iter().map(|name| definition.key_position(name)).collect::<Option<_>>()?;

    let mut rows = Vec::new();
    for change in changes {
        match change {
            Change::Delete(row) | Change::Absent(row) | Change::Read(row) => rows.push(row),
            Change::Update { before, after } if positions.iter().any(|it| differs(before, after, *it)) => {
                rows.push(before)
            }
            Change::Update { .. } | Change::Insert(_) | Change::Truncate => {}
        }
    }
    Some((positions, rows))
}

/// Returns the updated rows that have new values at these positions.
pub(super) fn new_parents<'a>(positions: &[usize], changes: &'a [Change]) -> impl Iterator<Item = &'a Row> {
    changes.iter().filter_map(|change| match change {
        Change::Update { before, after } if positions.iter().any(|it| differs(before, after, *it)) => Some(after),
        _ => None,
    })
}

/// Returns the values as the children have them, in columns of these types. Returns `None` if one has no exact text.
pub(super) fn parent_keys(rows: &[&Row], positions: &[usize], child_types: &[ColumnType]) -> Option<Vec<Key>> {
    let key_of = |row: &&Row| {
        let text = |(index, child_type): (&usize, &ColumnType)| {
            to_text(row.values.get(*index).filter(|_| !row.lossy_columns.contains(index))?, child_type)
        };

        positions.iter().zip(child_types).map(text).collect::<Option<Key>>()
    };

    rows.iter().map(key_of).collect()
}

fn to_text(value: &Value, child_type: &ColumnType) -> Option<String> {
    match value {
        // Not every target stores this character.
        Value::String(text) if text.contains('\0') => None,
        Value::String(text) if matches!(child_type, ColumnType::Char { .. }) => Some(text.trim_end_matches(' ').into()),
        Value::String(text) => Some(text.to_string()),
        Value::Bytes(bytes) => Some(format!("\\x{}", hex::encode(bytes))),
        Value::Int16(_) | Value::Int32(_) | Value::Int64(_) | Value::Decimal(_) => Some(to_json(value)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use connect_api::{Bytes, Decimal};

    use super::*;
    use crate::table::{Column, TableName};
    use crate::values::Charset;

    const INT: ColumnType = ColumnType::Integer { bytes: 4, is_unsigned: false };

    fn row(id: i32, code: i32) -> Row {
        Row { values: vec![Value::Int32(id), Value::Int32(code)], ..Row::default() }
    }

    fn keys(column: &str, changes: &[Change]) -> Option<Vec<String>> {
        let columns = ["id", "code"].map(|name| Column { name: name.into(), column_type: INT, is_nullable: false });
        let definition =
            TableDefinition { name: TableName::new("shop", "users"), columns: columns.into(), key: vec![0] };

        let (positions, rows) = changed_parents(&[column.to_owned()], &definition, changes)?;
        Some(parent_keys(&rows, &positions, &[INT])?.concat())
    }

    #[test]
    fn only_deleted_and_changed_keys_are_parents() {
        let changes = [
            Change::Delete(row(1, 0)),
            Change::Update { before: row(2, 0), after: row(2, 9) },
            Change::Update { before: row(3, 0), after: row(4, 0) },
        ];

        assert_eq!(keys("ID", &changes).unwrap(), ["1", "3"]);
        assert_eq!(keys("code", &changes), None);
        assert_eq!(keys("id", &[Change::Delete(Row { lossy_columns: vec![0], ..row(1, 0) })]), None);
    }

    #[test]
    fn values_have_the_text_of_their_children() {
        let padded = ColumnType::Char { length: 4, charset: Charset::Utf8Mb4 };

        for (value, child_type, expected) in [
            (Value::text("a "), padded.clone(), Some("a")),
            (Value::text("a "), ColumnType::VarChar { length: 4, charset: Charset::Utf8Mb4 }, Some("a ")),
            (Value::text("a\0"), padded, None),
            (Bytes::from_static(&[0, 255]).into(), ColumnType::Binary { length: 2 }, Some("\\x00ff")),
            (Decimal::new(u64::MAX, 0).into(), INT, Some("18446744073709551615")),
        ] {
            assert_eq!(to_text(&value, &child_type).as_deref(), expected);
        }
    }
}
