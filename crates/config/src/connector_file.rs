//! Parses the connector files that are passed on the command line in standalone mode (Java:
//! `ConnectStandalone.parseConnectorConfigurationFile`).
//!
//! The format is detected from the contents, not the file name. These formats are tried in order:
//!
//! * A JSON object of settings.
//! * A JSON object with `name`, `config` and an optional `initial_state`, as for `POST /connectors`.
//! * Java properties.

use std::collections::BTreeMap;
use std::path::Path;

use connect_api::Props;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::text::{self, DecodeError};
use super::{properties, settings_file, warnings};

const NAME: &str = "name";

const TRAILING_CONTENT_WARNING: &str =
    "everything after the first JSON object is ignored; put each connector in its own file";

/// The state in which a connector is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InitialState {
    /// The connector and its tasks run.
    Running,
    /// The connector and its tasks exist but are idle.
    Paused,
    /// The connector has no tasks.
    Stopped,
}

impl InitialState {
    fn parse(text: &str) -> Result<InitialState, String> {
        match text.to_uppercase().as_str() {
            "RUNNING" => Ok(InitialState::Running),
            "PAUSED" => Ok(InitialState::Paused),
            "STOPPED" => Ok(InitialState::Stopped),
            _ => Err(format!("initial_state is {text:?}, but must be RUNNING, PAUSED or STOPPED")),
        }
    }
}

/// A parsed connector file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectorFile {
    /// The connector name, or `None` if the file sets it to null, which is invalid.
    pub name: Option<String>,
    /// The settings, including `name`. Nulls are preserved and rejected during validation.
    pub config: BTreeMap<String, Option<String>>,
    /// The initial state, if the file specifies one.
    pub initial_state: Option<InitialState>,
    /// The name that Kafka Connect and version 0.1.0 would read from this file, if it differs. They decode UTF-8
    /// properties as ISO-8859-1, which garbles non-ASCII names, so existing offsets may be stored under the garbled
    /// name.
    pub former_name: Option<String>,
}

impl ConnectorFile {
    /// Reads a file and logs warnings about likely mistakes. Errors do not include the path.
    pub fn read(path: &Path) -> Result<ConnectorFile, String> {
        let (file, warnings) = ConnectorFile::parse_with_warnings(&text::read(path)?)?;
        for warning in warnings {
            tracing::warn!(file = %path.display(), "{warning}");
        }
        Ok(file)
    }

    /// Like [`ConnectorFile::read`], but also accepts settings without a name, as `PUT /connectors/{name}/config` does.
    pub fn read_with_optional_name(path: &Path) -> Result<ConnectorFile, String> {
        let (file, warnings) = ConnectorFile::parse_with_optional_name(&text::read(path)?)?;
        for warning in warnings {
            tracing::warn!(file = %path.display(), "{warning}");
        }
        Ok(file)
    }

    /// Parses the contents of a file and returns warnings about likely mistakes. A missing name is returned as empty.
    pub fn parse_with_optional_name(content: &[u8]) -> Result<(ConnectorFile, Vec<String>), String> {
        ConnectorFile::parse_with_warnings(content).or_else(|cause| {
            // Retry with an empty name added. If that fails too, report the original error.
            let (settings, is_latin1) = text::decode_properties(content).unwrap_or_default();
            let with_empty_name = match settings.trim_start() {
                "" => return Err(cause),
                json if json.starts_with('{') && !is_latin1 => format!("{{\"name\":\"\",\"config\":{json}}}"),
                invalid if is_meant_as_json(invalid) => return Err(cause),
                // The name goes last, so that warnings have the right line numbers.
                _ => format!("{settings}\n\n{NAME}="),
            };
            ConnectorFile::parse_with_warnings(with_empty_name.as_bytes()).map_err(|_| cause)
        })
    }

    /// Parses the contents of a file.
    pub fn parse(content: &[u8]) -> Result<ConnectorFile, String> {
        ConnectorFile::parse_with_warnings(content).map(|(file, _)| file)
    }

