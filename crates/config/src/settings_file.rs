//! Parses `.properties` files leniently. Unlike `java.util.Properties` (see [`properties`]), this parser accepts UTF-8,
//! UTF-16, a byte order mark and pasted multi-line PEM data.

use connect_api::Props;

use super::names::{self, LineNumbers};
use super::warnings::{self, PEM_BEGIN, has_escape, is_invisible, is_probably_not_latin1};
use super::{properties, text};

/// Characters whose escape sequences do what users expect, so they need no warning.
const KNOWN_ESCAPES: &str = "\\trnfu:=#! \"'/";

const PEM_END: &str = "-----END ";

/// Settings as untyped strings.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RawSettings {
    /// The values by name.
    pub props: Props,
    /// Warnings about likely mistakes. Each one names the setting and its location.
    pub warnings: Vec<String>,
    /// The line number of each setting in the file.
    pub lines: LineNumbers,
}

/// Parses the contents of a file. Errors include the line number but not the path.
pub fn parse(content: &[u8]) -> Result<RawSettings, String> {
    let (text, is_latin1) = text::decode_properties(content).map_err(|error| format!("the file {error}"))?;
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut raw = RawSettings::default();
    let text = with_joined_pem(&text)?;
    let lines: Vec<&str> = text.split('\n').collect();
    for (line, logical) in properties::logical_lines(&text) {
        let (name, value) = properties::split(&logical);
        let location = format!("line {line}: {}", names::printable(name.trim_matches(is_invisible), None));
        let unescaped =
            |text| properties::unescape(text).ok_or_else(|| format!("{location}: {}", properties::BAD_ESCAPE));
        let (name, unescaped_value) = (unescaped(name)?, unescaped(value)?);
        let has_leading_word = warnings::has_leading_word(&logical);
        let line_warnings = [
            (has_leading_word, warnings::LEADING_WORD_WARNING),
            (has_escape(value, |c| !KNOWN_ESCAPES.contains(c)), warnings::BACKSLASH_WARNING),
            (is_latin1 && is_probably_not_latin1(&logical), warnings::ENCODING_WARNING),
        ];
        let line_warnings = line_warnings.into_iter().filter(|(applies, _)| *applies).map(|(_, warning)| warning);
        let setting_warnings: Vec<&str> = line_warnings.chain(warnings::for_value(&name, &unescaped_value)).collect();
        let continuation_warning =
            warnings::for_continuations(&lines[line - 1..]).filter(|warning| !setting_warnings.contains(warning));
        raw.warnings.extend(
            setting_warnings.into_iter().chain(continuation_warning).map(|warning| format!("{location}: {warning}")),
        );
        let name = name.trim_matches(is_invisible);
        let earlier_line = raw.lines.insert(name.to_owned(), line);
        if let Some(earlier_line) =
            earlier_line.filter(|_| !has_leading_word && raw.props.get(name) != Some(&unescaped_value))
        {
            let warning = format!(
                "{location}: also set on line {earlier_line}, and only the last value is used; remove one of them"
            );
            raw.warnings.push(warning);
        }
        raw.props.insert(name.to_owned(), unescaped_value);
    }
    Ok(raw)
}

/// Adds line continuations to one or more PEM blocks pasted verbatim after a name. Java would end the value after the
/// first line and parse the other lines, which may contain a key, as setting names.
fn with_joined_pem(text: &str) -> Result<String, String> {
    let lines: Vec<&str> = text.split('\n').collect();
    let precedes_pem = next_line_starts_pem(&lines);
    let mut joined = String::with_capacity(text.len());
    // The number of the line on which the currently open PEM block started.
    let mut pem_start = None;
    // Whether this line continues the previous one.
    let mut is_continuation = false;
    // Lines before this index belong to a comment.
    let mut comment_end = 0;
    for (index, line) in lines.iter().enumerate() {
        if !is_continuation && (index < comment_end || line.trim_start().starts_with(['#', '!'])) {
            comment_end = comment_end.max(index + 1 + commented_pem_lines(line, &lines[index + 1..]));
            joined.push('#');
            joined.push_str(line);
            joined.push('\n');
            continue;
        }
        pem_start = match (line.rfind(PEM_BEGIN), line.rfind(PEM_END)) {
            (Some(begin), end) if end.is_none_or(|end| end < begin) => Some(index + 1),
            (None, None) => pem_start,
            _ => None,
        };
        // A new block joins the value if it follows the previous block or a name without a value.
        let pem_may_follow =
            line.contains(PEM_END) || line.trim_end().ends_with(['=', ':']) || is_continuation && is_blank_line(line);
        let continues_on_next_line = pem_start.is_some() || pem_may_follow && precedes_pem[index];
        joined.push_str(line);
        if continues_on_next_line && !line.ends_with('\\') {
            joined.push_str("\\n\\");
        }
        is_continuation = continues_on_next_line || line.ends_with('\\');
        joined.push('\n');
    }
    match pem_start {
        Some(line) => Err(format!("line {line}: the PEM block that starts here has no {PEM_END}...----- line")),
        None => Ok(joined),
    }
}

/// Returns how many lines after a comment belong to a PEM block that starts in the comment. Commenting out the first
/// line comments out the whole block.
fn commented_pem_lines(comment: &str, following_lines: &[&str]) -> usize {
    let is_base64 = |line: &str| {
        let line = line.trim().trim_end_matches('=');
        !line.is_empty() && line.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '+' | '/'))
    };
    let body_lines = following_lines.iter().take_while(|line| is_base64(line)).count();
    let has_end_marker = following_lines.get(body_lines).is_some_and(|line| line.trim_start().starts_with(PEM_END));
    if comment.rfind(PEM_BEGIN) > comment.rfind(PEM_END) && body_lines > 0 && has_end_marker {
        body_lines + 1
    } else {
        0
    }
}

