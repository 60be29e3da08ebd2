//! Tells YAML from properties by the contents of a file, because standard input has no name and names can be wrong.
//!
//! Almost any text is a valid properties file, in which `name: value` is one way to write a setting. YAML that is read
//! as properties therefore gives no error, only wrong settings.

use connect_config::text::strimzi_hint;

use super::documents;
use crate::yaml;

pub fn has_yaml_ending(file_name: &str) -> bool {
    file_name.ends_with(".yaml") || file_name.ends_with(".yml")
}

/// Returns whether to read a file as YAML. It fails if the file could be either, with different settings.
pub fn is_yaml(text: &str, file_name: &str) -> Result<bool, String> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let lines = significant_lines(&text);
    let is_named_properties = file_name.ends_with(".properties");

    // This also recognizes a resource in JSON, which the YAML parser reads too.
    if strimzi_hint(&text).is_some() {
        return Ok(true);
    }
    if lines.first().is_some_and(|first| starts_json(first.text)) {
        return Ok(has_yaml_ending(file_name));
    }
    if let Some(comment) = comment_before_json(&text, &lines) {
        return Err(format!("line {}: JSON has no comments; remove this one", comment.number));
    }
    // Such a file is skipped or rejected in any case.
    if is_named_properties && !text.contains("connector.class") {
        return Ok(false);
    }

    let margin = lines.iter().map(|line| line.indentation).min().unwrap_or(0);
    let has_assignment = lines.iter().any(|line| line.indentation == margin && line.is_assignment());
    if lines.iter().all(|line| line.value().is_none()) {
        return Ok(!has_assignment && (has_yaml_ending(file_name) || has_structure(&lines)));
    }
    if is_named_properties {
        return Ok(is_misnamed_yaml(&text, &lines));
    }
    if has_yaml_ending(file_name) || has_structure(&lines) {
        return Ok(true);
    }
    if !has_assignment {
        require_one_meaning(&lines)?;
    }
    Ok(false)
}

/// Returns whether a `*.properties` file has a YAML structure that would be lost in properties. Indentation alone
/// counts only if the file is also valid as YAML.
fn is_misnamed_yaml(text: &str, lines: &[Line]) -> bool {
    let is_unmistakable = lines.iter().any(|line| line.is_marker() || line.text == "config:");
    let is_valid = || yaml::parse(text).is_ok_and(|parsed| documents::classify(&parsed, "").is_ok());

    has_structure(lines) && (is_unmistakable || is_valid())
}

/// Checks that a file with only `name: value` lines can be read as properties, although it may be meant as YAML.
fn require_one_meaning(lines: &[Line]) -> Result<(), String> {
    match lines.iter().find(|line| line.has_yaml_syntax() || line.text.contains('\\')) {
        Some(line) => Err(format!(
            "line {}: this could be YAML or properties, with different values; name the file *.yaml or start it with \
             a --- line, or write properties as name=value",
            line.number
        )),
        None => Ok(()),
    }
}

struct Line<'a> {
    number: usize,
    indentation: usize,
    /// The line without the spaces around it.
    text: &'a str,
}

impl Line<'_> {
    /// Returns the value if the line has the form `name: value`.
    fn value(&self) -> Option<&str> {
        let (name, rest) = self.text.split_once(':')?;
        let is_name = !name.trim_end().contains(['=', ' ']);
        (is_name && (rest.is_empty() || rest.starts_with(char::is_whitespace))).then(|| rest.trim_start())
    }

    fn is_marker(&self) -> bool {
        matches!(self.text.split_whitespace().next(), Some("---" | "-" | "%YAML" | "<<:"))
    }

    fn is_assignment(&self) -> bool {
        self.text.split_once('=').is_some_and(|(name, _)| !name.trim_end().contains([':', ' ']))
    }

    /// Returns whether the line has quotes, a list, an anchor or a comment, which would be part of a property.
    fn has_yaml_syntax(&self) -> bool {
        let is_special = |value: &str| value.starts_with(['"', '\'', '[', '&']) || value.contains(" #") || value == "~";
        self.text.starts_with(['"', '\'']) || self.value().is_some_and(is_special)
    }
}

/// Returns the lines that are not empty, comments, or continuations after a backslash.
fn significant_lines(text: &str) -> Vec<Line<'_>> {
    let (mut lines, mut is_continuation) = (Vec::new(), false);
    for (number, line) in (1..).zip(text.lines()) {
        let text = line.trim();
        let is_comment = !is_continuation && text.starts_with(['#', '!']);
        if !is_continuation && !is_comment && !text.is_empty() {
            lines.push(Line { number, indentation: line.len() - line.trim_start().len(), text });
        }
        is_continuation = !is_comment && line.ends_with('\\');
    }
    lines
}

