//! Selects connectors by name or pattern.

use std::collections::BTreeSet;

use anyhow::{Result, bail};

/// Returns whether `name` matches `pattern`, in which `*` stands for any text and `?` for any one character.
pub fn matches(pattern: &str, name: &str) -> bool {
    let (pattern, name): (Vec<char>, Vec<char>) = (pattern.chars().collect(), name.chars().collect());
    let (mut at_pattern, mut at_name) = (0, 0);
    // Where to continue if the latest `*` has to cover one more character.
    let mut retry = None;
    while at_name < name.len() {
        match (pattern.get(at_pattern), retry) {
            (Some('*'), _) => {
                at_pattern += 1;
                retry = Some((at_pattern, at_name + 1));
            }
            (Some(&next), _) if next == '?' || next == name[at_name] => {
                (at_pattern, at_name) = (at_pattern + 1, at_name + 1);
            }
            (_, Some(position)) => {
                (at_pattern, at_name) = position;
                retry = Some((at_pattern, at_name + 1));
            }
            (_, None) => return false,
        }
    }
    pattern[at_pattern..].iter().all(|&rest| rest == '*')
}

/// Returns whether `text` contains a wildcard.
pub fn is_pattern(text: &str) -> bool {
    text.contains(['*', '?'])
}

/// Returns the sorted names that match any of the patterns, or all names if there is no pattern. A pattern that is
/// itself a name selects only that name. It is an error if a pattern matches nothing.
pub fn select(patterns: &[String], names: &[String]) -> Result<Vec<String>> {
    let mut selected: BTreeSet<&String> = if patterns.is_empty() { names.iter().collect() } else { BTreeSet::new() };
    for pattern in patterns {
        let found: Vec<&String> = match names.contains(pattern) {
            true => vec![pattern],
            false => names.iter().filter(|name| matches(pattern, name)).collect(),
        };
        if found.is_empty() {
            let verb = if is_pattern(pattern) { "matches" } else { "is named" };
            let similar = names.iter().find(|name| name.to_lowercase().contains(&pattern.to_lowercase()));
            let remedy = similar.map_or("`ls` lists the connectors".into(), |name| format!("did you mean {name}?"));
            bail!("no connector {verb} {pattern}; {remedy}");
        }
        selected.extend(found);
    }
    Ok(selected.into_iter().cloned().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_star_and_question_mark_are_special() {
        for (pattern, name) in [("*", ""), ("a*c", "a/b/c"), ("*-sink", "a-sink-sink"), ("?", "ü"), ("[a]*", "[a]b")] {
            assert!(matches(pattern, name), "{pattern} {name}");
        }
        for (pattern, name) in [("a", "ab"), ("?", ""), ("a*b", "abc"), ("[a]", "a"), ("", "a")] {
            assert!(!matches(pattern, name), "{pattern} {name}");
        }
    }

    #[test]
    fn a_name_wins_over_a_pattern_and_every_pattern_must_match() {
        let names = ["ab", "a*", "orders"].map(String::from);
        assert_eq!(select(&["a*".into()], &names).unwrap(), ["a*"]);
        assert_eq!(select(&["a?".into(), "ab".into()], &names).unwrap(), ["a*", "ab"]);
        assert_eq!(select(&[], &names).unwrap().len(), 3);
        let error = select(&["ab".into(), "order".into()], &names).unwrap_err();
        assert_eq!(error.to_string(), "no connector is named order; did you mean orders?");
    }
}
