//! Gives a MySQL target the dates that only MySQL can hold.
//!
//! An event has a null for such a date, and its text in a header. The sink first replaces that null with a substitute
//! of the field's type, so that rows with different dates have different keys. [`text`] converts it for the statement.

use std::borrow::Cow;

use connect_api::{Record, SinkRecord, Struct, Value};
use connect_change_events::{EventPart, FieldType, InvalidDate, TimeUnit};
use connect_sql::zone::MICROS_PER_DAY;

/// The substitutes of the zero date. Other dates' substitutes follow. They lie far before the first day of any
/// database, and far after Debezium's numbers for `-infinity`.
const ZERO_DAY: i32 = -1_000_000_000;
const ZERO_TIMESTAMP: i64 = -2_000_000_000_000_000_000;

/// MySQL allows these many values, including zero.
const YEARS: i64 = 10_000;
const MONTHS: i64 = 13;
const DAYS: i64 = 32;

/// Replaces the nulls that stand for dates. A record keeps those in its header for which it has no fitting field.
pub(super) fn restore(records: &[SinkRecord]) -> Cow<'_, [SinkRecord]> {
    let mut records = Cow::Borrowed(records);

    for index in 0..records.len() {
        if InvalidDate::are_in(&records[index]) {
            let record = &mut records.to_mut()[index].record;

            // A loss that the source has marked needs no second mark.
            let needs_no_mark = InvalidDate::loss(record).is_none();

            let mut dates = InvalidDate::take_all(record);
            dates.retain(|date| restore_date(record, date).is_none());
            record.headers.extend(InvalidDate::source_header(&dates, needs_no_mark));
        }
    }
    records
}

fn restore_date(record: &mut Record, date: &InvalidDate) -> Option<()> {
    if date.part == EventPart::Key {
        record.key.value = with_date(&record.key.value, date)?.into();
        return Some(());
    }

    let Value::Struct(envelope) = &record.value.value else { return None };
    let row = with_date(envelope.get(date.part.name())?, date)?;

    record.value.value = Struct::clone(envelope).with(date.part.name(), row).ok()?.into();
    Some(())
}

fn with_date(row: &Value, date: &InvalidDate) -> Option<Struct> {
    let Value::Struct(row) = row else { return None };
    let (index, field) = row.schema().field(&date.field)?;
    if !row.values()[index].is_null() {
        return None;
    }

    let value = substitute(&FieldType::of(&field.schema), &date.text)?;
    Struct::clone(row).with(&date.field, value).ok()
}

fn substitute(field_type: &FieldType, text: &str) -> Option<Value> {
    let mut numbers = text.split(['-', ' ', ':', '.']);
    let mut next = |limit: i64| numbers.next().unwrap_or("0").parse().ok().filter(|number| (0..limit).contains(number));

    let day = (next(YEARS)? * MONTHS + next(MONTHS)?) * DAYS + next(DAYS)?;
    let seconds = (next(24)? * 60 + next(60)?) * 60 + next(60)?;
    let micros = seconds * 1_000_000 + next(1_000_000)?;

    match field_type {
        FieldType::Date => Some(Value::Int32(ZERO_DAY + day as i32)),
        FieldType::Timestamp(TimeUnit::Millis | TimeUnit::Micros) => {
            Some(Value::Int64(ZERO_TIMESTAMP + day * MICROS_PER_DAY + micros))
        }
        // A `TIMESTAMP` has no other invalid value.
        FieldType::ZonedTimestamp if text == InvalidDate::ZERO => Some(Value::text(text)),
        _ => None,
    }
}

