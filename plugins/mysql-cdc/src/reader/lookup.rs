//! Reads the rows with given keys. The keys are in the normal form of `verify`, and may come from the target.

use std::net::{Ipv4Addr, Ipv6Addr};

use connect_api::Value;
use connect_change_events::CascadeEvent;
use connect_sql::{ErrorReason, Result, SqlError};
use mysql_async::Value as SqlValue;

use super::key::{literal, to_text};
use super::select::Select;
use super::wait_until_visible;
use crate::catalog::{self, Description};
use crate::hex;
use crate::log::LogOffset;
use crate::session::Session;
use crate::table::{Change, Column, ColumnType, Row, TableDefinition, quote};
use crate::values::{Converted, ValueError, read_value, temporal};

const RESULT_BYTES_MAX: usize = 256 << 20;
const CHILDREN_MAX: usize = 100_000;

/// Returns an [`Absent`](Change::Absent) for each key that no row has exactly, and then the rows that the server
/// considers equal. In a target that ignores case, the former may delete the latter.
pub(crate) async fn look_up(
    session: &mut Session,
    definition: &TableDefinition,
    keys: &[Vec<String>],
    streamed: Option<&LogOffset>,
) -> Result<Vec<Change>> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    if let Some(streamed) = streamed {
        wait_until_visible(session, streamed).await?;
    }

    let table = catalog::describe(session, &definition.name).await?;
    let parsed: Option<(Vec<Row>, Vec<String>)> =
        keys.iter().map(|key| parse_key(definition, &definition.key, &table, key)).collect();
    let (mut absent, conditions) = parsed.ok_or_else(|| rejected("a requested key does not fit the table's key"))?;

    let found = select_where(session, definition, &conditions, usize::MAX).await?;
    for row in &found {
        absent.retain(|key| definition.key.iter().any(|index| !key.has_same_value(row, *index)));
    }

    // The row may exist, with the bytes that this character has replaced.
    let mut strings = absent.iter().flat_map(|key| &key.values).filter_map(Value::as_str);
    if strings.any(|string| string.contains(char::REPLACEMENT_CHARACTER)) {
        return Err(rejected("a requested key has an invalid character"));
    }

    Ok(absent.into_iter().map(Change::Absent).chain(found.into_iter().map(Change::Read)).collect())
}

/// Returns the rows that an event selects by the values in these columns.
pub(crate) async fn read_children(
    session: &mut Session,
    definition: &TableDefinition,
    columns: &[usize],
    event: &CascadeEvent,
    streamed: &LogOffset,
) -> Result<Vec<Row>> {
    wait_until_visible(session, streamed).await?;

    let table = catalog::describe(session, &definition.name).await?;
    let condition = |key: &Vec<String>| Some(parse_key(definition, columns, &table, key)?.1);
    let conditions: Option<Vec<String>> = event.parents.iter().map(condition).collect();
    let mut conditions = conditions.ok_or_else(|| rejected("a requested parent does not fit the foreign key"))?;

    if event.includes_nulls {
        let is_null = |index: &usize| format!("{} IS NULL", quote(&definition.columns[*index].name));
        conditions.push(columns.iter().map(is_null).collect::<Vec<_>>().join(" AND "));
    }

    select_where(session, definition, &conditions, CHILDREN_MAX).await
}

async fn select_where(
    session: &mut Session,
    definition: &TableDefinition,
    alternatives: &[String],
    rows_max: usize,
) -> Result<Vec<Row>> {
    let clauses = format!("WHERE {}", alternatives.join(" OR "));
    let found = Select::new(definition.clone()).run(session, "SELECT", &clauses, rows_max, RESULT_BYTES_MAX).await?;

    match found.last {
        Some(_) => Err(rejected("the requested rows are too large to be read together")),
        None => Ok(found.rows),
    }
}

fn rejected(cause: &str) -> SqlError {
    SqlError::new(ErrorReason::Rejected, format!("{cause}; copy the whole table again"))
}

/// Returns a row that has only these columns, and the condition that selects it.
fn parse_key(
    definition: &TableDefinition,
    columns: &[usize],
    table: &Description,
    key: &[String],
) -> Option<(Row, String)> {
    if key.is_empty() || key.len() != columns.len() {
        return None;
    }

    let mut row = Row { values: vec![Value::Null; definition.columns.len()], ..Row::default() };
    let mut conditions = Vec::new();

    for (index, text) in columns.iter().zip(key) {
        let (value, condition) = parse_part(&definition.columns[*index], table, text)?;

        match value {
            Err(ValueError::InvalidDate(date)) => row.invalid_dates.push((*index, date)),
            value => row.values[*index] = value.ok()?,
        }
        conditions.push(condition);
    }
    Some((row, conditions.join(" AND ")))
}

