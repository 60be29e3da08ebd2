//! Parses `sasl.jaas.config` (`Module flag name="value" ... ;`) the way Kafka's `JaasConfig` does with Java's
//! `StreamTokenizer`.
//!
//! Sections of a JAAS file use the same syntax. The input contains a password, so errors never quote it.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

use crate::properties::unescape;
use crate::warnings::{TYPOGRAPHIC_QUOTES, has_escape};

/// A client's single login module.
#[derive(PartialEq, Eq)]
pub struct LoginModule {
    /// The class name.
    pub class: String,
    /// The module options. The last value of a repeated option wins.
    pub options: BTreeMap<String, String>,
    /// Whether a backslash was dropped or interpreted as an escape, as Java does with `DOMAIN\user`.
    pub drops_backslash: bool,
}

#[derive(PartialEq, Eq)]
enum Token {
    /// A bare or quoted word.
    Word(String),
    /// An unquoted number, which Java does not accept as a string.
    Number,
    /// Any other character.
    Symbol(char),
}

/// Parses a login module. If that fails, retries after removing properties-file escapes. Values written for Kafka
/// Connect container images often have such escapes, because those images copy environment variables into a properties
/// file.
pub fn parse(text: &str) -> Result<LoginModule, &'static str> {
    let text = &*crate::text::decode_lossy(text.as_bytes());
    parse_module(text).or_else(|reason| unescape(text).and_then(|text| parse_module(&text).ok()).ok_or(reason))
}

fn parse_module(text: &str) -> Result<LoginModule, &'static str> {
    let mut tokens = Tokens(text.chars().peekable());
    let Some(Token::Word(class)) = tokens.next() else { return Err("the value must start with a login module class") };
    let options = read_options(&mut tokens)?;
    match tokens.next() {
        None => Ok(LoginModule { class, options, drops_backslash: has_escape(text, char::is_alphanumeric) }),
        Some(_) => Err("only one login module is allowed"),
    }
}

/// The class and the options of a login module in a JAAS file.
pub type SectionEntry = (String, BTreeMap<String, String>);

/// Returns the single login module in a JAAS file section.
pub fn parse_section(text: &str, section_name: &str) -> Result<SectionEntry, &'static str> {
    let modules = <[SectionEntry; 1]>::try_from(parse_modules(text, section_name)?);

    modules.map(|[module]| module).map_err(|_| "the section contains more than one login module")
}

/// Returns the login modules in a JAAS file section (`NAME { MODULE ...; };`). There is at least one.
pub fn parse_modules(text: &str, section_name: &str) -> Result<Vec<SectionEntry>, &'static str> {
    let mut tokens = Tokens(text.chars().peekable());
    while let Some(token) = tokens.next() {
        let (Token::Word(name), Some(Token::Symbol('{'))) = (token, tokens.next()) else {
            return Err("a section must start with its name followed by {");
        };
        let mut modules = Vec::new();
        let closing_tokens = loop {
            match tokens.next() {
                Some(Token::Word(class)) => modules.push((class, read_options(&mut tokens)?)),
                other => break (other, tokens.next()),
            }
        };
        if closing_tokens != (Some(Token::Symbol('}')), Some(Token::Symbol(';'))) {
            return Err("a section must end with };");
        }
        if name == section_name {
            return if modules.is_empty() { Err("the section contains no login module") } else { Ok(modules) };
        }
    }
    Err("no such section exists")
}

