//! Validates records with the `jsonschema` crate, for drafts 4 to 2020-12. The `format` keyword is not validated.

use std::collections::{HashMap, HashSet};
use std::fmt::Write;
use std::thread;

use connect_api::{ConnectError, Result};
use connect_json::Json;
use jsonschema::error::ValidationErrorKind;
use jsonschema::{Draft, Keyword, PatternCache, PatternOptions, PatternSyntax, ValidationError};
use serde_json::{Value, json};

use super::documents::Documents;
use super::normalize::{Normalized, REJECT, UNUSABLE, normalize, to_serde};
use super::references::Resolver;

/// The maximum number of backtracking steps per match. Patterns without lookaround or backreferences run in linear
/// time.
const MAX_BACKTRACKING: usize = 1_000_000;
/// The stack size for compilation. Only the pages that are used get allocated.
const COMPILE_STACK_BYTES: usize = 64 << 20;
/// A generous estimate of the stack space that the `jsonschema` crate needs per nested schema.
const STACK_BYTES_PER_SCHEMA: usize = 8 << 10;
/// The maximum number of nested schemas for which a record is validated on the caller's stack. Deeper records are
/// validated on a temporary thread.
const MAX_NESTING_INLINE: usize = 200;
/// The maximum number of nested schemas that validation may apply. A record that could need more is rejected.
const MAX_NESTING: usize = 30_000;

/// Validates records against a JSON schema.
pub struct Validator {
    compiled: jsonschema::Validator,
    longest_chain: usize,
    defect: Option<String>,
    property_names: HashSet<String>,
}

impl Validator {
    /// Compiles a schema.
    pub fn new(documents: &Documents) -> Result<Validator> {
        with_stack(COMPILE_STACK_BYTES, || {
            compile(documents)
                .map_err(|error| ConnectError::data(format!("the JSON schema cannot be used for validation: {error}")))
        })
    }

    /// Describes a part of the schema that cannot be evaluated, such as an invalid pattern.
    pub fn defect(&self) -> Option<&str> {
        self.defect.as_deref()
    }

    /// Rejects a value that is not valid against the schema. The error is of kind `Config` if the value reaches a
    /// [defect](Self::defect).
    pub fn check(&self, value: &Json) -> Result<()> {
        // The `jsonschema` crate has no recursion limit, and a stack overflow would abort the process.
        let depth = depth(value);
        match (depth + 1).saturating_mul(self.longest_chain) {
            ..=MAX_NESTING_INLINE => self.check_on_this_stack(value),
            nesting @ ..=MAX_NESTING => {
                with_stack(nesting * STACK_BYTES_PER_SCHEMA, || self.check_on_this_stack(value))
            }
            _ => Err(ConnectError::data(format!(
                "the record is too deep to validate: it is nested {depth} levels deep, its schema applies up to {} \
                 nested subschemas on each level, and the limit is {MAX_NESTING} in total",
                self.longest_chain
            ))),
        }
    }

    fn check_on_this_stack(&self, value: &Json) -> Result<()> {
        let value = to_serde(value);
        if self.compiled.is_valid(&value) {
            return Ok(());
        }
        let Err(error) = self.compiled.validate(&value) else { return Ok(()) };
        let reason = self.describe(&value, &error);
        Err(match error.kind() {
            ValidationErrorKind::Custom { message, .. } if message.starts_with(UNUSABLE) => {
                ConnectError::config(reason)
            }
            _ => ConnectError::data(format!("the record is not valid against its JSON schema: {reason}")),
        })
    }

    /// Describes an error using only names from the schema. The crate's own messages quote the record, which must not
    /// be logged.
    fn describe(&self, mut value: &Value, error: &ValidationError<'_>) -> String {
        let mut message = String::new();
        for segment in error.instance_path().as_str().split('/').skip(1) {
            let name = segment.replace("~1", "/").replace("~0", "~");
            _ = match (value, name.parse::<usize>()) {
                (Value::Array(_), Ok(index)) => {
                    value = &value[index];
                    write!(message, "element {index}: ")
                }
                _ => {
                    value = &value[&name];
                    match self.property_names.contains(&name) {
                        true => write!(message, "field '{name}': "),
                        false => write!(message, "an additional property: "),
                    }
                }
            };
        }
        _ = match error.kind() {
            ValidationErrorKind::Custom { message: reason, .. } => write!(message, "{reason}"),
            ValidationErrorKind::Required { property } => {
                write!(message, "the field '{}' is missing", property.as_str().unwrap_or_default())
            }
            ValidationErrorKind::BacktrackLimitExceeded { .. } => {
                write!(message, "a pattern takes too many steps; simplify it in the schema")
            }
            ValidationErrorKind::FalseSchema => match error.schema_path().as_str().rsplit('/').next() {
                Some(keyword @ ("additionalProperties" | "propertyNames")) => {
                    write!(message, "the value violates {keyword}")
                }
                _ => write!(message, "the schema allows no value here"),
            },
            kind => write!(message, "the value violates {}", kind.keyword()),
        };
        message
    }
}

