//! Parses the transformation and predicate settings of a connector (its transformation chain) without loading any
//! plugin.

use std::collections::BTreeSet;

use connect_api::{ConnectError, Props, Result};

/// Comma-separated transformation aliases, in the order they are applied.
const TRANSFORMS_CONFIG: &str = "transforms";
/// Comma-separated predicate aliases.
const PREDICATES_CONFIG: &str = "predicates";
/// Per-alias setting: the plugin class.
const TYPE_CONFIG: &str = "type";
/// Per-transformation setting: the alias of the predicate that selects its records.
pub(super) const PREDICATE_CONFIG: &str = "predicate";
/// Per-transformation setting: if `true`, the transformation applies to records that do not match the predicate.
pub(super) const NEGATE_CONFIG: &str = "negate";

/// The maximum total size of predicate settings. Each transformation gets its own copy of its predicate's settings, and
/// every copy counts.
const PREDICATE_BYTES_MAX: usize = 1 << 20;

/// A transformation or predicate plugin as declared in a connector configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedPlugin {
    /// The prefix of its settings: `transforms.ALIAS.` or `predicates.ALIAS.`.
    pub prefix: String,
    /// The class name as configured, which may be a short name.
    pub class: String,
    /// The plugin's settings, without the prefix.
    pub settings: Props,
}

/// The configuration of one transformation in the chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StepSettings {
    /// The name listed in `transforms`.
    pub alias: String,
    pub transformation: NamedPlugin,
    /// Selects the records to transform. `None` selects all records.
    pub predicate: Option<NamedPlugin>,
    /// Whether the predicate's result is inverted.
    pub negate: bool,
}

impl NamedPlugin {
    /// Returns the name under which the plugin is listed in `transforms` or `predicates`.
    pub fn alias(&self) -> &str {
        let (_, alias) = self.prefix.split_once('.').unwrap_or_default();
        alias.strip_suffix('.').unwrap_or(alias)
    }
}

impl StepSettings {
    /// Parses all transformations of a connector, in order. Errors name the invalid setting.
    pub fn parse_all(props: &Props) -> Result<Vec<StepSettings>> {
        let predicates = aliases(props, PREDICATES_CONFIG)?;
        let (mut steps, mut bytes) = (Vec::new(), 0);
        for alias in aliases(props, TRANSFORMS_CONFIG)? {
            let step = StepSettings::parse(props, alias, &predicates)?;
            let settings = step.predicate.iter().flat_map(|predicate| &predicate.settings);
            bytes += settings.map(|(name, value)| name.len() + value.len()).sum::<usize>();
            if bytes > PREDICATE_BYTES_MAX {
                return Err(ConnectError::config(format!(
                    "{PREDICATES_CONFIG}: the transformations use more than {PREDICATE_BYTES_MAX} bytes of predicate \
                     settings in total; use fewer transformations or smaller predicates"
                )));
            }
            steps.push(step);
        }
        Ok(steps)
    }

    fn parse(props: &Props, alias: String, predicates: &[String]) -> Result<StepSettings> {
        let prefix = format!("{TRANSFORMS_CONFIG}.{alias}.");
        let mut settings = settings_with_prefix(props, &prefix);
        let predicate = settings.remove(PREDICATE_CONFIG);
        let negate = parse_negate(&prefix, settings.remove(NEGATE_CONFIG))?;
        let transformation = named_plugin(prefix, settings, "transformation")?;
        let predicate = predicate.map(|predicate| {
            let predicate = predicate.trim();
            if !predicates.iter().any(|known| known == predicate) {
                return Err(ConnectError::config(format!(
                    "{}{PREDICATE_CONFIG} is '{predicate}', which is not listed in {PREDICATES_CONFIG}",
                    transformation.prefix
                ))
                .with_setting(PREDICATES_CONFIG));
            }
            let prefix = format!("{PREDICATES_CONFIG}.{predicate}.");
            let settings = settings_with_prefix(props, &prefix);
            named_plugin(prefix, settings, "predicate")
        });
        Ok(StepSettings { alias, predicate: predicate.transpose()?, transformation, negate })
    }
}

