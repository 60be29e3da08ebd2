//! Reads the text of settings, secrets and request bodies, and explains common mistakes in it.

use std::borrow::Cow;
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use connect_files::FILE_BYTES_MAX;
pub use connect_files::text::{DecodeError, decode, decode_line, decode_lossy};

/// The `kind` of a Strimzi connector resource (without whitespace), and the hint for converting one.
const STRIMZI_KIND: &str = "kind:KafkaConnector";
const STRIMZI_HINT: &str = "is a Strimzi KafkaConnector resource; pass it to `connect-node apply`, or use only the \
                            settings in spec.config, with metadata.name as name, spec.class as connector.class, and \
                            spec.tasksMax as tasks.max";

/// Reads a whole file or pipe, up to a size limit. This is for paths that the operator chooses, because a pipe blocks.
pub fn read(path: &Path) -> Result<Vec<u8>, String> {
    // Reading blocks until the writer closes the pipe, so log the reason for the wait.
    if fs::metadata(path).is_ok_and(|file| file.file_type().is_fifo()) {
        tracing::info!(file = %path.display(), "reading from a pipe until the writer closes it");
    }
    let mut content = Vec::new();
    let file = File::open(path).map_err(|error| error.to_string())?;
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut content).map_err(|error| error.to_string())?;
    match content.len() as u64 > FILE_BYTES_MAX {
        true => Err(format!("the file is larger than {FILE_BYTES_MAX} bytes")),
        false => Ok(content),
    }
}

/// Like [`decode`], for a `.properties` file, which may also be in ISO-8859-1 as in Java. The flag is true if it is.
pub fn decode_properties(bytes: &[u8]) -> Result<(Cow<'_, str>, bool), DecodeError> {
    match decode(bytes) {
        Err(DecodeError::InvalidUtf8 { .. }) => Ok((bytes.iter().copied().map(char::from).collect(), true)),
        decoded => decoded.map(|text| (text, false)),
    }
}

/// Formats a JSON error without the input string that serde quotes in it, because that string could be a whole config
/// including passwords.
pub fn json_error(error: &serde_json::Error) -> String {
    const QUOTE_START: &str = "string \"";
    const QUOTE_END: &str = "\", expected ";
    let message = error.to_string();
    match (message.find(QUOTE_START), message.rfind(QUOTE_END)) {
        (Some(start), Some(end)) if start + QUOTE_START.len() <= end => {
            format!("{}a string, expected {}", &message[..start], &message[end + QUOTE_END.len()..])
        }
        _ => message,
    }
}

/// Returns a hint about the likely cause of a JSON error, to append to its message.
pub fn json_hint(text: &str, error: &serde_json::Error) -> &'static str {
    let lines = text.split_inclusive('\n').take(error.line().saturating_sub(1));
    let line_start = lines.map(str::len).sum::<usize>();
    let error_offset = text.len().min(line_start + error.column());
    let (consumed, after) = text.as_bytes().split_at(error_offset);
    // Take two more bytes, because the error may be at the first byte of a three-byte typographic quote.
    let line_up_to_error = String::from_utf8_lossy(&text.as_bytes()[line_start..text.len().min(error_offset + 2)]);
    let message = error.to_string();
    match consumed {
        _ if message.starts_with("control character") => {
            "; a string must end on the same line, with line breaks and tabs written as \\n and \\t"
        }
        _ if text.starts_with("{\\rtf") => "; this is an RTF document, so save it as plain text",
        [.., b'\\', escaped] if !b"\"\\/bfnrtu".contains(escaped) => "; write a backslash as \\\\",
        [.., b'#'] => "; JSON has no comments",
        [.., b'/'] if after.starts_with(b"/") || after.starts_with(b"*") => "; JSON has no comments",
        [.., b'\''] => "; keys and strings must be in double quotes",
        [.., b'`'] => "; remove the ``` around the JSON",
        [before @ .., b'}' | b']'] if before.trim_ascii_end().ends_with(b",") => "; remove the trailing comma",
        _ if line_up_to_error.contains(['\u{201c}', '\u{201d}', '\u{201e}']) => {
            "; typographic quotes are not valid in JSON, use \""
        }
        [.., byte] if !byte.is_ascii() => "; the character at that position is not ASCII and may be a no-break space",
        [.., byte] if byte.is_ascii_alphabetic() && message.starts_with("key must be") => {
            "; keys and strings must be in double quotes"
        }
        _ => "",
    }
}

