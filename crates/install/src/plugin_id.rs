//! The name and version of a plugin, which determine its directory.

use connect_process::KAFKA_LIBS_DIR;
use serde::{Deserialize, Serialize};

use crate::artifact::split_extension;

/// Keeps `NAME-VERSION` within the 255 bytes of a file name.
const NAME_BYTES_MAX: usize = 120;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct PluginId {
    pub name: String,
    /// Absent if neither the name of a local file nor a manifest gives one.
    pub version: Option<String>,
}

impl PluginId {
    /// Creates an ID from arbitrary text, and replaces the characters that a [plain name](is_plain_name) cannot have.
    pub fn new(name: &str, version: Option<&str>) -> PluginId {
        PluginId {
            name: to_plain_name(name).unwrap_or_else(|| "plugin".into()),
            version: version.and_then(to_plain_name),
        }
    }

    pub fn kafka_libs(version: &str) -> PluginId {
        PluginId { name: KAFKA_LIBS_DIR.to_owned(), version: Some(version.to_owned()) }
    }

    /// Derives an ID from the name of a file or directory, such as `my-sink-1.2.zip`.
    pub fn from_file_name(file: &str) -> PluginId {
        let stem = split_extension(file).map_or(file, |(stem, _)| stem);
        let precedes_digit = |dash: &usize| stem[dash + 1..].starts_with(|c: char| c.is_ascii_digit());

        match stem.match_indices('-').map(|(dash, _)| dash).find(precedes_digit) {
            Some(dash) => PluginId::new(&stem[..dash], Some(&stem[dash + 1..])),
            None => PluginId::new(stem, None),
        }
    }

    pub fn is_kafka_libs(&self) -> bool {
        self.name == KAFKA_LIBS_DIR
    }

    pub fn is_valid(&self) -> bool {
        (self.is_kafka_libs() || is_plain_name(&self.name)) && self.version.as_deref().is_none_or(is_plain_name)
    }

    /// Returns the name of the plugin's directory.
    pub fn directory(&self) -> String {
        match &self.version {
            Some(version) if !self.is_kafka_libs() => format!("{}-{version}", self.name),
            _ => self.name.clone(),
        }
    }
}

/// Returns whether `text` starts with a letter or digit, and contains only those and `._+-`.
pub(crate) fn is_plain_name(text: &str) -> bool {
    to_plain_name(text).is_some_and(|plain| plain == text)
}

fn to_plain_name(text: &str) -> Option<String> {
    let replace = |c: char| if c.is_ascii_alphanumeric() || "._+-".contains(c) { c } else { '-' };
    let characters = text.chars().skip_while(|c| !c.is_ascii_alphanumeric());

    let plain: String = characters.map(replace).take(NAME_BYTES_MAX).collect();
    (!plain.is_empty()).then_some(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_give_visible_directories() {
        let id = PluginId::from_file_name("my-s3-sink-1.2-rc1.TAR.GZ");
        assert_eq!((&*id.name, id.version.as_deref()), ("my-s3-sink", Some("1.2-rc1")));

        for (file, directory) in [("a b.jar", "a-b"), (".kafka-libs", "kafka-libs"), ("日本.zip", "plugin")] {
            assert_eq!(PluginId::from_file_name(file).directory(), directory);
        }
        assert_eq!(PluginId::new("../a", Some("../../1/2")).directory(), "a-1-2");
    }
}