/// Returns, for each line, whether the next non-empty line starts a PEM block.
fn next_line_starts_pem(lines: &[&str]) -> Vec<bool> {
    let mut precedes_pem = vec![false; lines.len()];
    for index in (1..lines.len()).rev() {
        precedes_pem[index - 1] = if is_blank_line(lines[index]) {
            precedes_pem[index]
        } else {
            lines[index].trim_start().starts_with(PEM_BEGIN)
        };
    }
    precedes_pem
}

fn is_blank_line(line: &str) -> bool {
    line.trim().is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(content: impl AsRef<[u8]>) -> RawSettings {
        parse(content.as_ref()).unwrap()
    }

    fn props(pairs: &[(&str, &str)]) -> Props {
        pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn each_encoding_is_read() {
        let expected = props(&[("name", "k\u{fc}che"), ("x", "1")]);
        const TEXT: &str = "name=k\u{fc}che\r\nx=1\r\n";
        let utf16: Vec<u8> = format!("\u{feff}{TEXT}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let joined = "\u{feff}name=k\u{fc}che\n\u{feff}x=1";
        for content in [TEXT.as_bytes(), &utf16, joined.as_bytes(), b"name=k\xfcche\nx=1", b"name=k\\u00fcche\rx=1"] {
            let raw = read(content);
            assert_eq!((raw.props, raw.warnings), (expected.clone(), vec![]), "{content:x?}");
        }
        assert!(parse(b"\x1f\x8b\x08\0").unwrap_err().contains("gzip"));
    }

    #[test]
    fn invisible_characters_are_trimmed_from_names() {
        assert_eq!(read("\u{a0}group.id\u{200b} = a").props, props(&[("group.id", "a")]));
    }

    #[test]
    fn warnings_name_line_and_setting_but_not_value() {
        for (content, location, remedy) in [
            ("name=a\ntopics.regex=shop\\.orders", "line 2: topics.regex: ", "write \\\\ for each"),
            ("\ntopics=orders   # all orders", "line 2: topics: ", "if they are a comment"),
            ("x=\"orders\"", "line 1: x: ", "surrounding quotes"),
            ("ssl.key.password=orders\\new", "line 1: ssl.key.password: ", "write \\\\ for each"),
            ("x=orders,\\\n#  b,\\\n  c", "line 1: x: ", "if they are a comment"),
            ("x=orders, \\\n# b,\\\n  c", "line 1: x: ", "if they are a comment"),
            ("a=1\nx=orders \\\nconnector.class=A", "line 2: x: ", "remove the backslash"),
            ("x=a\nb=1\nx=orders", "line 3: x: ", "also set on line 1"),
            ("a=1\nexport x=orders", "line 2: export: ", "write only the setting"),
            ("a=1\nx: >-\n  orders", "line 2: x: ", "on the same line as the name"),
            ("x=orders;", "line 1: x: ", "trailing comma or semicolon"),
        ] {
            let warnings = read(content).warnings;
            assert!(
                warnings.len() == 1 && warnings[0].starts_with(location) && warnings[0].contains(remedy),
                "{warnings:?}"
            );
            assert!(!warnings[0].contains("orders"), "{warnings:?}");
        }
        let warnings = read(b"price=12 \x80\n").warnings;
        assert!(warnings[0].starts_with("line 1: price: ") && warnings[0].contains("save it as UTF-8"), "{warnings:?}");
        let fine = "b=c:\\\\d\na=x\\:y\\=z\\n\nb=c:\\\\d\nc=a\\\n  b\n# a comment\nd=#1\nsasl.jaas.config=a\\n\\\n b";
        assert_eq!(read(fine).warnings, Vec::<String>::new());
        assert!(parse(b"\nfile=c:\\users").unwrap_err().starts_with("line 2: file: \\u must"));
    }

    /// Pasted PEM data must become one value. None of its lines may be parsed as a setting name, because names are
    /// logged.
    #[test]
    fn pasted_pem_keeps_its_lines() {
        const ONE: &str = "-----BEGIN X-----\nQUE=\n-----END X-----";
        let certificate = |after_name: &str| format!("# -----BEGIN nothing\na=1\npem={after_name}\nb=2\n");
        for (content, value) in [
            (certificate(ONE), ONE.to_owned()),
            (certificate(&ONE.replace('\n', "\r\n  ")), ONE.to_owned()),
            (certificate(&format!("\n{ONE}")), format!("\n{ONE}")),
            (certificate(&format!("{ONE}\n\n{ONE}")), format!("{ONE}\n\n{ONE}")),
            (certificate(&ONE.replace('\n', "\\n\\\n")), ONE.to_owned()),
            (certificate(&ONE.replace('\n', "\\n")), ONE.to_owned()),
            (certificate(&ONE.replace('\n', " ")), ONE.replace('\n', " ")),
        ] {
            assert_eq!(read(&content).props, props(&[("a", "1"), ("b", "2"), ("pem", &value)]), "{content}");
        }
        assert_eq!(read(format!("#pem={ONE}\nb=2")).props, props(&[("b", "2")]));
        assert!(parse(b"a=1\npem=-----BEGIN X-----\nQUE=\nb=2").unwrap_err().starts_with("line 2: "));
    }
}