fn compile(documents: &Documents) -> Result<Validator> {
    let (resolver, cache) = (Resolver::new(documents), PatternCache::new());
    let build = |schema: &Value, syntax: PatternSyntax| {
        jsonschema::options()
            .with_draft(Draft::Draft202012)
            .offline()
            .should_validate_formats(false)
            .with_pattern_options(PatternOptions::fancy_regex().backtrack_limit(MAX_BACKTRACKING).syntax(syntax))
            .with_pattern_cache(cache.clone())
            .with_keyword(REJECT, |_, message, _| Ok(Box::new(Reject(message.as_str().unwrap_or_default().to_owned()))))
            .build(schema)
    };
    let normalize_for = |syntax: PatternSyntax| {
        let mut compile_results = HashMap::new();
        let normalized = normalize(&resolver, documents.root(), &mut |keyword, argument| {
            let schema = json!({ keyword: argument });
            *compile_results.entry(schema).or_insert_with_key(|schema| build(schema, syntax).is_ok())
        });
        let failures = compile_results.values().filter(|compiles| !**compiles).count();
        normalized.map(|normalized| (normalized, syntax, failures))
    };
    let mut best = normalize_for(PatternSyntax::Ecma262)?;
    if let (.., failures @ 1..) = best {
        // Schemas written for Java may use constructs that the regex engine supports but ECMA 262 does not, such as
        // atomic groups.
        best = Some(normalize_for(PatternSyntax::Engine)?)
            .filter(|(.., other_failures)| *other_failures < failures)
            .unwrap_or(best);
    }
    let (Normalized { schema, longest_chain, defect, property_names }, syntax, _) = best;
    let compiled = build(&schema, syntax).map_err(|error| ConnectError::data(error.masked().to_string()))?;
    Ok(Validator { compiled, longest_chain, defect, property_names })
}

/// Implements [`REJECT`].
struct Reject(String);