    fn parse_with_warnings(content: &[u8]) -> Result<(ConnectorFile, Vec<String>), String> {
        let (decoded, json_error) = match text::decode(content) {
            Ok(text) => match from_json(&text) {
                Ok(Ok(file)) => {
                    let trailing_warning = has_trailing_content(&text).then(|| TRAILING_CONTENT_WARNING.to_owned());
                    let warnings = warnings::for_settings(&file.config).into_iter().chain(trailing_warning).collect();
                    return Ok((file, warnings));
                }
                // The file is in one of the JSON formats, but is invalid.
                Ok(Err(reason)) => return Err(reason),
                Err(reason) => (text, reason),
            },
            // Properties may use ISO-8859-1, but JSON may not.
            Err(error @ DecodeError::InvalidUtf8 { .. }) => {
                (String::from_utf8_lossy(content), format!("the file {error}"))
            }
            Err(error) => return Err(format!("the file {error}")),
        };
        // Detect a Strimzi resource first. Its YAML would parse as properties, but with meaningless setting names.
        if let Some(hint) = text::strimzi_hint(&decoded) {
            return Err(format!("the file {hint}"));
        }
        // If the file looks like JSON, report the JSON error. Java would parse it as properties instead, and report an
        // unrelated error.
        if is_meant_as_json(&decoded) {
            return Err(json_error);
        }
        let raw_settings = settings_file::parse(content)?;
        let hint = missing_name_hint(&raw_settings.props);
        let config = raw_settings.props.into_iter().map(|(name, value)| (name, Some(value))).collect();
        // Include the warnings in the error, because they may explain why the name is missing.
        let file = from_settings(config)
            .map_err(|cause| [&[format!("{cause}{hint}")][..], &raw_settings.warnings].concat().join("; "))?;
        let former_name = properties::from_latin1(content).ok().and_then(|mut props| props.remove(NAME));
        let former_name = former_name.filter(|former| file.name.as_ref() != Some(former));
        Ok((ConnectorFile { former_name, ..file }, raw_settings.warnings))
    }
}

/// Returns a hint to append to the error for a file without a `name` setting.
fn missing_name_hint(props: &Props) -> &'static str {
    if props.is_empty() {
        ": the file is empty"
    } else if props.contains_key("bootstrap.servers") {
        "; this appears to be a worker config file, which must precede the connector files on the command line"
    } else if props.contains_key("connector.class") {
        ""
    } else {
        "; a connector file contains lines like name=orders, or JSON as for POST /connectors"
    }
}

/// Returns whether any text follows the first JSON value.
fn has_trailing_content(text: &str) -> bool {
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    values.next().is_some_and(|first| first.is_ok()) && !text[values.byte_offset()..].trim().is_empty()
}

/// Returns whether `text` was probably meant as JSON, because it starts with `{` or with an array of objects. Leading
/// comments (which JSON does not allow) and Markdown code fences are skipped.
fn is_meant_as_json(text: &str) -> bool {
    let mut rest = text.trim_start();
    while rest.starts_with(['#', '/', '*', '`']) {
        let after = match rest.strip_prefix("/*") {
            Some(comment) => comment.split_once("*/"),
            None => rest.split_once('\n'),
        };
        rest = after.map_or("", |(_, after)| after.trim_start());
    }
    let first_line = rest.lines().next().unwrap_or_default().trim_end();
    let array_contents = first_line.strip_prefix('[').map(str::trim_start);
    first_line.starts_with('{') || array_contents.is_some_and(|rest| rest.is_empty() || rest.starts_with('{'))
}