fn named_plugin(prefix: String, settings: Props, kind: &str) -> Result<NamedPlugin> {
    match settings.get(TYPE_CONFIG).map(|class| class.trim().to_owned()) {
        Some(class) if !class.is_empty() => Ok(NamedPlugin { prefix, class, settings }),
        _ => Err(ConnectError::config(format!("{prefix}{TYPE_CONFIG} is missing; it must be the class of a {kind}"))
            .with_setting(format!("{prefix}{TYPE_CONFIG}"))),
    }
}

fn parse_negate(prefix: &str, text: Option<String>) -> Result<bool> {
    match text.as_deref().map(str::trim) {
        None => Ok(false),
        Some(text) if text.eq_ignore_ascii_case("true") => Ok(true),
        Some(text) if text.eq_ignore_ascii_case("false") => Ok(false),
        Some(other) => {
            Err(ConnectError::config(format!("{prefix}{NEGATE_CONFIG} is '{other}'; it must be true or false"))
                .with_setting(format!("{prefix}{NEGATE_CONFIG}")))
        }
    }
}

/// Parses a comma-separated list of aliases. A missing or blank setting is an empty list.
fn aliases(props: &Props, setting: &str) -> Result<Vec<String>> {
    let text = props.get(setting).map_or("", |text| text.trim());
    if text.is_empty() {
        return Ok(Vec::new());
    }
    let aliases: Vec<String> = text.split(',').map(|alias| alias.trim().to_owned()).collect();
    let mut seen = BTreeSet::new();
    for alias in &aliases {
        if alias.is_empty() {
            return Err(ConnectError::config(format!("{setting} is '{text}', which contains an empty name")));
        }
        if !seen.insert(alias) {
            return Err(ConnectError::config(format!("{setting} lists '{alias}' twice")));
        }
    }
    Ok(aliases)
}

/// Returns the settings that start with `prefix`, with the prefix removed.
fn settings_with_prefix(props: &Props, prefix: &str) -> Props {
    let candidates = props.range(prefix.to_owned()..);
    candidates.map_while(|(name, value)| Some((name.strip_prefix(prefix)?.to_owned(), value.clone()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_chain_in_order_with_plugin_settings() {
        let settings = [
            ("transforms", "b, a"),
            ("transforms.a.type", "Suffix"),
            ("transforms.a.plugin.version", "1.2"),
            ("transforms.b.type", " org.x.Cast$Value "),
            ("transforms.b.spec", "int8"),
            ("transforms.b.predicate", " p "),
            ("transforms.b.negate", "TRUE"),
            ("predicates", "p"),
            ("predicates.p.type", "Begins"),
            ("predicates.p.prefix", "x"),
        ];
        let props = |pairs: &[(&str, &str)]| -> Props {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        let named_plugin = |prefix: &str, class: &str, settings: &[(&str, &str)]| NamedPlugin {
            prefix: prefix.to_owned(),
            class: class.to_owned(),
            settings: props(settings),
        };
        let cast = [("type", " org.x.Cast$Value "), ("spec", "int8")];
        let expected = [
            StepSettings {
                alias: "b".to_owned(),
                transformation: named_plugin("transforms.b.", "org.x.Cast$Value", &cast),
                predicate: Some(named_plugin("predicates.p.", "Begins", &[("type", "Begins"), ("prefix", "x")])),
                negate: true,
            },
            StepSettings {
                alias: "a".to_owned(),
                transformation: named_plugin(
                    "transforms.a.",
                    "Suffix",
                    &[("type", "Suffix"), ("plugin.version", "1.2")],
                ),
                predicate: None,
                negate: false,
            },
        ];
        assert_eq!(StepSettings::parse_all(&props(&settings)).unwrap(), expected);
        assert_eq!(named_plugin("predicates.is.old.", "IsOld", &[]).alias(), "is.old");
    }

    #[test]
    fn total_size_of_predicate_settings_is_limited() {
        let mut props = connect_api::testing::props([("predicates", "p"), ("predicates.p.type", "P")]);
        props.insert("predicates.p.name".into(), "x".repeat(PREDICATE_BYTES_MAX / 2));
        for (list, is_ok) in [("a", true), ("a,b", false)] {
            props.insert("transforms".into(), list.into());
            for alias in list.split(',') {
                props.insert(format!("transforms.{alias}.type"), "T".into());
                props.insert(format!("transforms.{alias}.predicate"), "p".into());
            }
            assert_eq!(StepSettings::parse_all(&props).is_ok(), is_ok, "{list}");
        }
    }
}
