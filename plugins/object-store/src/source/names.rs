//! Interprets the paths of files.

use std::sync::LazyLock;

use regex::Regex;

/// Matches the names of our own sink and of Confluent's. Those of the HDFS sink also have the last offset.
pub const SINK_NAMES: &str =
    r"(?:^|/)(?<topic>[A-Za-z0-9._-]+)\+(?<partition>[0-9]+)\+(?<offset>[0-9]+)(?:\+[0-9]+)?(?:\.[^/]*)?$";
/// Matches Aiven's default names. It would also match `sales-2026-12.csv`, so it is used only for Aiven's files.
pub const AIVEN_NAMES: &str = r"(?:^|/)(?<topic>[A-Za-z0-9._-]+)-(?<partition>[0-9]+)-(?<offset>[0-9]+)(?:\.[^/]*)?$";

const TEMPORARY_DIRECTORIES: [&str; 3] = ["_connect", "_temporary", "+tmp"];
const TEMPORARY_ENDINGS: [&str; 6] = [".tmp", ".part", ".crdownload", ".crc", "._COPYING_", "~"];

/// Matches our commit logs and uploads in any `commit.log.dir`, and the logs of Confluent's HDFS sink.
static LOG_FILES: LazyLock<Regex> = LazyLock::new(|| {
    let pattern =
        r"/[0-9]+/(log|log\.1|log/[0-9]{10}-[0-9a-f]{16}-[0-9]{12}\.[a-z]+|uploads/[0-9a-f]{16}-[0-9]+\.upload)$";
    Regex::new(pattern).expect("the pattern is a valid constant")
});

/// Where the first record of an archived file came from.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
}

/// The part of the records that a file holds. Confluent's sinks store keys and headers beside the values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Values,
    Keys,
    Headers,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Name {
    pub origin: Option<Origin>,
    pub role: Role,
    /// The length of the start of the path that the files with the same records share.
    pub stem_len: usize,
}

pub struct NameRules {
    /// Has the groups `topic`, `partition` and `offset`.
    pub origin: Regex,
    pub selection: Option<Regex>,
}

impl NameRules {
    pub fn selects(&self, path: &str) -> bool {
        self.selection.as_ref().is_none_or(|selection| selection.is_match(path))
    }

    /// Returns `None` for a hidden or temporary file.
    pub fn parse(&self, path: &str) -> Option<Name> {
        let name = self.archived(path).unwrap_or(Name { origin: None, role: Role::Values, stem_len: path.len() });
        (!is_hidden(path, name.origin.as_ref())).then_some(name)
    }

    fn archived(&self, path: &str) -> Option<Name> {
        let groups = self.origin.captures(path)?;
        let (topic, partition, offset) = (groups.name("topic")?, groups.name("partition")?, groups.name("offset")?);
        let origin = Origin {
            topic: topic.as_str().to_owned(),
            partition: partition.as_str().parse().ok().filter(|partition| *partition >= 0)?,
            offset: offset.as_str().parse().ok()?,
        };
        let end = topic.end().max(partition.end()).max(offset.end());
        let stem_len = path[end..].find('.').map_or(path.len(), |dot| end + dot);
        let role = match path[stem_len..].split('.').nth(1) {
            Some("keys") => Role::Keys,
            Some("headers") => Role::Headers,
            _ => Role::Values,
        };
        Some(Name { origin: Some(origin), role, stem_len })
    }
}

fn is_hidden(path: &str, origin: Option<&Origin>) -> bool {
    // Topics such as `_schemas` may look hidden. As in Spark, so may the directory of a field, as in `_type=a`.
    let own_topic = origin.map(|origin| &*origin.topic).filter(|topic| path.split('/').any(|part| part == *topic));
    let hides = |segment: &str| {
        TEMPORARY_DIRECTORIES.contains(&segment)
            || segment.starts_with("~$")
            || (segment.starts_with('.') && !own_topic.is_some_and(|topic| segment.starts_with(topic)))
            || (segment.starts_with('_') && origin.is_none() && !segment.contains('='))
    };
    path.split('/').any(hides) || TEMPORARY_ENDINGS.iter().any(|end| path.ends_with(end)) || LOG_FILES.is_match(path)
}
