//! Encodes and decodes the fields of a status that describe a failure as data, so that no reader parses its trace.
//!
//! Names are kept as strings, because a newer worker may write others. A malformed field is treated as absent.

use connect_api::TopicPartition;
use connect_json::{Json, Object};

use crate::records::int_field;

/// What an error says about itself, apart from its message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Diagnosis {
    /// The name of an [`ErrorKind`](connect_api::ErrorKind).
    pub kind: Option<String>,
    /// Whether the cause is outside the connector and its records, such as the network.
    pub is_external: bool,
    /// The name of a [`Remedy`](connect_api::Remedy).
    pub remedy: Option<String>,
    /// The setting to change, as the plugin names it.
    pub setting: Option<String>,
}

/// Where and why a unit has failed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FailureStatus {
    pub phase: String,
    /// `key`, `value` or `header` for a converter, or the alias of a transformation.
    pub step: Option<String>,
    /// The partition and offset of the record at which a sink has failed.
    pub record: Option<(TopicPartition, i64)>,
    /// Whether the task was searching for a bad record.
    pub was_isolating: bool,
    /// The offset after the last good record, if that search has found `record`.
    pub position: Option<i64>,
    /// The byte at which the error starts in the text. The text before it only repeats the fields above.
    pub error_start: usize,
    pub diagnosis: Diagnosis,
}

impl Diagnosis {
    pub(crate) fn decode(parent: &Object) -> Diagnosis {
        let Some(error) = parent.get("error").and_then(Json::as_object) else { return Diagnosis::default() };

        Diagnosis {
            kind: text(error, "kind"),
            is_external: flag(error, "external"),
            remedy: text(error, "remedy"),
            setting: text(error, "setting"),
        }
    }

    pub(crate) fn add_to(&self, parent: Object) -> Object {
        if *self == Diagnosis::default() {
            return parent;
        }

        let error = Object::new()
            .with("kind", self.kind.clone())
            .with("external", self.is_external)
            .with("remedy", self.remedy.clone())
            .with("setting", self.setting.clone());

        parent.with("error", error)
    }
}

impl FailureStatus {
    pub(crate) fn decode(status: &Object) -> Option<Box<FailureStatus>> {
        let failure = status.get("failure")?.as_object()?;

        Some(Box::new(FailureStatus {
            phase: text(failure, "phase")?,
            step: text(failure, "step"),
            record: failure.get("record").and_then(Json::as_object).and_then(decode_record),
            was_isolating: flag(failure, "isolating"),
            position: number(failure, "position"),
            error_start: number(failure, "error_start").unwrap_or_default(),
            diagnosis: Diagnosis::decode(failure),
        }))
    }

    pub(crate) fn encode(&self) -> Object {
        let record = self.record.as_ref().map(|(partition, offset)| {
            Object::new()
                .with("topic", &*partition.topic)
                .with("partition", partition.partition)
                .with("offset", *offset)
        });

        let failure = Object::new()
            .with("phase", self.phase.as_str())
            .with("step", self.step.clone())
            .with("record", record)
            .with("isolating", self.was_isolating)
            .with("position", self.position)
            .with("error_start", i64::try_from(self.error_start).ok());

        self.diagnosis.add_to(failure)
    }
}

fn decode_record(record: &Object) -> Option<(TopicPartition, i64)> {
    let partition = TopicPartition::new(text(record, "topic")?, number(record, "partition")?);

    Some((partition, number(record, "offset")?))
}

pub(crate) fn text(object: &Object, name: &str) -> Option<String> {
    object.get(name)?.as_str().map(str::to_owned)
}

fn number<T: TryFrom<i64>>(object: &Object, name: &str) -> Option<T> {
    int_field(object, name).ok()?.try_into().ok()
}

fn flag(object: &Object, name: &str) -> bool {
    matches!(object.get(name), Some(Json::Boolean(true)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status_records::{StallStatus, StatusRecord, StatusTopicRecord, UnitId};

    fn task_record(status: StatusRecord) -> StatusTopicRecord {
        StatusTopicRecord::Status(UnitId::Task("a".into(), 0), Some(status))
    }

    #[test]
    fn failure_and_stall_round_trip() {
        let diagnosis = Diagnosis {
            kind: Some("data".into()),
            is_external: true,
            remedy: Some("a_future_remedy".into()),
            setting: Some("field".into()),
        };
        let failure = FailureStatus {
            phase: "transform".into(),
            step: Some("cast".into()),
            record: Some((TopicPartition::new("a-b", 3), i64::MAX)),
            was_isolating: true,
            position: Some(40),
            error_start: 7,
            diagnosis: diagnosis.clone(),
        };
        let stall = StallStatus {
            kind: Some("retries".into()),
            phase: Some("put".into()),
            diagnosis,
            ..StallStatus::default()
        };

        let status =
            StatusRecord { failure: Some(failure.into()), stall: Some(stall.into()), ..StatusRecord::unknown() };
        let record = task_record(status);

        assert_eq!(StatusTopicRecord::decode(0, Some(&record.key()), record.value().as_ref()), Ok(record));
    }

    #[test]
    fn malformed_failure_does_not_hide_the_status() {
        let expected = task_record(StatusRecord::unknown());

        for malformed in ["7", "{}", r#"{"phase":1}"#] {
            let value = format!(r#"{{"state":"UNASSIGNED","generation":0,"failure":{malformed}}}"#).into();

            assert_eq!(StatusTopicRecord::decode(0, Some(&expected.key()), Some(&value)), Ok(expected.clone()));
        }
    }
}
