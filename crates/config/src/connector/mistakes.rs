//! Finds likely mistakes that do not make a connector config invalid, such as settings that have no effect.

use std::collections::{BTreeMap, BTreeSet};

use connect_api::Props;

use super::{aliases, exactly_once, put_errors, rate_limit, restart, retriable_errors};
use crate::{names, runtime, typos, warnings};

/// The maximum number of unlisted aliases that are reported for each list.
const UNLISTED_MAX: usize = 20;

/// The maximum number of dot-separated parts that an alias is assumed to have.
const ALIAS_PARTS_MAX: usize = 16;

/// A likely mistake in a connector config.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigWarning {
    /// The setting, as it is written in the config.
    pub setting: String,
    /// A complete explanation, which names the setting and never quotes a value.
    pub message: String,
    /// For a misspelt setting, the name that was probably meant.
    pub suggestion: Option<String>,
}

type Config = BTreeMap<String, Option<String>>;

/// Returns warnings about settings that nothing reads. `known` has the names of the settings that were validated.
pub fn unused_settings<'a>(config: &Config, known: impl Iterator<Item = &'a str>) -> Vec<ConfigWarning> {
    // Validation lists these settings only if they are set.
    let optional = [
        restart::definition(),
        put_errors::definition(),
        retriable_errors::definition(),
        exactly_once::definition(),
        rate_limit::definition(),
        super::group_member::definition(),
        super::verification::definition(),
        runtime::connector_definition(),
        crate::labels::connector_definition(),
    ];
    let mut known: BTreeSet<&str> = known.collect();
    known.extend(optional.iter().flat_map(|definition| definition.keys()).map(|key| key.name.as_str()));
    let misspelt = typos::find(config, &known).into_iter().map(|(name, intended)| ConfigWarning {
        setting: name.to_owned(),
        message: typos::message(name, intended),
        suggestion: Some(intended.to_owned()),
    });
    let unlisted = [("transforms", "transformation"), ("predicates", "predicate")];
    misspelt.chain(unlisted.into_iter().flat_map(|(list, noun)| unlisted_aliases(config, list, noun))).collect()
}

/// Returns the warnings of [`warnings::for_connector`], which are about values and converters.
pub fn suspicious_values(config: &Config) -> Vec<ConfigWarning> {
    let warning = |(name, problem)| ConfigWarning {
        setting: names::printable(name, None).to_string(),
        message: warnings::describe((name, problem)),
        suggestion: None,
    };

    warnings::connector_warnings(config).map(warning).collect()
}

/// Returns one warning for each alias that has settings below `list`, but is not in that list.
fn unlisted_aliases(config: &Config, list: &str, noun: &str) -> Vec<ConfigWarning> {
    let listed = config.get(list).cloned().flatten().map(|value| Props::from([(list.to_owned(), value)]));
    let listed: BTreeSet<String> = aliases(&listed.unwrap_or_default(), list).into_iter().collect();
    let mut unlisted: BTreeMap<&str, &str> = BTreeMap::new();
    for name in config.keys() {
        let Some(rest) = name.strip_prefix(list).and_then(|rest| rest.strip_prefix('.')) else { continue };
        // An alias may contain dots, so each dot may be its end.
        let candidates = || rest.match_indices('.').take(ALIAS_PARTS_MAX).map(|(end, _)| &rest[..end]);
        if unlisted.len() == UNLISTED_MAX || candidates().any(|alias| listed.contains(alias)) {
            continue;
        }
        let has_type = |alias: &&str| config.contains_key(&format!("{list}.{alias}.type"));
        if let Some(alias) = candidates().find(has_type).or_else(|| candidates().next()) {
            unlisted.entry(alias).or_insert(name);
        }
    }
    let warning = |(alias, setting): (&str, &str)| {
        let alias = names::printable(alias, None);
        let message = format!(
            "{list}.{alias}.*: the {noun} `{alias}` is configured but has no effect, because `{list}` does not list \
             it; add it to `{list}`, or remove its settings"
        );
        ConfigWarning { setting: setting.to_owned(), message, suggestion: None }
    };
    unlisted.into_iter().map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warnings(settings: &[(&str, &str)]) -> Vec<(String, Option<String>)> {
        let config = settings.iter().map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned()))).collect();
        let known = ["errors.tolerance", "transforms", "transforms.a.field"];
        unused_settings(&config, known.into_iter()).into_iter().map(|w| (w.setting, w.suggestion)).collect()
    }

    #[test]
    fn misspelt_settings_get_a_suggestion() {
        for (written, intended) in [
            ("errors.tolerence", "errors.tolerance"),
            ("ERRORS_TOLERANCE", "errors.tolerance"),
            ("restart.polcy", "restart.policy"),
            ("transforms.a.feild", "transforms.a.field"),
        ] {
            let expected = [(written.to_owned(), Some(intended.to_owned()))];
            assert_eq!(warnings(&[("transforms", "a"), (written, "x")]), expected);
        }
        assert_eq!(warnings(&[("a.plugin.setting", "x")]), []);
    }

    #[test]
    fn each_unlisted_alias_is_reported_once() {
        let settings = [
            ("transforms", "a, x.y"),
            ("transforms.a.target.type", "listed"),
            ("transforms.x.y.type", "listed"),
            ("transforms.b.target.type", "unlisted"),
            ("transforms.b.type", "unlisted"),
            ("transforms.c.d.type", "unlisted"),
            ("transforms.c.d.zone", "unlisted"),
            ("predicates.p.type", "unlisted"),
        ];
        let settings: Vec<String> = warnings(&settings).into_iter().map(|(setting, _)| setting).collect();
        assert_eq!(settings, ["transforms.b.target.type", "transforms.c.d.type", "predicates.p.type"]);
    }
}
