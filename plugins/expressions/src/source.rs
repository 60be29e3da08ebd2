//! Parses the text of a setting within fixed limits, and turns offsets in it into positions for error messages.

use std::fmt::Display;
use std::ops::Range;
use std::thread;

use cel::IdedExpr;
use cel::parser::PrattParser;

use crate::error::{Error, Result, fail};

const TEXT_BYTES_MAX: usize = 64 << 10;
/// The parser limits only the nesting of brackets. This limit bounds chains such as `1 + 1 + ...`, which it recurses
/// over and copies repeatedly.
const OPERATORS_MAX: usize = 2000;
const OPERATORS: &str = ".?:+-*/%<>=!([{";
const BRACKET_DEPTH_MAX: u16 = 50;
/// The stack for the longest chain that these limits allow, in a debug build.
const STACK_BYTES: usize = 64 << 20;

/// The text of a setting.
pub struct Source<'a> {
    text: &'a str,
    /// The same text, with each byte of a quoted literal replaced by a quote and each byte of a comment by a space.
    code: String,
    /// The key of the HMAC functions in the text.
    pub hmac_secret: Option<&'a str>,
}

/// Runs `compile` on a thread whose stack is large enough. A panic in the parser becomes an error.
pub fn with_source<T: Send>(text: &str, hmac_secret: Option<&str>, compile: fn(&Source) -> Result<T>) -> Result<T> {
    if text.len() > TEXT_BYTES_MAX {
        return fail!("the text is longer than {TEXT_BYTES_MAX} bytes; split it into several transformations");
    }

    let source = Source { text, code: mask_literals(text), hmac_secret };
    if source.code.matches(|character| OPERATORS.contains(character)).count() > OPERATORS_MAX {
        return fail!("the text has more than {OPERATORS_MAX} operators; split it into several transformations");
    }

    thread::scope(|scope| {
        let builder = thread::Builder::new().name("expression-parser".to_owned()).stack_size(STACK_BYTES);
        match builder.spawn_scoped(scope, || compile(&source)) {
            Ok(parser) => parser.join().unwrap_or_else(|_| fail!("the parser failed on this text")),
            Err(error) => fail!("cannot start a thread for the parser: {error}"),
        }
    })
}