fn starts_json(line: &str) -> bool {
    let is_array = line.strip_prefix('[').is_some_and(|rest| rest.is_empty() || rest.trim().starts_with(['{', ']']));
    is_array || (line.starts_with('{') && !line.starts_with("{{"))
}

/// Returns the first line if it starts a `//` or `/*` comment, and JSON follows the comments.
fn comment_before_json<'a>(text: &str, lines: &'a [Line<'a>]) -> Option<&'a Line<'a>> {
    let mut rest = text.trim_start();

    while let Some((_, end)) = [("//", "\n"), ("#", "\n"), ("/*", "*/")].iter().find(|it| rest.starts_with(it.0)) {
        rest = rest.split_once(*end)?.1.trim_start();
    }

    let is_json = starts_json(rest.lines().next()?.trim_end());
    lines.first().filter(|_| is_json)
}

/// Returns whether there is a document marker, a list, or something nested below a `name:` line.
fn has_structure(lines: &[Line]) -> bool {
    let is_nested = |pair: &[Line]| {
        let [line, next] = pair else { return false };
        let Some(value) = line.value() else { return false };

        // Properties may be indented at will, and may have a pasted PEM block as their value.
        let opens_block = value.is_empty() || value.starts_with(['|', '>', '&', '#', '{']);
        let is_setting = next.value().is_some() || (next.is_assignment() && !next.text.contains("=\""));
        next.indentation > line.indentation && !next.text.starts_with("-----") && (opens_block || !is_setting)
    };
    lines.iter().any(Line::is_marker) || lines.windows(2).any(is_nested)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [&str; 5] = ["stdin", "a.yaml", "a.properties", "a.json", "a.txt"];

    #[test]
    fn yaml_is_recognized_under_any_name() {
        for text in [
            "name: a\nconfig:\n  connector.class: X",
            "connector.class: X\ntopics:\n- a",
            "connector.class: X\rtasks.max=1\rtopics:\r  - a",
            "# a=b\n---\nconnector.class: X",
            "--- {connector.class: X}",
            "connector.class: X\nquery: |\n  a=b",
            "connector.class: X\nquery: select *\n  from a",
            "- connector.class: X",
            r#"{"apiVersion": "kafka.strimzi.io/v1", "kind": "KafkaConnector"}"#,
        ] {
            assert_eq!(NAMES.map(|name| is_yaml(text, name)), NAMES.map(|_| Ok(true)), "{text}");
        }
    }

    #[test]
    fn properties_and_json_stay_what_they_are() {
        for text in [
            "connector.class=X\nquery=select a: b # c",
            "connector.class = X\ntopics: a,\\\n  - b",
            "connector.class=X\nkey:\n  -----BEGIN KEY-----\n  abc\n  -----END KEY-----",
            "connector.class X\ntopics:a",
            "{\n  \"config\": {\n    \"connector.class\": \"X\"}}",
        ] {
            assert_eq!(["stdin", "a.properties"].map(|name| is_yaml(text, name)), [Ok(false), Ok(false)], "{text}");
        }
    }

    #[test]
    fn comment_before_json_is_named() {
        for comment in ["// orders\n", "/* a\n b: c */ ", "// a\r\n\r\n/* b */\n"] {
            let text = format!("\n{comment}{{\n  \"connector.class\": \"X\"\n}}");

            for name in ["a.json", "stdin"] {
                assert!(is_yaml(&text, name).unwrap_err().starts_with("line 2: JSON has no comments"), "{text}");
            }
        }

        assert_eq!(is_yaml("// orders\nconnector.class=X", "a.properties"), Ok(false));
    }

    #[test]
    fn a_flat_file_with_two_meanings_needs_the_right_name() {
        for (line, expected) in [
            ("topics: a", [Some(false), Some(true), Some(false)]),
            ("separator: |", [Some(false), Some(true), Some(false)]),
            ("topics: \"a\"", [None, Some(true), Some(false)]),
            ("topics: [a, b]", [None, Some(true), Some(false)]),
            ("password: abc #1", [None, Some(true), Some(false)]),
            ("topics.regex: a\\\\.b", [None, Some(true), Some(false)]),
            ("separator: \\t", [None, Some(true), Some(false)]),
        ] {
            let verdicts =
                ["stdin", "a.yaml", "a.properties"].map(|it| is_yaml(&format!("connector.class: X\n{line}"), it));
            assert!(verdicts.iter().all(|it| it.as_ref().err().is_none_or(|error| error.starts_with("line 2: "))));
            assert_eq!(verdicts.map(Result::ok), expected, "{line}");
        }
    }
}
