//! Warns about values that are probably not what the user intended, whether they come from files, requests or
//! environment variables. Warnings never quote a value, because it may be secret.

use std::collections::BTreeMap;

use super::client_settings::is_secret;
use super::list::elements;
use super::{names, properties};

/// The maximum number of warnings for one JSON config.
const WARNINGS_MAX: usize = 20;

/// The warning for an unnecessary escape in a properties file.
pub(crate) const BACKSLASH_WARNING: &str =
    "a backslash is dropped because the next character needs no escaping; write \\\\ for each literal backslash";

/// The warning for non-ASCII characters in a file that is not UTF-8.
pub(crate) const ENCODING_WARNING: &str = "non-ASCII characters may be wrong because the file is not valid UTF-8 and \
                                           is read as ISO-8859-1; save it as UTF-8";

/// The warning for a line with a word before the setting, such as `export` or a list dash.
pub(crate) const LEADING_WORD_WARNING: &str = "a setting name ends at the first space, and the rest of the line is the \
                                               value; write only the setting, as name=value";

/// The warning for a trailing backslash that turns the next setting into part of this value.
const SWALLOWED_SETTING_WARNING: &str = "this line ends with a backslash, so the next line, which appears to be a \
                                         setting, becomes part of the value; remove the backslash, or write \\\\ for a \
                                         literal one";
const BROKEN_CONTINUATION_WARNING: &str = "the value ends early because whitespace follows the backslash at the end of \
                                           a line; remove the whitespace to continue the value on the next line";
const YAML_BLOCK_WARNING: &str = "the following lines use YAML syntax and are not part of the value; put the value on \
                                  the same line as the name, and separate list items with commas";

const COMMENT_WARNING: &str = "the # and the text after it are part of the value; remove them if they are a comment";
const SEPARATOR_WARNING: &str =
    "the trailing comma or semicolon is part of the value; remove it unless the value is a list";
const QUOTES_WARNING: &str = "the surrounding quotes are part of the value; remove them";
const INVISIBLE_WARNING: &str = "the value contains an invisible character, such as a no-break space; remove it or \
                                 replace it with a regular space";
const DASH_WARNING: &str = "the value contains a typographic dash; replace it with - if you meant a hyphen";
const HOME_WARNING: &str = "~ is not expanded to the home directory; use the full path";
const VARIABLE_WARNING: &str = "${NAME} is not expanded to an environment variable; write the value itself, or use \
                        ${PROVIDER:NAME} with a provider from config.providers";
const CONTROL_WARNING: &str = "the value contains a control character, possibly from an escape such as \\t or \\n; \
     remove it, or write \\\\ for each literal backslash";

/// The warning for a converter setting in a connector config that does not set the converter itself.
const NO_CONVERTER_WARNING: &str = "this setting has no effect because the connector uses the worker's converter and \
                                    its settings; set the converter class in the connector config too";

/// The settings that select a connector's converters.
const CONVERTERS: [&str; 3] = ["header.converter", "key.converter", "value.converter"];

/// The quotes that word processors and web pages substitute for `"` and `'`.
pub(crate) const TYPOGRAPHIC_QUOTES: [char; 6] =
    ['\u{201c}', '\u{201d}', '\u{201e}', '\u{2018}', '\u{2019}', '\u{201a}'];

/// The marker that starts a PEM block.
pub(crate) const PEM_BEGIN: &str = "-----BEGIN ";

/// The setting whose syntax requires quotes around a rule that contains a comma.
const QUOTED_RULES_SETTING: &str = "response.http.headers.config";

/// Returns whether a value is PEM or JAAS data, which have their own backslash rules.
pub(crate) fn is_pem_or_jaas(name: &str, value: &str) -> bool {
    name.ends_with("jaas.config") || value.contains(PEM_BEGIN)
}

/// Returns warnings about the values in a JSON connector config. Each warning names its setting.
pub fn for_settings(settings: &BTreeMap<String, Option<String>>) -> Vec<String> {
    value_warnings(settings).map(describe).collect()
}

fn value_warnings(settings: &BTreeMap<String, Option<String>>) -> impl Iterator<Item = (&str, &'static str)> {
    let non_null = settings.iter().filter_map(|(name, value)| Some((name.as_str(), value.as_ref()?)));

    non_null.flat_map(|(name, value)| for_value(name, value).map(move |warning| (name, warning))).take(WARNINGS_MAX)
}

pub(crate) fn describe((name, warning): (&str, &str)) -> String {
    format!("{}: {warning}", names::printable(name, None))
}

