//! Implements the functions with a regular expression. It must be a literal, so that it is compiled only once.

use connect_api::java_text::rust_pattern;
use regex::{Captures, Regex, RegexBuilder};

use super::{check_arity, wrong_types};
use crate::budget::Budget;
use crate::error::{Result, fail, failure};
use crate::node::Node;
use crate::val::Val;

/// The size limits with which compilation is tried, in bytes. A search takes time in proportion to the compiled size
/// in the worst case, which the `regex` crate does not reveal in any other way.
const SIZE_LIMITS: [usize; 5] = [4 << 10, 16 << 10, 64 << 10, 256 << 10, 1 << 20];
/// The compiled size for which searching one byte counts as reading one byte.
const SIZE_PER_WEIGHT: usize = 1 << 10;
const CACHE_BYTES_MAX: usize = 256 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum PatternFunction {
    Matches,
    Extract,
    ReplaceAll,
}

impl PatternFunction {
    pub fn named(name: &str) -> Option<PatternFunction> {
        [Self::Matches, Self::Extract, Self::ReplaceAll].into_iter().find(|function| function.name() == name)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Matches => "matches",
            Self::Extract => "extract",
            Self::ReplaceAll => "replaceAll",
        }
    }
}

pub struct Pattern {
    pub function: PatternFunction,
    regex: Regex,
    /// The cost of a search is the length of its input times this factor.
    weight: usize,
}

impl Pattern {
    /// Removes the pattern from the arguments of a call, and compiles it.
    pub fn take_from(function: PatternFunction, arguments: &mut Vec<Node>) -> Result<Pattern> {
        let arity = if function == PatternFunction::ReplaceAll { 3 } else { 2 };
        check_arity(function.name(), &(arity..=arity), arguments.len())?;

        let Node::Constant(Val::String(text)) = arguments.remove(1) else {
            return fail!("the pattern of {} must be a string literal", function.name());
        };
        let text = rust_pattern(&text).map_err(|reason| failure!("invalid regular expression: {reason}"))?;

        for limit in SIZE_LIMITS {
            match RegexBuilder::new(&text).size_limit(limit).dfa_size_limit(CACHE_BYTES_MAX).build() {
                Ok(regex) => return Ok(Pattern { function, regex, weight: limit / SIZE_PER_WEIGHT }),
                Err(regex::Error::CompiledTooBig(_)) => {}
                Err(error) => {
                    let message = error.to_string();
                    let reason = message.lines().last().unwrap_or_default().trim_start_matches("error: ");
                    return fail!("invalid regular expression: {reason}");
                }
            }
        }
        fail!("the regular expression is too large; use smaller repetition counts")
    }

    pub fn call(&self, arguments: &[Val], budget: &Budget) -> Result<Val> {
        let Some(text) = arguments[0].as_str() else { return wrong_types(self.function.name(), arguments) };
        budget.spend_bytes(text.len().saturating_mul(self.weight))?;

        match (self.function, arguments.get(1)) {
            (PatternFunction::Matches, _) => Ok(Val::Bool(self.regex.is_match(text))),
            (PatternFunction::Extract, _) => {
                let group = usize::from(self.regex.captures_len() > 1);
                let found = self.regex.captures(text).and_then(|captures| captures.get(group));
                Ok(found.map_or(Val::Null, |found| Val::string(found.as_str())))
            }
            (_, Some(Val::String(replacement))) => self.replace_all(text, replacement, budget),
            _ => wrong_types(self.function.name(), arguments),
        }
    }

    fn replace_all(&self, text: &str, replacement: &str, budget: &Budget) -> Result<Val> {
        let mut result = String::new();
        let mut copied = 0;
        for captures in self.regex.captures_iter(text) {
            // With an unlucky pattern, each search reads all of the remaining text.
            budget.spend_items(captures.len())?;
            budget.spend_bytes(replacement.len() + (text.len() - copied) / 8)?;

            let found = captures.get_match();
            result.push_str(&text[copied..found.start()]);
            expand(replacement, &captures, &mut result, budget)?;
            copied = found.end();
        }

        result.push_str(&text[copied..]);
        Ok(Val::string(result))
    }
}

/// Appends the replacement, in which `$0` to `$9` are groups and `$$` is a dollar sign. The `regex` crate would take
/// `$1_a` for a group with that name, and silently write nothing.
fn expand(mut replacement: &str, captures: &Captures, result: &mut String, budget: &Budget) -> Result<()> {
    while let Some((literal, rest)) = replacement.split_once('$') {
        let inserted = match rest.bytes().next() {
            Some(b'$') => "$",
            Some(digit @ b'0'..=b'9') if usize::from(digit - b'0') < captures.len() => {
                captures.get(usize::from(digit - b'0')).map_or("", |group| group.as_str())
            }
            _ => return fail!("replaceAll: a $ in the replacement must be followed by the number of a group, or by $"),
        };
        budget.spend_bytes(inserted.len())?;

        result.extend([literal, inserted]);
        replacement = &rest[1..];
    }

    result.push_str(replacement);
    Ok(())
}