impl<'i> Keyword<'i> for Reject {
    fn validate(&self, _instance: &'i Value) -> std::result::Result<(), ValidationError<'i>> {
        Err(ValidationError::custom(self.0.clone()))
    }

    fn is_valid(&self, _instance: &'i Value) -> bool {
        false
    }
}

/// Returns the nesting depth of arrays and objects in a value.
fn depth(json: &Json) -> usize {
    let mut deepest = 0;
    // Plain loops keep the stack frames small.
    match json {
        Json::Array(items) => {
            for item in items {
                deepest = deepest.max(depth(item));
            }
        }
        Json::Object(object) => {
            for (_, value) in object.iter() {
                deepest = deepest.max(depth(value));
            }
        }
        _ => return 0,
    }
    deepest + 1
}

/// Runs `work` on a temporary thread with a stack of this size.
fn with_stack<T: Send>(bytes: usize, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    thread::scope(|scope| {
        let thread = thread::Builder::new().name("json-schema".to_owned()).stack_size(bytes).spawn_scoped(scope, work);
        let thread = thread.map_err(|error| {
            ConnectError::retriable(format!("cannot start a thread for JSON Schema validation: {error}"))
        })?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

#[cfg(test)]
mod tests {
    use connect_api::Bytes;

    use super::*;

    fn read(text: &str) -> Json {
        Json::read(&Bytes::copy_from_slice(text.as_bytes())).unwrap().unwrap()
    }

    fn validation_error(schema: &str, value: &str) -> String {
        let validator = Validator::new(&Documents::new(schema.to_owned(), Vec::new()).unwrap()).unwrap();
        validator.check(&read(value)).map_or_else(|error| error.message().to_owned(), |()| String::new())
    }

    #[test]
    fn keywords_accept_valid_and_reject_invalid_values() {
        for (schema, valid_values, invalid_values) in [
            ("true", "1", ""),
            ("false", "", "1"),
            (r#"{"type":"integer"}"#, "5 5.0 -3", "5.5 \"5\" null true"),
            (r#"{"type":["string","null"]}"#, "\"a\" null", "1 [] {}"),
            (r#"{"type":"number","connect.type":"bytes"}"#, "1.5 \"AQ==\"", "null"),
            (r#"{"enum":[1,{"a":1,"b":2}]}"#, r#"1 1.0 {"b":2,"a":1}"#, r#"2 {"a":1} "1""#),
            (r#"{"const":"a"}"#, "\"a\"", "\"b\""),
            (r#"{"minLength":2,"maxLength":3,"pattern":"^ä"}"#, "\"äb\" \"äbc\" 1", "\"ä\" \"äbcd\" \"bä\""),
            (r#"{"minimum":1,"maximum":3}"#, "1 3 \"x\"", "0.9 3.1"),
            (r#"{"minimum":1,"exclusiveMinimum":true}"#, "2", "1"),
            (r#"{"exclusiveMinimum":1,"exclusiveMaximum":3}"#, "2", "1 3"),
            (r#"{"multipleOf":0.01}"#, "19.99 0 3", "0.001 19.999"),
            (
                r#"{"items":{"type":"integer"},"minItems":1,"maxItems":2,"uniqueItems":true}"#,
                "[1] [1,2]",
                "[] [1,2,3] [1,1] [\"a\"]",
            ),
            (r#"{"items":[{"type":"null"}],"additionalItems":false}"#, "[] [null]", "[1] [null,null]"),
            (r#"{"prefixItems":[{"type":"null"}],"items":{"type":"integer"}}"#, "[null,1]", "[1] [null,null]"),
            (r#"{"contains":{"const":1}}"#, "[0,1]", "[] [0]"),
            (r#"{"required":["a"],"maxProperties":1}"#, r#"{"a":null} 1"#, r#"{} {"b":1} {"a":1,"b":1}"#),
            (
                concat!(
                    r#"{"properties":{"a":{"type":"null"}},"patternProperties":{"^x":{"type":"integer"}},"#,
                    r#""additionalProperties":false}"#
                ),
                r#"{} {"a":null,"xy":1}"#,
                r#"{"a":1} {"xy":null} {"b":1}"#,
            ),
            (r#"{"propertyNames":{"maxLength":1}}"#, r#"{"a":1}"#, r#"{"ab":1}"#),
            (r#"{"dependentRequired":{"a":["b"]}}"#, r#"{"b":1} {"a":1,"b":1}"#, r#"{"a":1}"#),
            (r#"{"dependencies":{"a":{"required":["b"]}}}"#, r#"{"c":1} {"a":1,"b":1}"#, r#"{"a":1}"#),
            (r#"{"allOf":[{"minimum":1},{"maximum":2}]}"#, "1 2", "0 3"),
            (r#"{"anyOf":[{"minimum":5},{"maximum":2}]}"#, "5 2", "3"),
            (r#"{"oneOf":[{"minimum":1},{"maximum":2}]}"#, "0 3", "1 2"),
            (r#"{"not":{"type":"null"}}"#, "1", "null"),
            (r#"{"if":{"minimum":5},"then":{"multipleOf":5},"else":{"maximum":2}}"#, "10 1", "6 3"),
            // Up to draft 7, keywords next to `$ref` are ignored.
            (r##"{"$ref":"#/definitions/a","maximum":2,"definitions":{"a":{"minimum":1}}}"##, "1 3", "0"),
            (
                concat!(
                    r##"{"$schema":"https://json-schema.org/draft/2020-12/schema","$ref":"#/$defs/a","##,
                    r##""maximum":2,"$defs":{"a":{"minimum":1}}}"##
                ),
                "1",
                "0 3",
            ),
        ] {
            for value in valid_values.split(' ').filter(|value| !value.is_empty()) {
                assert_eq!(validation_error(schema, value), "", "{schema}: {value}");
            }
            for value in invalid_values.split(' ').filter(|value| !value.is_empty()) {
                assert_ne!(validation_error(schema, value), "", "{schema}: {value}");
            }
        }
    }

    #[test]
    fn errors_give_path_and_keyword_but_not_the_value() {
        let schema = r#"{"properties":{"a":{"items":{"maxLength":2}}}}"#;
        let message = validation_error(schema, r#"{"a":["b","secret"]}"#);
        assert!(message.ends_with("field 'a': element 1: the value violates maxLength"), "{message}");
        let message = validation_error(r#"{"additionalProperties":false}"#, r#"{"secret":1}"#);
        assert!(message.contains("additionalProperties") && !message.contains("secret"), "{message}");
    }

    #[test]
    #[ignore = "slow: runs in .ci/full"]
    fn slow_and_invalid_patterns_are_rejected() {
        let check = |pattern: &str, text: &str| {
            validation_error(&format!(r#"{{"pattern":"{pattern}"}}"#), &format!("\"{text}\""))
        };
        assert_eq!(check("^(?!^[-+.]*$)[+-]?0*\\\\d*\\\\.?\\\\d*$", "-1.5"), "", "pydantic's pattern for decimals");
        assert!(check("^(a|aa)+(?!a|$)b?", &"a".repeat(100)).contains("too many steps"));
        assert!(check("(", "a").contains("not a supported regular expression"));
    }

    #[test]
    fn validation_of_recursive_schemas_terminates() {
        let tree = r##"{"type":"object","properties":{"next":{"$ref":"#"}},"additionalProperties":false}"##;
        assert_eq!(validation_error(tree, r#"{"next":{"next":{}}}"#), "");
        assert_ne!(validation_error(tree, r#"{"next":{"next":{"last":1}}}"#), "");
        assert!(validation_error(r##"{"allOf":[{"$ref":"#"}]}"##, "1").contains("infinite loop"));
    }
}
