//! Holds the settings of a worker or connector, and remembers which line of the file each of them came from.

use std::collections::BTreeMap;

use connect_api::Props;

use super::file::Entry;

/// Settings that were derived from the file. This type does not implement `Debug`, because it holds secrets.
#[derive(Clone, Default)]
pub struct DerivedSettings {
    /// The settings, with their config provider references unresolved.
    pub props: Props,
    /// The location in the file of each setting that is not a default.
    locations: BTreeMap<String, String>,
}

impl DerivedSettings {
    /// Sets `prefix` + the entry's name to the entry's value.
    pub(super) fn copy(&mut self, prefix: &str, entry: &Entry) {
        let name = format!("{prefix}{}", entry.name);
        self.locations.insert(name.clone(), entry.location.clone());
        self.props.insert(name, entry.value.clone());
    }

    pub(super) fn set(&mut self, name: &str, value: &str) {
        self.locations.remove(name);
        self.props.insert(name.to_owned(), value.to_owned());
    }

    pub(super) fn set_default(&mut self, name: &str, value: &str) {
        self.props.entry(name.to_owned()).or_insert_with(|| value.to_owned());
    }

    pub(super) fn get(&self, name: &str) -> &str {
        self.props.get(name).map_or("", |value| value.trim())
    }

    /// Adds the locations of the settings that an error message names. The file may have them under other names.
    pub fn with_locations(&self, message: &str) -> String {
        let words = message.split(|c: char| !c.is_alphanumeric() && !"._-".contains(c));
        let mut locations: Vec<&str> = Vec::new();
        for location in words.filter_map(|word| self.locations.get(word.trim_end_matches('.'))) {
            if !locations.contains(&location.as_str()) {
                locations.push(location);
            }
        }
        if locations.is_empty() { message.to_owned() } else { format!("{message} (see {})", locations.join("; ")) }
    }
}
