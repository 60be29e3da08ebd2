//! Parses `response.http.headers.config`, the rules that add HTTP headers to every REST response. The syntax is the
//! same as in Kafka Connect.

/// Headers that control message framing, which only the server may set.
const RESERVED_HEADERS: [&str; 3] = ["connection", "content-length", "transfer-encoding"];

/// A rule of `response.http.headers.config`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResponseHeader {
    /// A valid HTTP header name.
    pub name: String,
    /// The header value.
    pub content: HeaderContent,
    /// Whether the rule replaces earlier headers of the same name.
    pub replaces: bool,
}

/// The value of a header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HeaderContent {
    /// A fixed value in printable ASCII.
    Text(String),
    /// A date this many milliseconds after the time of the response.
    Date(i64),
}

/// Parses comma-separated rules. A rule that contains a comma must be quoted, and quotes inside it must be escaped with
/// a backslash.
pub fn parse(text: &str) -> Result<Vec<ResponseHeader>, String> {
    split_rules(text)?
        .iter()
        .map(|rule| parse_rule(rule).map_err(|reason| format!("{rule:?} is not a valid rule: {reason}")))
        .collect()
}

fn split_rules(text: &str) -> Result<Vec<String>, String> {
    let (mut rules, mut rest) = (Vec::new(), text.trim());
    while !rest.is_empty() {
        let (rule, after) = match rest.strip_prefix('"') {
            None => {
                let (rule, after) = rest.split_once(',').unwrap_or((rest, ""));
                (rule.to_owned(), after)
            }
            Some(quoted) => {
                let (rule, after) = read_quoted(quoted).ok_or("a quote is not closed")?;
                let after = after.trim_start();
                if !after.is_empty() && !after.starts_with(',') {
                    return Err("a comma must follow the closing quote".to_owned());
                }
                (rule, after.trim_start_matches(','))
            }
        };
        rules.extend(Some(rule.trim().to_owned()).filter(|rule| !rule.is_empty()));
        rest = after.trim_start();
    }
    Ok(rules)
}

/// Splits `text` at the closing quote. Returns the unescaped text before it, and the input after it.
fn read_quoted(text: &str) -> Option<(String, &str)> {
    let (mut rule, mut chars) = (String::new(), text.chars());
    loop {
        match chars.next()? {
            '"' => return Some((rule, chars.as_str())),
            '\\' => rule.push(chars.next()?),
            c => rule.push(c),
        }
    }
}

fn parse_rule(rule: &str) -> Result<ResponseHeader, &'static str> {
    let (action, header) = rule.split_once(char::is_whitespace).ok_or("expected a rule such as add NAME: VALUE")?;
    let is_action = |word: &str| action.eq_ignore_ascii_case(word);
    let (is_date, replaces) = (is_action("setDate") || is_action("addDate"), is_action("set") || is_action("setDate"));
    if !(is_date || replaces || is_action("add")) {
        return Err("the rule must start with set, add, setDate or addDate");
    }
    let (name, value) = header.split_once(':').ok_or("a colon must follow the header name")?;
    let (name, value) = (name.trim(), value.trim());
    let is_token_char = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c);
    if name.is_empty() || !name.chars().all(is_token_char) {
        return Err("the header name is empty or contains an invalid character");
    }
    if RESERVED_HEADERS.iter().any(|reserved| name.eq_ignore_ascii_case(reserved)) {
        return Err("only the server itself can set this header");
    }
    if value.is_empty() || !value.chars().all(|c| c == ' ' || c.is_ascii_graphic()) {
        return Err("the value must be printable ASCII");
    }
    let content = if is_date {
        HeaderContent::Date(value.parse().map_err(|_| "the value must be a number of milliseconds from now")?)
    } else {
        HeaderContent::Text(value.to_owned())
    };
    Ok(ResponseHeader { name: name.to_owned(), content, replaces })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_rules_parse_as_in_java() {
        let header = |name: &str, value: &str, replaces| ResponseHeader {
            name: name.to_owned(),
            content: HeaderContent::Text(value.to_owned()),
            replaces,
        };
        let rules =
            r#" "set Cache-Control: no-cache, no-store" ,add X-Frame-Options:DENY, SETDATE Expires: 31540000000"#;
        let expires = ResponseHeader { content: HeaderContent::Date(31_540_000_000), ..header("Expires", "", true) };
        let expected =
            [header("Cache-Control", "no-cache, no-store", true), header("X-Frame-Options", "DENY", false), expires];
        assert_eq!(parse(rules).unwrap(), expected);
        assert_eq!(parse(" , ").unwrap(), []);
        let policy = parse("add Content-Security-Policy: default-src https://a").unwrap();
        assert_eq!(policy, [header("Content-Security-Policy", "default-src https://a", false)]);
        let quotes = parse(r#"add X-A: "b", "add X-C: \"d, e\" \\", add X-F: g"#).unwrap();
        let expected = [("X-A", r#""b""#), ("X-C", r#""d, e" \"#), ("X-F", "g")];
        assert_eq!(quotes, expected.map(|(name, value)| header(name, value, false)));
        for (invalid, reason) in [
            ("X-A: b", "start with set"),
            ("add X-A", "colon"),
            ("add", "expected a rule"),
            ("add X A: b", "character"),
            ("add X-A:", "printable"),
            ("remove X-A: b", "start with set"),
            ("addDate X-A: soon", "milliseconds"),
            ("add Content-Length: 1", "server itself"),
            ("\"add X-A: b", "not closed"),
            (r#""add X-A: b\""#, "not closed"),
            ("\"add X-A: b\" x", "comma"),
        ] {
            let error = parse(invalid).unwrap_err();
            assert!(error.contains(reason), "{invalid}: {error}");
        }
    }
}