/// Like [`for_settings`], but for a complete connector config, so it also reports converter settings that have no
/// effect.
pub fn for_connector(settings: &BTreeMap<String, Option<String>>) -> Vec<String> {
    connector_warnings(settings).map(describe).collect()
}

/// Like [`for_connector`], but returns each setting's name and its warning separately.
pub(crate) fn connector_warnings(
    settings: &BTreeMap<String, Option<String>>,
) -> impl Iterator<Item = (&str, &'static str)> {
    let unset_converters = CONVERTERS.into_iter().filter(|converter| !settings.contains_key(*converter));
    let ineffective = unset_converters.filter_map(|converter| {
        let has_converter_prefix =
            |name: &&String| name.strip_prefix(converter).is_some_and(|rest| rest.starts_with('.'));
        settings.keys().find(has_converter_prefix).map(|name| (name.as_str(), NO_CONVERTER_WARNING))
    });
    ineffective.chain(value_warnings(settings))
}

/// Returns warnings about a value, regardless of where it came from.
pub(crate) fn for_value(name: &str, value: &str) -> impl Iterator<Item = &'static str> {
    let checks = [
        (has_comment(value), COMMENT_WARNING),
        (name != QUOTED_RULES_SETTING && is_quoted(value) && !is_expression(name, value), QUOTES_WARNING),
        (has_invisible(value), INVISIBLE_WARNING),
        (has_typographic_dash(value), DASH_WARNING),
        (elements(value).any(|path| path.starts_with("~/")), HOME_WARNING),
        (has_variable(value), VARIABLE_WARNING),
        (!is_secret(name) && ends_in_separator(value), SEPARATOR_WARNING),
        (has_stray_control(name, value), CONTROL_WARNING),
    ];
    checks.into_iter().filter(|(applies, _)| *applies).map(|(_, warning)| warning)
}

/// Returns a warning about the line continuations of a value. `lines` holds the rest of the file, starting with the
/// line that has the setting's name.
pub(crate) fn for_continuations(lines: &[&str]) -> Option<&'static str> {
    let is_continued = |line: &str| (line.len() - line.trim_end_matches('\\').len()) % 2 == 1;
    let [first, second, ..] = lines else { return None };
    if is_yaml_block(first, second) {
        return Some(YAML_BLOCK_WARNING);
    }
    if is_continued(first) && has_one_word_value(first.trim_end_matches('\\')) && looks_like_setting(second) {
        return Some(SWALLOWED_SETTING_WARNING);
    }
    for pair in lines.windows(2) {
        let (line, next) = (pair[0], pair[1].trim_start());
        if !is_continued(line) {
            let is_next_indented = next.len() < pair[1].len();
            let is_cut_off = is_continued(line.trim_end()) && is_next_indented && !next.is_empty();
            return is_cut_off.then_some(BROKEN_CONTINUATION_WARNING);
        }
        if next.starts_with('#') {
            return Some(COMMENT_WARNING);
        }
    }
    None
}

/// Returns whether a line has a word before its `name=value`, as in `export name=value`. That word would be parsed as
/// the name.
pub(crate) fn has_leading_word(line: &str) -> bool {
    let (name, _) = properties::split(line);
    let after = &line[name.len()..];
    after.starts_with([' ', '\t']) && looks_like_setting(after.trim_start())
}

/// Returns whether the value continues on the following lines as a YAML block scalar or list.
fn is_yaml_block(line: &str, next: &str) -> bool {
    let (_, value) = properties::split(line.trim_start());
    let value = value.trim();
    let is_block_scalar = matches!(value, "|" | "|-" | "|+" | ">" | ">-" | ">+") && next.starts_with([' ', '\t']);
    is_block_scalar && !next.trim().is_empty() || value.is_empty() && next.trim_start().starts_with("- ")
}

/// Returns whether the value on a line is a single word. A value with several words may be an SQL query, whose next
/// line, such as `c=1`, can look like a setting without being one.
fn has_one_word_value(line: &str) -> bool {
    let (_, value) = properties::split(line.trim_start());
    let value = value.trim_end();
    let mut from_end = value.chars().rev();
    // After an escaped line break, the value may legitimately contain a line that resembles a setting.
    let ends_in_word = from_end.next().is_some_and(char::is_alphanumeric) && from_end.next() != Some('\\');
    ends_in_word && !value.contains(char::is_whitespace)
}