/// Returns the date for which a value is the substitute.
pub(super) fn text(field_type: &FieldType, value: &Value) -> Option<String> {
    let date = |day: i64| {
        let is_substitute = (0..YEARS * MONTHS * DAYS).contains(&day);

        is_substitute.then(|| format!("{:04}-{:02}-{:02}", day / DAYS / MONTHS, day / DAYS % MONTHS, day % DAYS))
    };

    match (field_type, value) {
        (FieldType::Date, Value::Int32(number)) => date(i64::from(*number) - i64::from(ZERO_DAY)),
        (FieldType::Timestamp(TimeUnit::Millis | TimeUnit::Micros), Value::Int64(number)) => {
            let micros = number.checked_sub(ZERO_TIMESTAMP)?;

            let mut text = date(micros.div_euclid(MICROS_PER_DAY))? + " ";
            connect_sql::text::write_time(&mut text, micros.rem_euclid(MICROS_PER_DAY)).ok()?;
            Some(text)
        }
        (FieldType::ZonedTimestamp, Value::String(text)) if &**text == InvalidDate::ZERO => Some(text.to_string()),
        _ => None,
    }
}

/// Turns a date or timestamp in 1 BC into one in the year 0, which is MySQL's name for that year.
pub(super) fn in_year_zero(text: &str) -> Option<String> {
    let rest = text.strip_suffix(" BC")?.strip_prefix("0001-")?;

    Some(format!("0000-{}", rest.trim_end_matches("+00:00")))
}

#[cfg(test)]
mod tests {
    use connect_api::testing::sink_records;
    use connect_api::{SchemaAndValue, SchemaBuilder, SchemaType, TopicPartition};

    use super::*;

    const DATETIME: FieldType = FieldType::Timestamp(TimeUnit::Millis);

    #[test]
    fn substitute_yields_its_date() {
        for (field_type, stored, expected) in [
            (FieldType::Date, "0000-00-00", "0000-00-00"),
            (FieldType::Date, "9999-02-31", "9999-02-31"),
            (DATETIME, "1980-00-00", "1980-00-00 00:00:00"),
            (DATETIME, "9999-12-00 23:59:59.999999", "9999-12-00 23:59:59.999999"),
            (FieldType::ZonedTimestamp, "0000-00-00", "0000-00-00"),
        ] {
            let value = substitute(&field_type, stored).unwrap();
            assert_eq!(text(&field_type, &value).as_deref(), Some(expected));
        }

        assert_eq!(substitute(&FieldType::Date, "2024-13-01"), None);
        assert_eq!(substitute(&FieldType::Text, "2024-02-30"), None);
    }

    #[test]
    fn real_dates_and_infinities_are_no_substitutes() {
        for day in [i32::MIN, -2_147_472_692, -2_440_588, 0, i32::MAX] {
            assert_eq!(text(&FieldType::Date, &Value::Int32(day)), None, "{day}");
        }
        for micros in [i64::MIN, -9_223_372_036_832_400_000, -2_440_588 * MICROS_PER_DAY, 0, i64::MAX] {
            assert_eq!(text(&FieldType::Timestamp(TimeUnit::Micros), &Value::Int64(micros)), None, "{micros}");
        }
    }

    #[test]
    fn date_without_a_field_stays_in_the_header() {
        let day = SchemaBuilder::new(SchemaType::Int32).name("io.debezium.time.Date").optional().build();
        let schema = SchemaBuilder::new_struct().field("day", day).build();
        let date = |field: &str| InvalidDate { part: EventPart::Key, field: field.into(), text: "2024-02-30".into() };

        let mut records = sink_records(&TopicPartition::new("t", 0), 0, ["row"]);
        records[0].key = SchemaAndValue::new(schema.clone(), Struct::new(schema));
        records[0].headers.extend(InvalidDate::header(&[date("day"), date("renamed")]));

        let restored = restore(&records);
        let Value::Struct(key) = &restored[0].key.value else { panic!("{restored:?}") };
        assert_eq!(text(&FieldType::Date, &key.values()[0]).as_deref(), Some("2024-02-30"));
        assert_eq!(InvalidDate::all_of(&restored[0]), [date("renamed")]);
        assert!(InvalidDate::loss(&restored[0]).is_some());

        records[0].headers = InvalidDate::source_header(&[date("renamed")], true).into_iter().collect();
        assert_eq!(InvalidDate::loss(&restore(&records)[0]), None);
    }
}