/// Reads the control flag and options that follow a login module's class name.
fn read_options(tokens: &mut Tokens) -> Result<BTreeMap<String, String>, &'static str> {
    match tokens.next() {
        Some(Token::Word(flag)) if CONTROL_FLAGS.iter().any(|known| flag.eq_ignore_ascii_case(known)) => {}
        Some(Token::Symbol('{')) => {
            return Err(
                "the value is a whole JAAS file section; remove its first line with the { and its last one with the }",
            );
        }
        _ => return Err("required, requisite, sufficient or optional must follow the login module class"),
    }
    let mut options = BTreeMap::new();
    loop {
        match tokens.next() {
            Some(Token::Symbol(';')) => return Ok(options),
            Some(Token::Word(name)) => match (tokens.next(), tokens.next()) {
                (Some(Token::Symbol('=')), Some(Token::Word(value))) => {
                    options.insert(name, value);
                }
                (Some(Token::Symbol('=')), Some(Token::Symbol(c))) if TYPOGRAPHIC_QUOTES.contains(&c) => {
                    return Err("the value contains typographic quotes; use \" or ' around option values");
                }
                (Some(Token::Symbol('=')), Some(Token::Number)) => {
                    return Err("a value that starts with a digit, a dot or a minus sign must be quoted");
                }
                _ => {
                    return Err(
                        "an option has no value; write options as name=\"value\" and escape quotes in the value as \
                         \\\"",
                    );
                }
            },
            Some(_) => {
                return Err(
                    "unexpected text between options; write options as name=\"value\" and escape quotes in the \
                     value as \\\"",
                );
            }
            None => {
                return Err(
                    "the final semicolon is missing or a quote is not closed on its line; in a properties file, \
                     every line of the value except the last must end with a backslash",
                );
            }
        }
    }
}

const CONTROL_FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

struct Tokens<'a>(Peekable<Chars<'a>>);

impl Iterator for Tokens<'_> {
    type Item = Token;

    fn next(&mut self) -> Option<Token> {
        loop {
            match self.0.next()? {
                c if c <= ' ' => {}
                '/' => self.skip_comment(),
                quote @ ('"' | '\'') => return Some(Token::Word(self.read_quoted(quote))),
                c if TYPOGRAPHIC_QUOTES.contains(&c) => return Some(Token::Symbol(c)),
                c if is_number_part(c) => {
                    while self.0.next_if(|&c| is_number_part(c)).is_some() {}
                    return Some(Token::Number);
                }
                c if is_word_part(c) => {
                    let mut word = String::from(c);
                    while let Some(c) = self.0.next_if(|&c| is_word_part(c)) {
                        word.push(c);
                    }
                    return Some(Token::Word(word));
                }
                c => return Some(Token::Symbol(c)),
            }
        }
    }
}

impl Tokens<'_> {
    /// Skips a line comment or a `/* */` comment. The leading slash has already been consumed.
    fn skip_comment(&mut self) {
        if self.0.next_if_eq(&'*').is_some() {
            let mut last = ' ';
            for c in self.0.by_ref() {
                if last == '*' && c == '/' {
                    return;
                }
                last = c;
            }
        } else {
            while self.0.next_if(|&c| c != '\n' && c != '\r').is_some() {}
        }
    }

    /// Reads a quoted string after its opening quote. As in Java, a line break also ends the string.
    fn read_quoted(&mut self, quote: char) -> String {
        let mut text = String::new();
        while let Some(c) = self.0.next_if(|&c| c != '\n' && c != '\r') {
            match c {
                c if c == quote => break,
                '\\' => text.extend(self.read_escape()),
                c => text.push(c),
            }
        }
        text
    }

    fn read_escape(&mut self) -> Option<char> {
        Some(match self.0.next()? {
            'a' => '\u{7}',
            'b' => '\u{8}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\u{b}',
            // An octal escape has up to three digits, or two if the first is above 3, so it never exceeds 255.
            first @ '0'..='7' => {
                let mut code = first as u8 - b'0';
                let remaining_digits = if first <= '3' { 2 } else { 1 };
                for _ in 0..remaining_digits {
                    let Some(digit) = self.0.next_if(|c| ('0'..='7').contains(c)) else { break };
                    code = code * 8 + (digit as u8 - b'0');
                }
                char::from(code)
            }
            other => other,
        })
    }
}

fn is_number_part(c: char) -> bool {
    c.is_ascii_digit() || c == '.' || c == '-'
}

