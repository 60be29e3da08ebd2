//! Provides validators for individual settings. Each validator has a description of the valid values and uses it in its
//! error messages.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

use super::ParsedValue;

type Check = dyn Fn(&str, Option<&ParsedValue>) -> Result<(), String> + Send + Sync;

/// Validates the value of one setting (Java: `ConfigDef.Validator`). Absent and unparsable values are passed to it as
/// `None`.
#[derive(Clone)]
pub struct Validator {
    description: Arc<str>,
    check: Arc<Check>,
}

impl Validator {
    /// Creates a custom validator. `description` completes the sentence "the value must be ...". `check` receives the
    /// name and value of the setting and returns an error message if the value is invalid.
    pub fn new(
        description: impl Into<Arc<str>>,
        check: impl Fn(&str, Option<&ParsedValue>) -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        Validator { description: description.into(), check: Arc::new(check) }
    }

    /// Creates a custom validator for string, class and password settings. A value must satisfy the predicate or be
    /// absent.
    pub fn text(description: &str, is_valid: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        let expected = description.to_owned();
        Validator::new(description, move |_, value| {
            let (text, displayed) = match value {
                Some(ParsedValue::String(text) | ParsedValue::Class(text)) => (text.as_str(), format!("{text:?}")),
                Some(ParsedValue::Password(secret)) => (secret.value(), secret.to_string()),
                _ => return Ok(()),
            };
            if is_valid(text) { Ok(()) } else { Err(format!("the value must be {expected}, but is {displayed}")) }
        })
    }

    /// Requires a number greater than or equal to `min` (Java: `Range.atLeast`). An absent value is an error.
    pub fn at_least(min: impl Into<f64>) -> Self {
        let min = min.into();
        Self::range(format!("at least {min}"), move |number| number >= min)
    }

    /// Requires a number between `min` and `max`, inclusive (Java: `Range.between`). An absent value is an error.
    pub fn between(min: impl Into<f64>, max: impl Into<f64>) -> Self {
        let (min, max) = (min.into(), max.into());
        Self::range(format!("between {min} and {max}"), move |number| number >= min && number <= max)
    }

    fn range(expected: String, is_valid: impl Fn(f64) -> bool + Send + Sync + 'static) -> Self {
        Validator::new(expected.clone(), move |_, value| {
            let number = match value {
                Some(ParsedValue::Int(number)) => f64::from(*number),
                Some(ParsedValue::Short(number)) => f64::from(*number),
                // Loses precision above 2^53, as Java does when it compares a long with another numeric type.
                Some(ParsedValue::Long(number)) => *number as f64,
                Some(ParsedValue::Double(number)) => *number,
                _ => return Err(format!("a value is required and must be {expected}")),
            };
            if is_valid(number) { Ok(()) } else { Err(format!("the value must be {expected}, but is {number}")) }
        })
    }

    /// Requires one of the given strings (Java: `ValidString`). An absent value is an error.
    pub fn one_of(texts: &[&str]) -> Self {
        let allow_absent = false;
        Self::allowed_strings(texts, "one of", |text, allowed| text == allowed, allow_absent)
    }

    /// Requires one of the given strings, but allows an absent value.
    pub fn one_of_or_absent(texts: &[&str]) -> Self {
        let allow_absent = true;
        Self::allowed_strings(texts, "one of", |text, allowed| text == allowed, allow_absent)
    }

    /// Requires one of the given strings, ignoring case (Java: `CaseInsensitiveValidString`). An absent value is an
    /// error.
    pub fn one_of_ignoring_case(texts: &[&str]) -> Self {
        let allow_absent = false;
        Self::allowed_strings(
            texts,
            "one of (case-insensitive)",
            |text, allowed| text.eq_ignore_ascii_case(allowed),
            allow_absent,
        )
    }

    fn allowed_strings(texts: &[&str], prefix: &str, equal: fn(&str, &str) -> bool, allow_absent: bool) -> Self {
        let allowed_values: Vec<String> = texts.iter().map(|&text| text.to_owned()).collect();
        let expected = format!("{prefix} {}", allowed_values.join(", "));
        Validator::new(expected.clone(), move |_, value| match value {
            Some(ParsedValue::String(text)) if allowed_values.iter().any(|allowed| equal(text, allowed)) => Ok(()),
            Some(ParsedValue::String(text)) => Err(format!("the value must be {expected}, but is {text:?}")),
            _ if allow_absent => Ok(()),
            _ => Err(format!("a value is required and must be {expected}")),
        })
    }

    /// Requires a non-empty string, but allows an absent value (Java: `NonEmptyString`).
    pub fn non_empty() -> Self {
        Self::text("a non-empty string", |text| !text.is_empty())
    }

    /// Requires a non-empty string without control characters, but allows an absent value (Java:
    /// `NonEmptyStringWithoutControlChars`).
    pub fn non_empty_without_control_chars() -> Self {
        // Java's ISO control characters are exactly Unicode's category Cc.
        Self::text("a non-empty string without control characters", |text| {
            !text.is_empty() && !text.contains(char::is_control)
        })
    }

    /// Requires a list with no empty or duplicate elements, but allows an absent value (Java:
    /// `ValidList.anyNonDuplicateValues`).
    pub fn list() -> Self {
        let may_be_empty = true;
        Self::list_validator("a list without empty or duplicate elements", may_be_empty, |_| true)
    }

    /// Like [`Validator::list`], but also requires at least one element.
    pub fn non_empty_list() -> Self {
        let may_be_empty = false;
        Self::list_validator("a non-empty list without empty or duplicate elements", may_be_empty, |_| true)
    }

    /// Requires a list, possibly empty, that contains only the given strings and no duplicates (Java: `ValidList.in`).
    pub fn list_of(texts: &[&str]) -> Self {
        let allowed_values: Vec<String> = texts.iter().map(|&text| text.to_owned()).collect();
        let expected = format!("a list of distinct values from {}", allowed_values.join(", "));
        let may_be_empty = true;
        Self::list_validator(&expected, may_be_empty, move |element| {
            allowed_values.iter().any(|allowed| allowed == element)
        })
    }

    fn list_validator(
        expected: &str,
        may_be_empty: bool,
        is_valid: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Self {
        let expected_owned = expected.to_owned();
        Validator::new(expected, move |_, value| {
            let Some(ParsedValue::List(elements)) = value else { return Ok(()) };
            let mut seen = HashSet::new();
            let problem = if elements.is_empty() && !may_be_empty {
                "is empty".to_owned()
            } else if elements.iter().any(String::is_empty) {
                "contains an empty element".to_owned()
            } else if let Some(element) = elements.iter().find(|element| !seen.insert(*element)) {
                format!("contains {element:?} more than once")
            } else if let Some(element) = elements.iter().find(|element| !is_valid(element)) {
                format!("contains {element:?}")
            } else {
                return Ok(());
            };
            Err(format!("the value must be {expected_owned}, but {problem}"))
        })
    }

    /// Combines two validators. The result runs both in order and returns the first error (Java: `CompositeValidator`).
    pub fn and(self, other: Validator) -> Self {
        let description = format!("{self} and {other}");
        Validator::new(description, move |name, value| {
            self.ensure_valid(name, value)?;
            other.ensure_valid(name, value)
        })
    }

    /// Validates the value of the setting `name`. Returns an error message if it is invalid.
    pub fn ensure_valid(&self, name: &str, value: Option<&ParsedValue>) -> Result<(), String> {
        (self.check)(name, value)
    }
}

/// Writes the description of the valid values.
impl fmt::Display for Validator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.description)
    }
}

impl fmt::Debug for Validator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Validator({})", self.description)
    }
}
