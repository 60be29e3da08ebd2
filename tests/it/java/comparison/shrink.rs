//! Shrinks a test case for which the native (Rust) plugins and Kafka's Java classes produce different results, so that
//! the report shows a minimal example.

use connect_api::{Record, SchemaAndValue, SchemaBuilder, Struct, Value};

use super::sides::{JavaSide, native};
use super::{Case, Difference, known};

/// The maximum number of shrink attempts. Each attempt has to instantiate the converters and transformations again.
const ATTEMPTS_MAX: usize = 200;

/// Returns the smallest differing case found by removing transformations, headers and fields.
pub async fn smallest(initial: Difference, java: &mut JavaSide) -> Difference {
    let (mut smallest, mut attempts) = (initial, 0);
    'smaller: loop {
        for case in smaller_variants(&smallest.case) {
            attempts += 1;
            if attempts > ATTEMPTS_MAX {
                return smallest;
            }
            if let Some(difference) = unexplained_difference(case, java).await {
                smallest = difference;
                continue 'smaller;
            }
        }
        return smallest;
    }
}

async fn unexplained_difference(case: Case, java: &mut JavaSide) -> Option<Difference> {
    let record = std::slice::from_ref(&case.record);
    let native_outcome = native(&case.settings, case.is_sink, record).remove(0);
    let java_outcome = java.run(&case.settings, case.is_sink, record).await.remove(0);
    Difference::between(case, native_outcome, java_outcome)
        .filter(|difference| known::explanation(difference).is_none())
}

/// Returns variants of the case with one element removed.
fn smaller_variants(case: &Case) -> Vec<Case> {
    let aliases: Vec<&str> = case.settings["transforms"].split(',').filter(|alias| !alias.is_empty()).collect();
    let without_step = |removed: &&str| {
        let mut smaller = case.clone();
        let remaining: Vec<&str> = aliases.iter().copied().filter(|alias| alias != removed).collect();
        smaller.settings.retain(|name, _| !name.starts_with(&format!("transforms.{removed}.")));
        smaller.settings.insert("transforms".to_owned(), remaining.join(","));
        smaller
    };
    let mut variants: Vec<Case> = aliases.iter().map(without_step).collect();
    let record = &case.record;
    let mut add = |record: Record| variants.push(Case { record, ..case.clone() });
    for index in 0..record.headers.len() {
        let mut smaller = record.clone();
        smaller.headers.remove(index);
        add(smaller);
    }
    for key in shrink_data(&record.key) {
        add(Record { key, ..record.clone() });
    }
    for value in shrink_data(&record.value) {
        add(Record { value, ..record.clone() });
    }
    variants
}

/// Returns variants of the data: null, and the data with one field removed.
fn shrink_data(data: &SchemaAndValue) -> Vec<SchemaAndValue> {
    let mut variants = if data.value.is_null() { Vec::new() } else { vec![SchemaAndValue::NULL] };
    match &data.value {
        Value::Map(entries) if data.schema.is_none() => variants.extend((0..entries.len()).map(|removed| {
            let mut remaining = entries.to_vec();
            remaining.remove(removed);
            SchemaAndValue::new(None, remaining)
        })),
        Value::Struct(data) => variants.extend((0..data.values().len()).map(|removed| {
            let remaining =
                || data.schema().fields().iter().zip(data.values()).enumerate().filter(|(index, _)| *index != removed);
            let schema = remaining().fold(SchemaBuilder::new_struct(), |builder, (_, (field, _))| {
                builder.field(field.name.clone(), field.schema.clone())
            });
            let (schema, values) = (schema.build(), remaining().map(|(_, (_, value))| value.clone()).collect());
            SchemaAndValue::new(schema.clone(), Struct::from_values(schema, values).unwrap())
        })),
        _ => {}
    }
    variants
}