/// Returns whether a line is an unindented `name=value`. Trailing `=` padding, as in base64, does not count.
fn looks_like_setting(line: &str) -> bool {
    line.split_once('=').is_some_and(|(name, value)| {
        let is_name_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        let is_name = name.starts_with(|c: char| c.is_ascii_alphabetic()) && name.trim_end().chars().all(is_name_char);
        is_name && !value.trim_start_matches('=').is_empty()
    })
}

/// Returns whether an unescaped backslash precedes a character that matches `is_match`.
pub(crate) fn has_escape(text: &str, is_match: impl Fn(char) -> bool) -> bool {
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        if c == '\\' && chars.next().is_some_and(&is_match) {
            return true;
        }
    }
    false
}

/// Returns whether text decoded as ISO-8859-1 was probably written in another encoding. Either its non-ASCII bytes form
/// valid UTF-8, or it contains C1 control characters, which Windows code pages use for letters and quotes.
pub(crate) fn is_probably_not_latin1(text: &str) -> bool {
    let bytes: Vec<u8> = text.chars().filter_map(|c| u8::try_from(c).ok()).collect();
    text.contains(|c: char| ('\u{80}'..='\u{9f}').contains(&c))
        || !text.is_ascii() && std::str::from_utf8(&bytes).is_ok()
}

/// Returns whether a character is invisible and not ordinary ASCII whitespace.
pub(crate) fn is_invisible(c: char) -> bool {
    !c.is_ascii() && c.is_whitespace()
        || matches!(c, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}'..='\u{2064}' | '\u{feff}')
        || is_bidi_control(c)
}

