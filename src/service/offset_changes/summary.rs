//! Describes an offset change for the history.

use serde_json::Value;
use serde_json::value::RawValue;

use super::requested::parse_sink_offsets;
use crate::service::OffsetTarget;

pub(super) fn describe(to: &OffsetTarget) -> String {
    let changes = match to {
        OffsetTarget::Offsets(changes) => changes,
        OffsetTarget::Beginning => return "removed all offsets".to_owned(),
        OffsetTarget::Savepoint(name) => return format!("restored the offsets of savepoint {name}"),
    };

    let lines: Vec<String> = match parse_sink_offsets(changes) {
        Ok(offsets) => offsets.into_iter().map(|(id, to)| line(id.to_string(), to.map(|it| it.to_string()))).collect(),
        Err(_) => {
            let partition = |json: Option<&RawValue>| json.map(fields).unwrap_or_default();
            changes
                .iter()
                .map(|it| line(partition(it.partition.as_deref()), it.offset.as_deref().map(fields)))
                .collect()
        }
    };
    format!("changed offsets: {}", lines.join("; "))
}

fn line(partition: String, offset: Option<String>) -> String {
    match offset {
        Some(offset) => format!("{partition} to {offset}"),
        None => format!("{partition} removed"),
    }
}

/// Writes the fields of a source's partition or offset as `name=value`.
fn fields(json: &RawValue) -> String {
    let Ok(Value::Object(fields)) = serde_json::from_str(json.get()) else { return json.get().to_owned() };
    let field = |(name, value): (String, Value)| match value {
        Value::String(text) => format!("{name}={text}"),
        value => format!("{name}={value}"),
    };

    fields.into_iter().map(field).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_are_described_in_words() {
        for (json, expected) in [
            (
                r#"[{"partition": {"kafka_topic": "t", "kafka_partition": 0}, "offset": {"kafka_offset": 5}},
                    {"partition": {"kafka_topic": "t", "kafka_partition": 1}, "offset": null}]"#,
                "changed offsets: t-0 to 5; t-1 removed",
            ),
            (
                r#"[{"partition": {"table": "a"}, "offset": {"done": true, "id": 7}}]"#,
                "changed offsets: table=a to done=true, id=7",
            ),
        ] {
            assert_eq!(describe(&OffsetTarget::Offsets(serde_json::from_str(json).unwrap())), expected);
        }
    }
}
