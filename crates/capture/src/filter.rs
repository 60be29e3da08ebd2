//! Applies a pair of include and exclude lists.

use connect_api::ParsedConfig;

use crate::definition::{PROVIDE_TABLE_DEFINITIONS, TABLE_EXCLUDE_LIST};
use crate::patterns::NamePatterns;

/// Accepts the names that are on the include list, if there is one, and not on the exclude list.
#[derive(Debug, Clone, Default)]
pub struct NameFilter {
    pub included: NamePatterns,
    pub excluded: NamePatterns,
}

impl NameFilter {
    pub fn new(config: &ParsedConfig, included: &str, excluded: &str) -> Result<NameFilter, String> {
        let names = NameFilter { included: patterns(config, included)?, excluded: patterns(config, excluded)? };

        // Debezium rejects the combination. A copy needs it to select a schema without some of its tables.
        let allows_both = excluded == TABLE_EXCLUDE_LIST && config.bool(PROVIDE_TABLE_DEFINITIONS);
        if !allows_both && !names.included.is_empty() && !names.excluded.is_empty() {
            return Err(format!("{excluded}: cannot be combined with {included}; remove one of them"));
        }
        Ok(names)
    }

    pub fn includes(&self, name: &str) -> bool {
        (self.included.is_empty() || self.included.is_match(name)) && !self.excluded.is_match(name)
    }
}

/// Compiles the regular expressions of a list setting.
pub fn patterns(config: &ParsedConfig, setting: &str) -> Result<NamePatterns, String> {
    NamePatterns::new(&config.list(setting).join(",")).map_err(|error| format!("{setting}: {error}"))
}
