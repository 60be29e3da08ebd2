//! Indexes regular expressions by their literal prefixes, so that a name is not matched against every expression of a
//! long list.

use std::collections::HashMap;

/// The start of an expression, case-folded. `None` stands for an unescaped dot, as in `public.orders`, which matches
/// any character.
type Prefix = Vec<Option<char>>;

/// The length of a prefix and the positions of its wildcard dots. Even a long list has few distinct shapes.
type Shape = (usize, Vec<usize>);

#[derive(Debug, Clone, Default)]
pub struct PrefixIndex(HashMap<Shape, HashMap<Prefix, Vec<usize>>>);

impl PrefixIndex {
    /// Adds an expression. Returns true if it consists of its prefix only, so that a hit needs no further matching.
    pub fn insert(&mut self, expression: &str, index: usize) -> bool {
        let (prefix, is_complete) = prefix_of(expression);
        let dots = (0..prefix.len()).filter(|position| prefix[*position].is_none()).collect();
        self.0.entry((prefix.len(), dots)).or_default().entry(prefix).or_default().push(index);
        is_complete
    }

    /// Returns the expressions whose prefix matches, in list order, each with whether the prefix covers the whole name.
    pub fn candidates(&self, name: &str) -> Vec<(usize, bool)> {
        let name: Prefix = name.chars().map(|ch| Some(fold_case(ch))).collect();
        let mut candidates = vec![];
        for ((length, dots), prefixes) in &self.0 {
            let Some(start) = name.get(..*length) else { continue };
            let mut key = start.to_vec();
            // Replace the characters at the wildcard positions with `None`. A line break stays, because a dot does not
            // match it.
            dots.iter().for_each(|dot| key[*dot] = key[*dot].filter(|ch| *ch == '\n'));
            candidates.extend(prefixes.get(&key).into_iter().flatten().map(|index| (*index, *length == name.len())));
        }
        candidates.sort_unstable();
        candidates
    }
}

/// Returns the expression's literal prefix, and whether that is the whole expression.
fn prefix_of(expression: &str) -> (Prefix, bool) {
    let mut prefix = Prefix::new();
    if expression.contains('|') {
        return (prefix, false);
    }
    let mut chars = expression.strip_prefix('^').unwrap_or(expression).chars().peekable();
    while let Some(ch) = chars.next() {
        let literal = match ch {
            '\\' => chars.next_if(|escaped| ".$-".contains(*escaped)),
            '$' if chars.peek().is_none() => break,
            '.' => {
                prefix.push(None);
                continue;
            }
            _ => Some(ch).filter(|ch| ch.is_alphanumeric() || "_- ".contains(*ch)),
        };
        let Some(literal) = literal else {
            // A quantifier may apply to the last character.
            prefix.pop();
            return (prefix, false);
        };
        prefix.push(Some(fold_case(literal)));
    }
    (prefix, true)
}

fn fold_case(ch: char) -> char {
    fn single(mut chars: impl ExactSizeIterator<Item = char>) -> Option<char> {
        if chars.len() == 1 { chars.next() } else { None }
    }
    let upper = single(ch.to_uppercase()).unwrap_or(ch);
    single(upper.to_lowercase()).unwrap_or(upper)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_list_yields_one_candidate_per_name() {
        let mut index = PrefixIndex::default();
        for number in 0..2000 {
            assert!(index.insert(&format!("public.t{number}"), 2 * number));
            assert!(!index.insert(&format!(r"sales\.t{number}_.*"), 2 * number + 1));
        }
        assert_eq!(index.candidates("public.T7"), [(14, true)]);
        assert_eq!(index.candidates("sales.t1999_a"), [(3999, false)]);
        assert_eq!(index.candidates("other.t7"), []);
    }
}
