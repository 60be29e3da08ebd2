//! Translates Java regular expressions to Rust syntax.

use std::borrow::Cow;

/// The characters matched by Java's `\h`, in character class syntax.
const HORIZONTAL_WHITESPACE: &str = r"\t\u{20}\u{a0}\u{1680}\u{180e}\u{2000}-\u{200a}\u{202f}\u{205f}\u{3000}";
/// The characters matched by Java's `\v`, in character class syntax.
const VERTICAL_WHITESPACE: &str = r"\u{a}-\u{d}\u{85}\u{2028}\u{2029}";
/// The `\p{...}` names that match only ASCII characters in Java. The Rust regex crates either match a larger set for
/// these names or reject them. Each name is therefore translated to its POSIX class, such as `[:alnum:]`, which matches
/// the same characters as Java.
const ASCII_SETS: [&str; 13] = [
    "ASCII", "Alnum", "Alpha", "Blank", "Cntrl", "Digit", "Graph", "Lower", "Print", "Punct", "Space", "Upper",
    "XDigit",
];

/// Translates a Java regular expression for the `regex` and `fancy-regex` crates.
///
/// Constructs that those crates lack or interpret differently are expanded. Everything else is copied unchanged, even
/// if the crates will reject it. Returns an error for syntax that Java rejects but the crates would accept.
pub fn rust_pattern(java: &str) -> Result<String, String> {
    let mut pattern = String::with_capacity(java.len());
    let (mut rest, mut open_classes, mut is_after_set) = (java, 0_usize, false);
    while let Some(character) = rest.chars().next() {
        let was_after_set = std::mem::take(&mut is_after_set);
        let length = match character {
            '\\' => {
                let (length, is_set) = write_escape(&mut pattern, rest);
                rest = &rest[length..];
                is_after_set = is_set;
                continue;
            }
            '[' => {
                open_classes += 1;
                class_opening_len(rest)
            }
            ']' => {
                open_classes = open_classes.saturating_sub(1);
                1
            }
            // A range cannot start with a character set, so this `-` is a literal.
            '-' if was_after_set && open_classes > 0 => {
                pattern.push('\\');
                1
            }
            '{' if open_classes == 0 && !rest[1..].starts_with(|next: char| next.is_ascii_digit()) => {
                return Err("a { must be followed by a repetition count; use \\{ to match a literal brace".to_owned());
            }
            other => other.len_utf8(),
        };
        pattern.push_str(&rest[..length]);
        rest = &rest[length..];
    }
    Ok(pattern)
}

/// Compiles a Java pattern that must match a whole text, as in `Matcher.matches`. `compile` gets Rust's syntax.
///
/// # Errors
///
/// Returns the reason why the pattern cannot be translated or compiled.
pub fn whole_pattern<T, E: ToString>(java: &str, compile: impl Fn(&str) -> Result<T, E>) -> Result<T, String> {
    let pattern = rust_pattern(java)?;

    // The pattern is compiled by itself first, because `a)|(b` would become valid inside the group.
    compile(&pattern).and_then(|_| compile(&format!(r"\A(?:{pattern})\z"))).map_err(|error| error.to_string())
}

/// Returns the length of the opening of a character class: the `[`, an optional `^` and an optional `]`, which is a
/// literal in this position.
fn class_opening_len(text: &str) -> usize {
    let length = if text.starts_with("[^") { 2 } else { 1 };
    length + usize::from(text[length..].starts_with(']'))
}

/// Translates the escape sequence at the start of `text`. Returns its length in `text` and whether it denotes a
/// character set, as `\d` and `\p{L}` do.
fn write_escape(pattern: &mut String, text: &str) -> (usize, bool) {
    let after_backslash = &text[1..];
    let Some(letter) = after_backslash.chars().next() else {
        pattern.push('\\');
        return (1, false);
    };
    if letter == 'Q' {
        let (quoted, terminator_len) =
            after_backslash[1..].split_once("\\E").map_or((&after_backslash[1..], 0), |(quoted, _)| (quoted, 2));
        pattern.extend(quoted.chars().flat_map(char::escape_unicode));
        return (2 + quoted.len() + terminator_len, false);
    }
    // Java does not allow braces after `\u`, `\U` or `\b`. They are accepted here because existing connector patterns
    // use them.
    let is_braced = matches!(letter, 'p' | 'P' | 'x' | 'u' | 'U' | 'b') && after_backslash[1..].starts_with('{');
    let braced_len = after_backslash.find('}').filter(|_| is_braced).map(|end| end + 2);
    let length = braced_len.unwrap_or(1 + letter.len_utf8());
    let Some(set) = class_for_escape(&after_backslash[..length - 1]) else {
        pattern.push_str(&text[..length]);
        return (length, matches!(letter, 'p' | 'P'));
    };
    let negation = if letter.is_ascii_uppercase() { "^" } else { "" };
    pattern.extend(["[", negation, &*set, "]"]);
    (length, true)
}

/// Returns the contents of the character class for an escape, such as `[:digit:]` for `d`. An upper-case letter negates
/// the class, but that is left to the caller.
/// Returns `None` if the escape is not a character set or needs no translation.
fn class_for_escape(escape: &str) -> Option<Cow<'static, str>> {
    Some(match escape {
        "d" | "D" => "[:digit:]".into(),
        "h" | "H" => HORIZONTAL_WHITESPACE.into(),
        "s" | "S" => "[:space:]".into(),
        "v" | "V" => VERTICAL_WHITESPACE.into(),
        "w" | "W" => "[:word:]".into(),
        _ => {
            let name = escape.strip_prefix(['p', 'P'])?.strip_prefix('{')?.strip_suffix('}')?;
            ASCII_SETS.contains(&name).then(|| format!("[:{}:]", name.to_ascii_lowercase()))?.into()
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compatible_syntax_is_unchanged() {
        for pattern in [
            "",
            "(?<name>.*)-[a-z_-]{2,}+",
            r"\p{Lu}\x{6d}\pL-\.[^]{a-]",
            r"caf\u{e9}\b{end}",
            r"[[a-z]&&[^x]]-\\Q",
            "größe\\ä",
            "[",
            r"a\",
        ] {
            assert_eq!(rust_pattern(pattern).unwrap(), pattern);
        }
    }

    #[test]
    fn incompatible_syntax_is_expanded() {
        for (java, expected) in [
            (r"[\w-.]+[^\p{L}-]", r"[[[:word:]]\-.]+[^\p{L}\-]"),
            (r"\d+\S-\p{XDigit}{8}", r"[[:digit:]]+[^[:space:]]-[[:xdigit:]]{8}"),
            (r"[^\P{Alnum}-]", r"[^[^[:alnum:]]\-]"),
            (r"\Qa.\E{2}\Q]", r"\u{61}\u{2e}{2}\u{5d}"),
            (r"[\Q-\E-a]", r"[\u{2d}-a]"),
            (r"\v", r"[\u{a}-\u{d}\u{85}\u{2028}\u{2029}]"),
            (r"[\V-]", r"[[^\u{a}-\u{d}\u{85}\u{2028}\u{2029}]\-]"),
            (r"\H", r"[^\t\u{20}\u{a0}\u{1680}\u{180e}\u{2000}-\u{200a}\u{202f}\u{205f}\u{3000}]"),
        ] {
            assert_eq!(rust_pattern(java).unwrap(), expected);
        }
    }

    #[test]
    fn brace_without_count_is_rejected() {
        for pattern in ["{topic}", "a{,3}", "a{", r"[a]{b"] {
            assert!(rust_pattern(pattern).unwrap_err().contains("a { must be followed by"), "{pattern}");
        }
    }
}