/// Returns whether a character is a bidirectional control. Windows prepends such a character to copied paths.
fn is_bidi_control(c: char) -> bool {
    matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Returns whether a `#` appears to start a comment. It must be outside quotes and follow whitespace, or start the
/// value and precede whitespace. A letter must come later, because `#` also stands for a digit in number formats.
fn has_comment(value: &str) -> bool {
    let is_blank = |c: char| c == ' ' || c == '\t';
    let (mut previous, mut in_quotes) = (None, false);
    let mut chars = value.chars().peekable();
    while let Some(c) = chars.next() {
        let is_separated = previous.map_or_else(|| chars.peek().copied().is_some_and(is_blank), is_blank);
        if c == '#' && is_separated && !in_quotes {
            return chars.any(char::is_alphabetic);
        }
        in_quotes ^= c == '"';
        previous = Some(c);
    }
    false
}

/// Returns whether the value is a single word followed by a comma or semicolon, as in JSON or source code.
fn ends_in_separator(value: &str) -> bool {
    let separators = [',', ';'];
    value.trim_end().strip_suffix(separators).is_some_and(|word| {
        let is_single = !word.contains(separators) && !word.contains(char::is_whitespace);
        is_single && word.ends_with(char::is_alphanumeric)
    })
}

fn is_quoted(value: &str) -> bool {
    let mut inner = value.trim().chars();
    let ends = (inner.next(), inner.next_back());
    let is_quote = |c: char| matches!(c, '"' | '\'') || TYPOGRAPHIC_QUOTES.contains(&c);
    matches!(ends, (Some(first), Some(last)) if is_quote(first) && is_quote(last))
}

/// Returns whether the quotes at the ends of a value probably belong to the string literals of an expression, as in the
/// topics `'archive'` and `"eu-" + topic + "-copy"`.
fn is_expression(name: &str, value: &str) -> bool {
    let is_of_step = name.starts_with("transforms.") || name.starts_with("predicates.");
    let has_several_literals = ['"', '\''].iter().any(|&it| value.starts_with(it) && value.matches(it).count() > 2);

    match name.rsplit('.').next().filter(|_| is_of_step) {
        Some("topic") => has_several_literals || value.starts_with('\''),
        Some("filter" | "condition") => has_several_literals,
        _ => false,
    }
}

/// Returns whether the value contains an invisible character. Joiners and direction marks are allowed except at either
/// end.
fn has_invisible(value: &str) -> bool {
    let is_joiner_or_direction_mark = |c: char| matches!(c, '\u{200c}'..='\u{200f}') || is_bidi_control(c);
    value.starts_with(is_invisible)
        || value.ends_with(is_invisible)
        || value.contains(|c: char| is_invisible(c) && !is_joiner_or_direction_mark(c))
}

/// Returns whether a typographic dash appears where only a hyphen makes sense: at the start of an option or inside a
/// name.
fn has_typographic_dash(value: &str) -> bool {
    let is_dash = |c: char| matches!(c, '\u{2010}'..='\u{2015}' | '\u{2212}');
    let is_option = |word: &str| word.starts_with(is_dash) && word.ends_with(|c: char| c.is_ascii_alphanumeric());
    let is_name = !value.contains(char::is_whitespace) && value.starts_with(|c: char| c.is_ascii_alphabetic());
    is_name && value.contains(is_dash) || value.split_whitespace().any(is_option)
}

/// Returns whether the value contains `${NAME}` with an uppercase name. Lowercase names are not reported, because
/// plugins use them for their own placeholders.
fn has_variable(value: &str) -> bool {
    let is_name_char = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_';
    let is_name = |name: &str| name.starts_with(|c: char| c.is_ascii_uppercase()) && name.chars().all(is_name_char);
    value.split("${").skip(1).any(|rest| rest.split_once('}').is_some_and(|(name, _)| is_name(name)))
}

/// Returns whether the value contains a control character that is probably unintended. In a secret, any control
/// character counts. In other values, tabs and line breaks count only if they split a word, like the `\t` in
/// `DOMAIN\tom`. A value without letters or digits may be a delimiter and is exempt.
fn has_stray_control(name: &str, value: &str) -> bool {
    if is_pem_or_jaas(name, value) || !value.contains(char::is_alphanumeric) {
        return false;
    }
    let is_unusual = |c: char| c.is_ascii_control() && !matches!(c, '\t' | '\n' | '\r');
    if is_secret(name) {
        value.contains(char::is_control)
    } else {
        value.contains(is_unusual) || is_word_split_by_control(value)
    }
}

/// Returns whether the only whitespace in a value is a tab or line break between letters or digits.
fn is_word_split_by_control(value: &str) -> bool {
    let is_word_char = |c: char| c.is_alphanumeric() || c == ':';
    value.split_once(['\t', '\n', '\r']).is_some_and(|(before, after)| {
        let has_blank = before.contains(char::is_whitespace) || after.contains(char::is_whitespace);
        before.ends_with(is_word_char) && after.starts_with(is_word_char) && !has_blank
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suspicious_values_are_detected() {
        for (value, warning) in [
            ("orders   # all orders", COMMENT_WARNING),
            ("orders\t#all", COMMENT_WARNING),
            ("# none", COMMENT_WARNING),
            ("\"orders\"", QUOTES_WARNING),
            ("'orders' ", QUOTES_WARNING),
            ("\u{201e}orders\u{201c}", QUOTES_WARNING),
            ("orders\u{a0}", INVISIBLE_WARNING),
            ("\u{200b}orders", INVISIBLE_WARNING),
            ("select\u{a0}* from a", INVISIBLE_WARNING),
            // Copied from Windows and from a PDF.
            ("\u{202a}C:/data/orders.csv", INVISIBLE_WARNING),
            ("connect-con\u{ad}figs", INVISIBLE_WARNING),
            ("shop\u{2013}orders", DASH_WARNING),
            ("\u{2013}Xmx1g", DASH_WARNING),
            ("~/ca.pem", HOME_WARNING),
            ("/opt/plugins,~/plugins", HOME_WARNING),
            ("${DB_PASSWORD}", VARIABLE_WARNING),
            ("jdbc:x://${HOST}/orders", VARIABLE_WARNING),
            ("shop-configs;", SEPARATOR_WARNING),
            ("/var/offsets, ", SEPARATOR_WARNING),
            ("DOMAIN\tom", CONTROL_WARNING),
            ("\u{8}orders", CONTROL_WARNING),
        ] {
            assert_eq!(for_value("x", value).collect::<Vec<_>>(), [warning], "{value}");
        }
        assert_eq!(for_value("ssl.key.password", "a b\n").collect::<Vec<_>>(), [CONTROL_WARNING]);
        assert_eq!(for_value("ssl.key.password", "hunter2;").next(), None);
        assert_eq!(for_value(QUOTED_RULES_SETTING, "\"set Cache-Control: no-cache, no-store\"").next(), None);
        for value in ["", "orders", "a#b", "#fff", "'", "it's", "x required p=\"a #b\";", "caf\u{e9}", "a b "] {
            assert_eq!(for_value("x", value).next(), None, "{value}");
        }
        // Patterns, delimiters, multi-line values and a joined emoji are not mistakes.
        for value in [
            "room ##",
            ";",
            "select a from b;",
            "a:1,b:2,",
            "\t",
            "\u{1}",
            ",\n",
            "select a\nfrom b",
            "\u{1f469}\u{200d}\u{1f4bb}",
            "orders \u{2013} all of 2019\u{2013}2020",
            "a~/b",
            "${topic}-${timestamp} $1 ${1}",
            "${env:HOST}",
        ] {
            assert_eq!(for_value("x", value).next(), None, "{value:?}");
        }
    }

    #[test]
    fn literals_of_expressions_are_not_surrounding_quotes() {
        for (name, value, warnings) in [
            ("transforms.a.topic", "'archive'", 0),
            ("transforms.a.topic", r#""eu-" + topic + "-copy""#, 0),
            ("predicates.a.condition", "'id' in value && value.op == 'c'", 0),
            ("transforms.a.filter", r#""value.op == 'c'""#, 1),
            ("topic", "'archive'", 1),
        ] {
            assert_eq!(for_value(name, value).count(), warnings, "{value}");
        }
    }

    #[test]
    fn accidental_continuations_are_detected() {
        for (lines, warning) in [
            (&["topics=orders \\", "connector.class=A"][..], SWALLOWED_SETTING_WARNING),
            (&["  file=C:\\\\data\\", "topic = orders"], SWALLOWED_SETTING_WARNING),
            (&["x=a:1,\\", "  b:2,\\", "#  c:3,\\", "  d:4"], COMMENT_WARNING),
            (&["x=a,\\", "  b,\\\t", "  c"], BROKEN_CONTINUATION_WARNING),
            (&["x: >-", "  a"], YAML_BLOCK_WARNING),
            (&["x:", "- a"], YAML_BLOCK_WARNING),
        ] {
            assert_eq!(for_continuations(lines), Some(warning), "{lines:?}");
        }
        for lines in [
            &["x=a"][..],
            &["x=a\\"],
            &["x=a\\\\", "y=b"],
            &["x=a=1,\\", "b=2"],
            &["x=a=1\\n\\", "b=2"],
            &["x=QUJD\\", "QQ=="],
            &["x=select a from b where \\", "c=1"],
            &["x=a\\ ", "y=b"],
            &["x=a,\\", "  b", "# a comment"],
            &["x=|", "y=b"],
            &["x=|", "  "],
            &["x:", "  y: b"],
        ] {
            assert_eq!(for_continuations(lines), None, "{lines:?}");
        }
    }

    #[test]
    fn leading_words_are_detected() {
        for line in ["export a.b=c", "- A_B=c", "set  a = c", "group id=c"] {
            assert!(has_leading_word(line), "{line}");
        }
        for line in ["a=b=c", "a = b=c", "a b", "a: b=c", "jaas x.Y required u=a;", "url jdbc:x://h/d?u=a", "a", "a b="]
        {
            assert!(!has_leading_word(line), "{line}");
        }
    }

    #[test]
    fn json_warnings_name_setting_and_omit_value() {
        let settings = |count: usize, value: Option<&str>| -> BTreeMap<String, Option<String>> {
            (0..count).map(|number| (format!("x.{number}"), value.map(str::to_owned))).collect()
        };
        assert_eq!(for_settings(&settings(1, Some("\u{201c}hunter\u{201d}"))), [format!("x.0: {QUOTES_WARNING}")]);
        assert_eq!(for_settings(&settings(2, None)), Vec::<String>::new());
        assert_eq!(for_settings(&settings(WARNINGS_MAX + 1, Some("'hunter'"))).len(), WARNINGS_MAX);
    }

    #[test]
    fn converter_settings_without_converter_warn() {
        let warnings = |names: &[&str]| {
            let settings = names.iter().map(|name| ((*name).to_owned(), Some("false".to_owned())));
            for_connector(&settings.collect())
        };
        let setting = "value.converter.schemas.enable";
        assert_eq!(warnings(&[setting, "key.converters"]), [format!("{setting}: {NO_CONVERTER_WARNING}")]);
        assert_eq!(warnings(&[setting, "value.converter"]), Vec::<String>::new());
    }

    #[test]
    fn backslashes_count_in_pairs() {
        let is_dot = |c: char| c == '.';
        assert!(has_escape(r"shop\.orders", is_dot) && has_escape(r"a\\\.", is_dot));
        assert!(!has_escape(r"shop\\.orders", is_dot) && !has_escape(r"a.\", is_dot));
    }

    #[test]
    fn latin1_is_distinguished_from_other_encodings() {
        for (bytes, is_suspicious) in [
            (&b"caf\xe9"[..], false),
            (b"plain", false),
            (b"\x93quoted\x94", true),
            (b"12 \x80", true),
            (b"K\xc3\xbcche", true),
        ] {
            let text: String = bytes.iter().copied().map(char::from).collect();
            assert_eq!(is_probably_not_latin1(&text), is_suspicious, "{text:?}");
        }
    }
}
