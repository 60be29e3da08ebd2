//! Defines the entries of the history topic and their JSON format.

use std::collections::BTreeMap;

use bytes::Bytes;
use connect_storage::change::Change;
use serde::{Deserialize, Serialize};

/// The version of the format. A reader accepts any version that has the fields it needs.
const FORMAT_VERSION: u32 = 1;

/// The value of a record that only tests whether the topic is writable. Readers ignore it.
pub(crate) const WRITE_TEST: &[u8] = br#"{"v":1,"write_test":true}"#;

/// The action of an entry that only repeats a record of the config topic. Clients never see such an entry.
pub(crate) const COPY_ACTION: &str = "copy";

/// The settings of a connector.
pub type Config = BTreeMap<String, String>;

/// What an entry is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Created,
    Changed,
    RolledBack,
    Deleted,
    Paused,
    Resumed,
    Stopped,
    Restarted,
    OffsetsChanged,
    /// Dead letters were replayed.
    Replayed,
    /// A user viewed the content of records.
    RecordsViewed,
    /// A task marked tables, which may have them copied again.
    Marked,
    /// A user dismissed the marks of tables.
    MarksDismissed,
    /// A user asked a source to copy tables or rows again.
    CopyRequested,
    Failed,
    Recovered,
    /// A task skipped bad records and had no dead letter queue.
    DroppedRecords,
}

impl Action {
    /// Returns the name used in the topic and in REST responses.
    pub fn as_str(self) -> &'static str {
        match self {
            Action::Created => "created",
            Action::Changed => "changed",
            Action::RolledBack => "rolled_back",
            Action::Deleted => "deleted",
            Action::Paused => "paused",
            Action::Resumed => "resumed",
            Action::Stopped => "stopped",
            Action::Restarted => "restarted",
            Action::OffsetsChanged => "offsets_changed",
            Action::Replayed => "replayed",
            Action::RecordsViewed => "records_viewed",
            Action::Marked => "marked",
            Action::MarksDismissed => "marks_dismissed",
            Action::CopyRequested => "copy_requested",
            Action::Failed => "failed",
            Action::Recovered => "recovered",
            Action::DroppedRecords => "dropped_records",
        }
    }
}

/// One version of a connector's configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// The offset of the connector record in the config topic.
    pub offset: i64,
    pub change: Change,
    /// The masked configuration, or `None` if the entry was too large with it or its secrets were not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config: Option<Config>,
}

/// Something that was done to a connector, or that happened to it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Tells apart entries with the same time, and identifies the copies that a retry leaves in the topic. It is
    /// assigned when the entry is recorded.
    pub id: u64,
    /// Milliseconds since the Unix epoch.
    pub time: i64,
    pub connector: String,
    /// The name of an [`Action`], or of one that a later release has added.
    pub action: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<u32>,
    /// Describes an entry that changes no configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_version: Option<u64>,
    /// The configuration that was replaced or deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<Version>,
    /// The configuration that was stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<Version>,
    /// The tombstone that a copy repeats. A copy of a configuration has `before` instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion: Option<Version>,
    /// The settings that changed although their masked values are equal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changed_secrets: Vec<String>,
    /// Whether the replaced configuration was not running, or had a failure or a stall.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaced_broken: bool,
    /// Whether the replaced configuration was running, but had delivered no record.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaced_unproven: bool,
}

impl Entry {
    pub(crate) fn encode(&self) -> Bytes {
        #[derive(Serialize)]
        struct Versioned<'a> {
            v: u32,
            #[serde(flatten)]
            entry: &'a Entry,
        }
        let json = serde_json::to_vec(&Versioned { v: FORMAT_VERSION, entry: self });
        json.expect("strings and numbers can always be serialized").into_boxed_slice().into()
    }

    /// Returns `None` for a record that is not an entry.
    pub(crate) fn decode(json: &[u8]) -> Option<Entry> {
        serde_json::from_slice(json).ok()
    }

    /// Drops one configuration, first the old one. Returns `false` if there is none left to drop.
    pub(crate) fn shrink(&mut self) -> bool {
        [&mut self.before, &mut self.after].into_iter().flatten().any(|version| version.config.take().is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = concat!(
        r#"{"v":1,"id":7,"time":20,"connector":"a","action":"rolled_back","worker":"w:1","user":"ops","note":"n","#,
        r#""restored_version":1,"#,
        r#""before":{"offset":3,"change":{"version":2,"time":10,"outside":true},"config":{"x":"1"}},"#,
        r#""after":{"offset":9,"change":{"version":3,"time":20,"user":"ops"},"config":{"x":"2"}},"#,
        r#""changed_secrets":["password"]}"#
    );

    /// Workers of other versions read this format, so it must not change.
    #[test]
    fn format_is_stable() {
        let entry = Entry::decode(STORED.as_bytes()).unwrap();
        assert_eq!(entry.encode(), STORED);
        assert!(entry.before.unwrap().change.is_outside);
    }

    #[test]
    fn newer_entries_are_read_and_other_records_are_ignored() {
        let newer = Entry::decode(br#"{"v":2,"id":1,"time":2,"connector":"a","action":"renamed","to":"b"}"#);
        assert_eq!(newer.unwrap().action, "renamed");
        for other in [WRITE_TEST, b"", b"null", b"\xff", "[".repeat(100_000).as_bytes()] {
            assert_eq!(Entry::decode(other), None);
        }
    }

    #[test]
    fn shrinking_drops_the_old_configuration_first() {
        let mut entry = Entry::decode(STORED.as_bytes()).unwrap();
        let has_config = |version: &Option<Version>| version.as_ref().unwrap().config.is_some();
        assert!(entry.shrink() && !has_config(&entry.before) && has_config(&entry.after));
        assert!(entry.shrink() && !has_config(&entry.after));
        assert!(!entry.shrink());
    }
}