/// Returns a hint if `text` is a Strimzi `KafkaConnector` resource in YAML or JSON. The hint is worded to follow a
/// subject such as "the file".
pub fn strimzi_hint(text: &str) -> Option<&'static str> {
    let is_syntax_char = |char: char| char.is_whitespace() || matches!(char, '"' | '\'' | '{' | '}');
    let is_kind = |part: &str| {
        let part = part.replace(is_syntax_char, "");
        part.strip_prefix(STRIMZI_KIND).is_some_and(|rest| rest.is_empty() || rest.starts_with('#'))
    };
    text.split(['\n', ',']).any(is_kind).then_some(STRIMZI_HINT)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn properties_may_be_in_latin1_but_not_binary() {
        assert_eq!(decode_properties("k\u{fc}che".as_bytes()), Ok(("k\u{fc}che".into(), false)));
        assert_eq!(decode_properties(b"k\xfcche"), Ok(("k\u{fc}che".into(), true)));
        assert_eq!(decode_properties(b"\x1f\x8b\x08\0"), Err(DecodeError::ZeroBytes));
    }

    #[test]
    fn strimzi_connector_is_detected_in_yaml_and_json() {
        for text in [
            "apiVersion: kafka.strimzi.io/v1beta2\r\nkind: KafkaConnector\r\nmetadata:\r\n  name: a",
            "---\nkind: \"KafkaConnector\" # orders",
            r#"{"kind":"KafkaConnector","spec":{}}"#,
            "{\n  \"spec\": {},\n  \"kind\": \"KafkaConnector\"\n}",
        ] {
            assert!(strimzi_hint(text).is_some_and(|hint| hint.contains("connect-node apply")), "{text}");
        }
        for text in ["kind: KafkaConnect", "name=KafkaConnector", "text=a kind: KafkaConnector", ""] {
            assert_eq!(strimzi_hint(text), None, "{text}");
        }
    }

    #[test]
    fn json_errors_include_hints() {
        for (text, remedy) in [
            ("{\n\u{201c}a\u{201d}: 1}", "typographic"),
            ("{\"a\": \"x\u{201d}, \"b\": 1}", "typographic"),
            (r#"{"a": "\.x"}"#, "backslash"),
            ("{\"a\": 1, // one\n\"b\": 2}", "comments"),
            ("{'a': 1}", "double quotes"),
            ("{\"a\":\u{a0}1}", "no-break"),
            ("{\"a\": \"/tmp/\n\"}", "end on the same line"),
            ("{\"a\": \"/tmp/\tb\"}", "end on the same line"),
            ("{\"a\": 1,\n}", "trailing comma"),
            ("{\n  a: 1}", "double quotes"),
            ("```json\n{\"a\": 1}\n```", "around the JSON"),
            ("{\\rtf1\\ansi name=a}", "plain text"),
            ("{\"a\": /1}", ""),
            ("{\"a\": ", ""),
        ] {
            let error = serde_json::from_str::<serde_json::Value>(text).unwrap_err();
            let hint = json_hint(text, &error);
            assert!(hint.contains(remedy) && hint.is_empty() == remedy.is_empty(), "{text}: {error}{hint}");
        }
    }

    #[test]
    fn unexpected_json_string_is_not_quoted() {
        for text in [r#""{\"password\":\"hunter2\"}""#, r#""hunter2\", expected ""#, r#""""#] {
            let error = serde_json::from_str::<BTreeMap<String, String>>(text).unwrap_err();
            let shown = json_error(&error);
            assert!(shown.starts_with("invalid type: a string, expected a map at line 1"), "{shown}");
        }
        let other = serde_json::from_str::<BTreeMap<String, String>>("[]").unwrap_err();
        assert_eq!(json_error(&other), other.to_string());
    }
}
