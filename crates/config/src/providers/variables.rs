//! Implements Kafka's `EnvVarConfigProvider`, which reads the worker's environment variables.

use std::collections::{BTreeMap, BTreeSet};

use connect_api::java_text::whole_pattern;
use fancy_regex::Regex;

use super::Provider;

/// The environment variables that connectors may read.
pub struct EnvVarProvider(BTreeMap<String, String>);

impl EnvVarProvider {
    /// Keeps the variables whose whole name matches `pattern`. An empty pattern allows no variables, and `None` allows
    /// all of them. The caller prefixes an error message with the setting name.
    pub fn new(variables: &BTreeMap<String, String>, pattern: Option<&str>) -> Result<Self, String> {
        let pattern = pattern.map(|pattern| whole_pattern(pattern, Regex::new)).transpose();
        let pattern = pattern.map_err(|error| format!("invalid regular expression: {error}"))?;
        let is_allowed = |name: &str| pattern.as_ref().is_none_or(|pattern| pattern.is_match(name).unwrap_or(false));
        let allowed = variables.iter().filter(|(name, _)| is_allowed(name));
        Ok(EnvVarProvider(allowed.map(|(name, value)| (name.clone(), value.clone())).collect()))
    }
}

impl Provider for EnvVarProvider {
    fn get(&self, path: &str, keys: &BTreeSet<&str>) -> Result<BTreeMap<String, String>, String> {
        if !path.is_empty() {
            return Err("environment variables have no path; use the form ${env:NAME}".to_owned());
        }
        let value = |key: &&str| Some(((*key).to_owned(), self.0.get(*key)?.clone()));
        Ok(keys.iter().filter_map(value).collect())
    }
}