fn parse_part(column: &Column, table: &Description, text: &str) -> Option<(Converted, String)> {
    use ColumnType::*;

    let name = quote(&column.name);
    match &column.column_type {
        // An invalid value has the number 0, and reads as an empty label.
        Enum { .. } if text.is_empty() => Some((Ok(String::new().into()), format!("({name} = '' OR {name} = 0)"))),
        Char { .. } | VarChar { .. } | Text { .. } | Enum { .. } | Set { .. } => {
            let stored = table.column(&column.name)?;
            let [charset, collation] =
                [&stored.charset, &stored.collation].map(|name| quote(if name.is_empty() { "binary" } else { name }));

            // An implicit conversion would fail for a character that the column cannot hold.
            let string = format!("CONVERT(_utf8mb4 x'{}' USING {charset}) COLLATE {collation}", hex::encode(text));
            Some((Ok(text.to_owned().into()), format!("{name} = {string}")))
        }
        other => {
            let raw = parse_value(other, text)?;
            let literal = literal(other, &to_text(other, &raw))?;

            Some((read_value(column, raw), format!("{name} = {literal}")))
        }
    }
}

/// Returns the value as a query would.
fn parse_value(column_type: &ColumnType, text: &str) -> Option<SqlValue> {
    use ColumnType::*;

    Some(match column_type {
        Integer { .. } | Year => text.parse().map(SqlValue::Int).or_else(|_| text.parse().map(SqlValue::UInt)).ok()?,
        Decimal { .. } => SqlValue::Bytes(text.into()),
        Float => SqlValue::Float(text.parse().ok()?),
        Double => SqlValue::Double(text.parse().ok()?),
        Bit { .. } => SqlValue::UInt(u64::from_str_radix(text, 2).ok()?),
        Date | DateTime { .. } | Timestamp { .. } => {
            let time = match text.strip_suffix(" BC") {
                Some(text) => temporal::DateTime::parse(&format!("0000-{}", text.strip_prefix("0001-")?))?,
                None => temporal::DateTime::parse(text)?,
            };

            let seconds = time.micros / temporal::MICROS_PER_SECOND;
            let micros = time.micros % temporal::MICROS_PER_SECOND;
            let [month, day, hour, minute, second] =
                [time.month, time.day, seconds / 3600, seconds / 60 % 60, seconds % 60].map(|number| number as u8);

            SqlValue::Date(time.year as u16, month, day, hour, minute, second, micros as u32)
        }
        Time { .. } => {
            let (hours, rest) = text.strip_prefix('-').unwrap_or(text).split_once(':')?;
            let hours: u32 = hours.parse().ok()?;
            let time: jiff::civil::Time = format!("{:02}:{rest}", hours % 24).parse().ok()?;

            let [hour, minute, second] = [time.hour(), time.minute(), time.second()].map(i8::unsigned_abs);
            let micros = time.subsec_nanosecond().unsigned_abs() / 1000;
            SqlValue::Time(text.starts_with('-'), hours / 24, hour, minute, second, micros)
        }
        Uuid => SqlValue::Bytes(uuid::Uuid::parse_str(text).ok()?.as_bytes().into()),
        Inet4 => SqlValue::Bytes(text.parse::<Ipv4Addr>().ok()?.octets().into()),
        Inet6 => SqlValue::Bytes(text.parse::<Ipv6Addr>().ok()?.octets().into()),
        Binary { .. } | VarBinary { .. } | Blob { .. } => SqlValue::Bytes(hex::decode(text.strip_prefix("\\x")?)?),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_keys_become_conditions() {
        for (column_type, text, expected) in [
            (ColumnType::Bit { bits: 4 }, "0101", Some("`k` = 5")),
            (ColumnType::Time { precision: 1 }, "-838:59:58.5", Some("`k` = '-838:59:58.500000'")),
            (ColumnType::DateTime { precision: 0 }, "2024-01-31", Some("`k` = '2024-01-31'")),
            (ColumnType::VarBinary { length: 4 }, "\\x00ff", Some("`k` = _binary x'00ff'")),
            (ColumnType::Decimal { precision: 5, scale: 2 }, "1 OR 1", None),
            (ColumnType::Double, "NaN", None),
            (ColumnType::Date, "2024-02-30", Some("`k` = '2024-02-30'")),
            (ColumnType::DateTime { precision: 0 }, "0001-05-17 12:00:00 BC", Some("`k` = '0000-05-17 12:00:00'")),
            (ColumnType::Date, "2024-02-32", None),
            (ColumnType::Date, "0044-03-15 BC", None),
        ] {
            let column = Column { name: "k".into(), column_type, is_nullable: false };
            let condition = parse_part(&column, &Description::default(), text).map(|(_, condition)| condition);

            assert_eq!(condition.as_deref(), expected);
        }
    }
}
