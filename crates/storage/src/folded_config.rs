//! Defines the compact, immutable form in which a configuration is kept after it was read from the config topic. Every
//! worker holds the configs of all connectors and tasks in its group, so the configs are stored as sorted slices. A
//! `BTreeMap` would waste memory, because each node allocates space for eleven settings, and most configs have fewer.

use std::iter::Map;
use std::slice::Iter;

use super::records::RawConfig;

type Setting = (String, Option<String>);

/// Settings sorted by name. Values may be null, as in the topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoldedConfig(Box<[Setting]>);

impl FoldedConfig {
    /// Returns the value of a setting, which may be null. The outer option is `None` if the setting is absent.
    pub fn get(&self, name: &str) -> Option<&Option<String>> {
        let index = self.0.binary_search_by(|(other, _)| other.as_str().cmp(name)).ok()?;
        Some(&self.0[index].1)
    }

    /// Returns a mutable copy.
    pub fn to_raw(&self) -> RawConfig {
        self.0.iter().cloned().collect()
    }
}

impl From<RawConfig> for FoldedConfig {
    fn from(config: RawConfig) -> Self {
        FoldedConfig(config.into_iter().collect())
    }
}

impl PartialEq<RawConfig> for FoldedConfig {
    fn eq(&self, other: &RawConfig) -> bool {
        self.into_iter().eq(other)
    }
}

impl<'a> IntoIterator for &'a FoldedConfig {
    type Item = (&'a String, &'a Option<String>);
    type IntoIter = Map<Iter<'a, Setting>, fn(&'a Setting) -> Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        let as_pair: fn(&'a Setting) -> Self::Item = |(name, value)| (name, value);
        self.0.iter().map(as_pair)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn has_same_contents_as_raw_config() {
        let setting = |name: &str, value: Option<&str>| (name.to_owned(), value.map(str::to_owned));
        let raw = RawConfig::from([setting("b", Some("1")), setting("a", None), setting("c", Some(""))]);
        let folded = FoldedConfig::from(raw.clone());
        assert_eq!((&folded, folded.to_raw()), (&FoldedConfig::from(raw.clone()), raw.clone()));
        for name in ["a", "b", "c", "d", ""] {
            assert_eq!(folded.get(name), raw.get(name), "{name}");
        }
        assert_eq!(folded, raw);
        assert_ne!(folded, RawConfig::from([setting("b", Some("1"))]));
    }
}