/// Parses the JSON formats. The outer error means that the input is in neither format and may be properties. The inner
/// error means that it is in one of the formats, but is invalid.
fn from_json(content: &str) -> Result<Result<ConnectorFile, String>, String> {
    let fields: BTreeMap<String, Box<RawValue>> = first_value(content)?;
    let flat_format_error = match to_settings(&fields) {
        Ok(config) => return Ok(from_settings(config)),
        Err(reason) => reason,
    };
    let Some(config) = fields.get("config") else { return Err(flat_format_error) };
    let config: BTreeMap<String, Box<RawValue>> = serde_json::from_str(config.get()).map_err(|error| {
        let error = text::json_error(&error);
        format!("config must be a JSON object of settings: {error}")
    })?;
    let mut config = to_settings(&config)?;
    let name = fields.get(NAME).map(|name| scalar_to_string(NAME, name)).transpose()?.flatten();
    let initial_state =
        fields.get("initial_state").map(|state| scalar_to_string("initial_state", state)).transpose()?.flatten();
    let initial_state = initial_state.as_deref().map(InitialState::parse).transpose()?;
    match config.get(NAME) {
        Some(name_in_config) if name_in_config.is_none() || *name_in_config != name => {
            let describe = |name: &Option<String>| name.as_ref().map_or("null".to_owned(), |name| format!("{name:?}"));
            return Ok(Err(format!(
                "the name is {} at the top level but {} in config",
                describe(&name),
                describe(name_in_config)
            )));
        }
        Some(_) => {}
        None => drop(config.insert(NAME.to_owned(), name.clone())),
    }
    Ok(Ok(ConnectorFile { name, config, initial_state, former_name: None }))
}

/// Parses the first JSON value and, like Java, ignores the rest.
fn first_value<'a, T: Deserialize<'a>>(content: &'a str) -> Result<T, String> {
    match serde_json::Deserializer::from_str(content).into_iter().next() {
        Some(value) => value.map_err(|error| {
            let hint = match content.trim_start().starts_with('[') {
                true => "; put each connector in its own file",
                false => text::json_hint(content, &error),
            };
            format!("not a valid JSON object: {}{hint}", text::json_error(&error))
        }),
        None => Err("the file is empty".to_owned()),
    }
}

fn from_settings(config: BTreeMap<String, Option<String>>) -> Result<ConnectorFile, String> {
    let name = config.get(NAME).ok_or("the setting `name` is missing")?.clone();
    Ok(ConnectorFile { name, config, initial_state: None, former_name: None })
}

fn to_settings(fields: &BTreeMap<String, Box<RawValue>>) -> Result<BTreeMap<String, Option<String>>, String> {
    fields.iter().map(|(name, value)| Ok((name.clone(), scalar_to_string(name, value)?))).collect()
}

