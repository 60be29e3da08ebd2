//! Derives what a form needs from setting definitions: a label for each setting, and the values to choose from.

use connect_api::config_def::{ParsedValues, parse_type};
use connect_api::{ConfigDef, ConfigKey, Recommender};

/// The phrases that precede the allowed values in the description of a validator.
const CHOICE_PHRASES: [&str; 3] = ["one of (case-insensitive) ", "one of ", "a list of distinct values from "];

/// Abbreviations in setting names, and how a label spells them.
const WORDS: &[(&str, &str)] = &[
    ("db", "database"),
    ("dbname", "name"),
    ("id", "ID"),
    ("jdbc", "JDBC"),
    ("json", "JSON"),
    ("lsn", "LSN"),
    ("max", "maximum"),
    ("min", "minimum"),
    ("params", "parameters"),
    ("pk", "primary key"),
    ("sql", "SQL"),
    ("ssl", "SSL"),
    ("sslcert", "SSL certificate"),
    ("sslfactory", "SSL factory"),
    ("sslkey", "SSL key"),
    ("sslmode", "SSL mode"),
    ("sslpassword", "SSL key password"),
    ("sslrootcert", "SSL root certificate"),
    ("timezone", "time zone"),
    ("url", "URL"),
];

/// Gives a label to each setting that has none.
pub fn with_labels(definition: &ConfigDef) -> ConfigDef {
    edited(definition, |key| {
        if key.display_name == key.name {
            key.display_name = label(&key.name);
        }
    })
}

/// Recommends the allowed values of each setting that has a fixed set of them and no recommender.
pub fn with_choices(definition: &ConfigDef) -> ConfigDef {
    edited(definition, |key| {
        let choices = choices(key);
        if key.recommender.is_none() && !choices.is_empty() {
            *key = key.clone().recommender(Choices(choices));
        }
    })
}

fn edited(definition: &ConfigDef, edit: impl Fn(&mut ConfigKey)) -> ConfigDef {
    let mut keys = definition.keys().to_vec();
    keys.iter_mut().for_each(edit);
    // The keys have been accepted once, and the edits leave their names, defaults and validators alone.
    keys.into_iter().try_fold(ConfigDef::new(), ConfigDef::try_define).unwrap_or_else(|_| definition.clone())
}

/// Turns `poll.interval.ms` into `Poll interval (ms)`.
fn label(name: &str) -> String {
    let (name, unit) = name.strip_suffix(".ms").map_or((name, ""), |name| (name, " (ms)"));
    let words = name.split(['.', '_']).map(spelled_out).collect::<Vec<_>>().join(" ");
    let mut letters = words.chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).chain(unit.chars()).collect()
}

fn spelled_out(word: &str) -> &str {
    WORDS.iter().find(|(short, _)| *short == word).map_or(word, |(_, long)| *long)
}

/// Returns the values that the setting's validator lists in its description. A validator is only a function and a
/// description, so the list counts only if the function accepts every value in it.
pub(super) fn choices(key: &ConfigKey) -> Vec<String> {
    let Some(validator) = &key.validator else { return Vec::new() };
    let description = validator.to_string();
    let Some((_, list)) = CHOICE_PHRASES.iter().find_map(|phrase| description.split_once(phrase)) else {
        return Vec::new();
    };
    let is_accepted = |text: &str| {
        parse_type(key.setting_type, text).is_ok_and(|value| validator.ensure_valid(&key.name, Some(&value)).is_ok())
    };
    let values: Vec<&str> = list.split(" and ").next().unwrap_or(list).split(", ").filter(|v| !v.is_empty()).collect();
    if values.iter().all(|value| is_accepted(value)) { values.into_iter().map(str::to_owned).collect() } else { vec![] }
}

struct Choices(Vec<String>);

impl Recommender for Choices {
    fn valid_values(&self, _name: &str, _parsed: &ParsedValues) -> Vec<String> {
        self.0.clone()
    }
}

#[cfg(test)]
mod tests {
    use connect_api::{Importance, Props, Type, Validator, Width};

    use super::*;

    fn key(name: &str, setting_type: Type) -> ConfigKey {
        ConfigKey::new(name, setting_type, Importance::Low, "")
    }

    #[test]
    fn labels_are_derived_unless_the_plugin_has_its_own() {
        let names = ["connection.url", "pk.mode", "poll.interval.ms", "database.sslmode", "topic"];
        let keys = names.map(|name| key(name, Type::String)).into_iter();
        let keys = keys.chain([key("a.b", Type::Int).group("G", 1, Width::Short, "Own label")]);
        let definition = with_labels(&keys.fold(ConfigDef::new(), ConfigDef::define));
        let labels: Vec<&str> = definition.keys().iter().map(|key| key.display_name.as_str()).collect();
        let expected =
            ["Connection URL", "Primary key mode", "Poll interval (ms)", "Database SSL mode", "Topic", "Own label"];
        assert_eq!(labels, expected);
    }

    #[test]
    fn only_values_that_the_validator_accepts_are_recommended() {
        let recommended = |setting_type, validator| {
            let definition = ConfigDef::new().define(key("x", setting_type).validator(validator));
            with_choices(&definition).validate(&Props::new()).remove(0).recommended_values
        };
        let values = ["a", "b_c"];
        assert_eq!(recommended(Type::String, Validator::one_of(&values)), values);
        assert_eq!(recommended(Type::String, Validator::one_of_ignoring_case(&values)), values);
        assert_eq!(recommended(Type::String, Validator::non_empty().and(Validator::one_of(&values))), values);
        assert_eq!(recommended(Type::String, Validator::one_of(&values).and(Validator::non_empty())), values);
        assert_eq!(recommended(Type::List, Validator::list_of(&values)), values);
        assert!(recommended(Type::String, Validator::text("one of the tables", |name| name == "orders")).is_empty());
        assert!(recommended(Type::Int, Validator::at_least(1)).is_empty());
    }
}