fn is_word_part(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '$' | '-' | '.') || c >= '\u{a0}'
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asserts that the parse result (the class and `name=value` options joined by `|`, or the error) starts with
    /// `expected`.
    fn check(text: &str, expected: &str) {
        let parsed = match parse(text) {
            Ok(module) => {
                let options = module.options.iter().map(|(name, value)| format!("|{name}={value}"));
                format!("{}{}", module.class, options.collect::<String>())
            }
            Err(reason) => format!("error: {reason}"),
        };
        assert!(parsed.starts_with(expected), "{text:?}: {parsed:?}");
    }

    #[test]
    fn parsing_matches_java() {
        check(r#"a.B required username="me" password="it's;=";"#, "a.B|password=it's;=|username=me");
        check("a.B$C_d-e REQUIRED\n  x=y\n  z='a \"quoted\" word' ;\n", "a.B$C_d-e|x=y|z=a \"quoted\" word");
        check(r#"A optional p="a\"b\\c\td\101\7z\477";"#, "A|p=a\"b\\c\tdA\u{7}z'7");
        check("A required // x=1;\n /* y=\"2\"; */ z=\"\u{e4}\u{4e2d}\" / rest\n;", "A|z=\u{e4}\u{4e2d}");
        check("A required x=1;", "error: a value that starts with a digit");
        check("A required;", "A");
        check("A required x=a x=b;", "A|x=b");
    }

    #[test]
    fn properties_escapes_and_bom_are_tolerated() {
        const EXPECTED: &str = "a.B|password=x y|username=me";
        check("a.B required \\\nusername=\"me\" \\\r\n  password=\"x y\";\n", EXPECTED);
        check(r#"a.B required username=\"me\" password=\"x y\";"#, EXPECTED);
        check(r#"a.B required\n username="me"\n password="x y";"#, EXPECTED);
        check("\u{feff}a.B required username='me' password='x y';", EXPECTED);
        // Input that parses verbatim is not unescaped.
        check(r#"a.B required password="a\"b";"#, "a.B|password=a\"b");
        check("a.B required password=\"\u{201c}x\u{201d}\";", "a.B|password=\u{201c}x\u{201d}");
        for (text, drops_backslash) in [
            (r#"a.B required username="DOMAIN\user";"#, true),
            (r#"a.B required username="DOMAIN\\user" password="a\"b";"#, false),
            (r#"a.B required\n username="me";"#, false),
        ] {
            assert_eq!(parse(text).ok().map(|module| module.drops_backslash), Some(drops_backslash), "{text}");
        }
    }

    #[test]
    fn file_sections_are_parsed() {
        const FILE: &str = "// For brokers.\nKafkaServer { a.B required x=y; c.D optional; };\n\
                            KafkaConnect {\n  a.Login required\n  file=\"/etc/users\";\n};\nNone { };\n";
        let parse_section =
            |text: &str, name: &str| parse_section(text, name).map(|(class, options)| (class, options.len()));
        assert_eq!(parse_section(FILE, "KafkaConnect"), Ok(("a.Login".to_owned(), 1)));
        for (text, name, reason) in [
            (FILE, "KafkaServer", "more than one"),
            (FILE, "None", "no login module"),
            (FILE, "Client", "no such section"),
            ("KafkaConnect { a.B required; }", "KafkaConnect", "end with };"),
            ("KafkaConnect a.B required;", "KafkaConnect", "start with its name"),
            ("a.B required;", "KafkaConnect", "start with its name"),
        ] {
            let error = parse_section(text, name).unwrap_err();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }

    #[test]
    fn errors_explain_problem_without_quoting_input() {
        for (text, expected) in [
            ("", "error: the value must start"),
            ("\"hunter2\"", "error: required, requisite"),
            ("A needed x=\"hunter2\";", "error: required, requisite"),
            ("A required x=\"hunter2\"", "error: the final semicolon"),
            ("A required x=\"hunter2;\n", "error: the final semicolon"),
            ("A required x \"hunter2\";", "error: an option has no value"),
            ("A required x=\"hunter2\"3\";", "error: unexpected text"),
            (
                "A required x=\"a\"hunter2\";",
                "error: an option has no value; write options as name=\"value\" and escape quotes",
            ),
            ("A required =\"hunter2\";", "error: unexpected text"),
            ("A required x=\"hunter2\"; B required;", "error: only one login module"),
            ("A required x=\u{201c}hunter2\u{201d};", "error: the value contains typographic quotes"),
            ("KafkaClient {\nA required x=\"hunter2\";\n};", "error: the value is a whole JAAS file"),
        ] {
            check(text, expected);
            assert!(!parse(text).err().unwrap().contains("hunter2"));
        }
    }
}