/// Returns a string value, or a number or boolean exactly as written.
fn scalar_to_string(name: &str, value: &RawValue) -> Result<Option<String>, String> {
    match value.get().as_bytes().first() {
        Some(b'"') => serde_json::from_str(value.get()).map_err(|error| format!("{name}: {error}")),
        Some(b'[') => {
            Err(format!("{name} must be a string but is an array; use a comma-separated string such as \"a,b\""))
        }
        Some(b'{') => Err(format!("{name} must be a string but is an object")),
        _ if value.get() == "null" => Ok(None),
        _ => Ok(Some(value.get().to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(file: &ConnectorFile) -> String {
        let setting = |(name, value): (&String, &Option<String>)| format!("{name}={}", value.as_deref().unwrap_or("-"));
        file.config.iter().map(setting).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn format_is_detected_from_content() {
        for (text, settings) in [
            ("name=a\nx=1", "name=a x=1"),
            ("1=2\nname=a", "1=2 name=a"),
            (r#"{"name":"a","x":1.50,"y":1e5,"z":true} behind"#, "name=a x=1.50 y=1e5 z=true"),
            ("\u{feff}{\"name\":\"a\"}", "name=a"),
            (r#"{"name":"a","config":null}"#, "config=- name=a"),
            (r#"{"name":"a","name":"b"}"#, "name=b"),
            (r#"{"name":"a","config":{"x":null},"more":[{}]}"#, "name=a x=-"),
            (r#"{"name":"a","config":{"name":"a"},"initial_state":null}"#, "name=a"),
        ] {
            let file = ConnectorFile::parse(text.as_bytes()).unwrap_or_else(|error| panic!("{text}: {error}"));
            assert_eq!((config(&file), file.initial_state), (settings.to_owned(), None), "{text}");
        }
        let stopped = br#"{"name":"a","config":{},"initial_state":"Stopped"}"#;
        assert_eq!(ConnectorFile::parse(stopped).unwrap().initial_state, Some(InitialState::Stopped));
    }

    #[test]
    fn errors_explain_the_problem() {
        for (text, word) in [
            ("x=1", "`name` is missing"),
            ("", "`name` is missing: the file is empty"),
            ("bootstrap.servers=a:1", "worker config file"),
            ("connector.class=X", "`name` is missing"),
            ("export name=a\nexport connector.class=X", "write only the setting"),
            ("- name: a\n", "lines like name=orders"),
            ("```json\n{\"name\": \"a\"}\n```", "around the JSON"),
            ("name=\\u12", "line 1"),
            ("{\"name\":\"a\",\n", "line 2"),
            (r#"{"x":"a"}"#, "`name` is missing"),
            (r#"{"name":"a","x":{}}"#, "x must be a string"),
            (r#"{"name":"a","config":{"x":[1]}}"#, "x must be a string but is an array; use a comma-separated string"),
            (r#"{"name":"a","config":[1]}"#, "config must be a JSON object"),
            (r#"{"name":"a","config":{},"initial_state":"bogus"}"#, "bogus"),
            (r#"{"name":"a","config":{"name":"b"}}"#, "\"b\" in config"),
            (r#"{"name":"a","config":{"name":null}}"#, "null in config"),
            ("{\u{201c}name\u{201d}: \"a\"}", "typographic"),
            ("// orders\n{\"name\": \"a\"}", "no comments"),
            ("/*\n orders\n*/ {\n\"name\": \"a\"}", "no comments"),
            ("{\n  name: \"a\"\n}", "key must be a string at line 2"),
            ("[\n{\"name\": \"a\"}]", "its own file"),
            ("[connector]\nx=a", "`name` is missing"),
            ("kind: KafkaConnector\nmetadata:\n  name: a\nspec:\n  class: x", "spec.class as connector.class"),
            (r#"{"kind":"KafkaConnector","metadata":{"name":"a"}}"#, "spec.class as connector.class"),
        ] {
            let error = ConnectorFile::parse(text.as_bytes()).expect_err(text);
            assert!(error.contains(word), "{text}: {error}");
        }
        let latin1 = ConnectorFile::parse(b"{\"name\":\n\"k\xfcche\"}").unwrap_err();
        assert!(latin1.contains("not valid UTF-8 at line 2"), "{latin1}");
        assert!(ConnectorFile::parse(b"\x1f\x8b\x08\0").unwrap_err().contains("gzip"));
    }

    #[test]
    fn content_after_json_causes_warning() {
        let warnings = |text: &str| ConnectorFile::parse_with_warnings(text.as_bytes()).unwrap().1;
        assert_eq!(warnings("{\"name\": \"a\"}\n{\"name\": \"b\"}\n"), [TRAILING_CONTENT_WARNING]);
        assert_eq!(warnings("\u{feff}{\"name\": \"a\"}\r\n"), Vec::<String>::new());
    }

    #[test]
    fn each_encoding_gives_the_same_connector() {
        for text in ["name=k\u{fc}che\nx=1", r#"{"name": "k\u00fcche", "x": 1}"#, "{\"name\":\"k\u{fc}che\",\"x\":1}"] {
            let with_bom = format!("\u{feff}{text}");
            let utf16: Vec<u8> = with_bom.encode_utf16().flat_map(u16::to_le_bytes).collect();
            for content in [text.as_bytes(), with_bom.as_bytes(), &utf16] {
                let file = ConnectorFile::parse(content).unwrap_or_else(|error| panic!("{text}: {error}"));
                assert_eq!(config(&file), "name=k\u{fc}che x=1", "{text}");
            }
        }
    }

    #[test]
    fn former_name_is_set_when_java_decodes_differently() {
        for (content, former) in [
            ("name=k\u{fc}che".as_bytes(), Some("k\u{c3}\u{bc}che")),
            ("x=k\u{fc}che\nname=kitchen".as_bytes(), None),
            (b"name=k\\u00fcche", None),
            (b"name=k\xfcche", None),
            ("{\"name\":\"k\u{fc}che\"}".as_bytes(), None),
        ] {
            assert_eq!(ConnectorFile::parse(content).unwrap().former_name.as_deref(), former, "{content:x?}");
        }
    }

    #[test]
    fn unreadable_file_reports_cause() {
        assert!(ConnectorFile::read(Path::new("/no/such.json")).unwrap_err().contains("No such file"));
        assert!(ConnectorFile::read(Path::new("/")).unwrap_err().contains("directory"));
    }
}