impl Source<'_> {
    pub fn all(&self) -> Range<usize> {
        0..self.text.len()
    }

    pub fn text(&self, range: &Range<usize>) -> &str {
        &self.text[range.clone()]
    }

    /// Returns a part of the text without its literals and comments.
    pub fn code(&self, range: &Range<usize>) -> &str {
        &self.code[range.clone()]
    }

    /// Removes the whitespace and comments around a part.
    pub fn trim(&self, range: Range<usize>) -> Range<usize> {
        let code = self.code(&range).trim_start();
        let start = range.end - code.len();
        start..start + code.trim_end().len()
    }

    /// Returns the parts between any of these ASCII separators, except for blank ones.
    pub fn split(&self, separators: &[char]) -> Vec<Range<usize>> {
        let mut parts = Vec::new();
        let mut start = 0;
        for part in self.code.split(separators) {
            parts.push(self.trim(start..start + part.len()));
            start += part.len() + 1;
        }

        parts.retain(|part| !part.is_empty());
        parts
    }

    /// Splits a part at the first occurrence of an ASCII separator.
    pub fn split_once(&self, range: &Range<usize>, separator: char) -> Option<(Range<usize>, Range<usize>)> {
        let offset = range.start + self.code(range).find(separator)?;
        Some((self.trim(range.start..offset), self.trim(offset + 1..range.end)))
    }

    pub fn parse(&self, range: &Range<usize>) -> Result<IdedExpr> {
        let parser = PrattParser::new()
            .max_recursion_depth(BRACKET_DEPTH_MAX)
            .error_recovery_limit(0)
            .enable_optional_syntax(true)
            .enable_ident_escape_syntax(true)
            .enable_variadic_operator_asts(true);
        let text = self.text(range);

        parser.parse(text).map_err(|failure| {
            // Errors about the parser's limits have no position. Exceeding the depth also causes a syntax error.
            let is_too_deep = failure.errors.iter().any(|error| error.msg.starts_with("expression recursion limit"));
            let Some(error) = failure.errors.iter().find(|error| error.pos.0 > 0 && !is_too_deep) else {
                return self
                    .error_at(range.start, format!("brackets are nested deeper than {BRACKET_DEPTH_MAX} levels"));
            };

            let (line, column) = error.pos;
            let line_start: usize = text.split_inclusive('\n').take(line as usize - 1).map(str::len).sum();
            let offset = line_start + (column as usize).saturating_sub(1);
            let message = error.msg.trim_start_matches("Syntax error: ");
            let remedy = syntax_remedy(text.get(offset..).unwrap_or_default());
            self.error_at(range.start + offset, format!("syntax error: {message}{remedy}"))
        })
    }

    /// Returns the offset of the first use of a variable or function in a part, because the syntax tree has no offsets.
    pub fn locate(&self, range: &Range<usize>, name: &str, is_function: bool) -> usize {
        let code = self.code(range);
        let is_use = |offset: &usize| {
            let before = &code[..*offset];
            let after = &code[offset + name.len()..];
            let is_word = !before.ends_with(is_name_character) && !after.starts_with(is_name_character);
            is_word && if is_function { after.trim_start().starts_with('(') } else { !before.ends_with(['.', '?']) }
        };

        range.start + code.match_indices(name).map(|(offset, _)| offset).find(is_use).unwrap_or(0)
    }

    pub fn error_at(&self, offset: usize, message: impl Display) -> Error {
        let before = &self.text[..self.text.floor_char_boundary(offset)];
        let line = before.matches('\n').count() + 1;
        let column = before.chars().rev().take_while(|character| *character != '\n').count() + 1;
        Error::Failed(format!("line {line}, column {column}: {message}"))
    }
}

pub fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

/// Returns the remedy for the syntax of another language, given the text from the position of the error on.
fn syntax_remedy(rest: &str) -> &'static str {
    let word = rest.split(|character| !is_name_character(character)).next().unwrap_or_default();

    match &*word.to_ascii_lowercase() {
        "and" | "or" => "; combine conditions with && and ||",
        _ if rest.starts_with('=') => "; compare with ==",
        _ if rest.starts_with(['\u{2018}', '\u{201c}']) => "; use straight quotes",
        _ => "",
    }
}

fn mask_literals(text: &str) -> String {
    let mut code = String::with_capacity(text.len());
    while let Some(character) = text[code.len()..].chars().next() {
        let (before, rest) = text.split_at(code.len());
        if rest.starts_with("//") {
            code.push_str(&" ".repeat(rest.find('\n').unwrap_or(rest.len())));
        } else if matches!(character, '\'' | '"' | '`') {
            let prefix = &before[before.trim_end_matches(is_name_character).len()..];
            let is_raw = character == '`' || ["r", "rb", "br"].iter().any(|raw| raw.eq_ignore_ascii_case(prefix));
            code.push_str(&"\"".repeat(literal_length(rest.as_bytes(), is_raw)));
        } else {
            code.push(character);
        }
    }
    code
}

/// Returns the length of the quoted literal at the start of `text`, or of all of the text if it is not closed.
fn literal_length(text: &[u8], is_raw: bool) -> usize {
    let is_triple = text[0] != b'`' && text.starts_with(&[text[0]; 3]);
    let quote = &text[..if is_triple { 3 } else { 1 }];

    let mut offset = quote.len();
    while offset < text.len() {
        if text[offset..].starts_with(quote) {
            return offset + quote.len();
        }
        offset += if text[offset] == b'\\' && !is_raw { 2 } else { 1 };
    }
    text.len()
}
