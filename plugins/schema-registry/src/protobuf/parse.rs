//! Parses `.proto` text (proto2 and proto3) into the definitions that affect data. Type names are not resolved here.
//!
//! Services, extensions, reserved numbers and most options do not affect data and are skipped. The parser does not
//! validate schemas, because that is the registry's job.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect_api::{ConnectError, Result};

use super::descriptor;
use super::types::MAX_DEPTH;

/// The maximum length of a schema in bytes. Its tokens temporarily use several times as much memory.
const MAX_TEXT_BYTES: usize = 4 * 1024 * 1024;
/// The highest valid field number.
pub const MAX_FIELD_NUMBER: u32 = (1 << 29) - 1;
/// The error message for a schema that uses editions.
pub const EDITIONS_UNSUPPORTED: &str = "editions are not supported; use proto2 or proto3 syntax";

/// A parsed `.proto` file.
#[derive(Debug, Default)]
pub struct File {
    /// `false` for proto2.
    pub is_proto3: bool,
    pub package: String,
    pub imports: Vec<String>,
    /// The top-level messages.
    pub messages: Vec<Message>,
    /// The top-level enums.
    pub enums: Vec<Enum>,
}

/// A message definition.
#[derive(Debug, Default)]
pub struct Message {
    /// The simple name, without the package.
    pub name: String,
    /// The nested messages.
    pub messages: Vec<Message>,
    /// The nested enums.
    pub enums: Vec<Enum>,
    /// The names of its oneofs.
    pub oneofs: Vec<String>,
    /// All fields, including oneof members.
    pub fields: Vec<Field>,
    /// Whether the Protobuf compiler generated this message for the entries of a `map` field.
    pub is_generated_entry: bool,
}

/// An enum definition.
#[derive(Debug)]
pub struct Enum {
    /// The simple name, without the package.
    pub name: String,
    /// The name and number of each symbol.
    pub symbols: Vec<(String, i32)>,
}

/// A field of a message.
#[derive(Debug)]
pub struct Field {
    pub name: String,
    pub number: u32,
    pub label: Label,
    pub kind: TypeRef,
    /// The index of the field's oneof.
    pub oneof: Option<usize>,
    /// The declared default, as written in the schema.
    pub default: Option<Vec<u8>>,
    /// The parameters in Confluent's `field_meta`.
    pub params: Vec<(String, String)>,
}

/// The cardinality label of a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Label {
    /// The field has no label.
    None,
    Optional,
    Required,
    Repeated,
}

/// An unresolved field type.
#[derive(Debug, PartialEq, Eq)]
pub enum TypeRef {
    /// A scalar, message or enum name.
    Type(String),
    /// The key and value types of a map.
    Map(String, String),
}

/// A token of `.proto` text.
#[derive(Debug, Clone, PartialEq)]
enum Token<'a> {
    /// A name, a keyword or a number.
    Word(&'a str),
    /// A string literal.
    StringLiteral(Vec<u8>),
    /// Any other character.
    Punct(char),
}

impl fmt::Display for Token<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Token::Word(word) => write!(f, "'{word}'"),
            Token::StringLiteral(_) => f.write_str("a string literal"),
            Token::Punct(punct) => write!(f, "'{punct}'"),
        }
    }
}

/// Parses a schema, which is either `.proto` text or a base64-encoded descriptor.
pub fn parse(text: &str) -> Result<File> {
    if text.len() > MAX_TEXT_BYTES {
        return Err(invalid_schema(format!("it is longer than {MAX_TEXT_BYTES} bytes")));
    }
    // `.proto` text is never valid base64, because it contains spaces or semicolons.
    if let Ok(encoded) = STANDARD.decode(text.trim()) {
        return descriptor::file(encoded.into());
    }
    let mut parser = Parser { tokens: tokens(text)?, position: 0 };
    let mut file = File::default();
    while let Some(token) = parser.peek(0) {
        match token {
            Token::Word("syntax") => {
                parser.position += 1;
                parser.expect_punct('=')?;
                file.is_proto3 = parser.string_literal()? == "proto3";
            }
            Token::Word("edition") => return Err(invalid_schema(EDITIONS_UNSUPPORTED)),
            Token::Word("package") => {
                parser.position += 1;
                file.package = parser.path()?;
            }
            Token::Word("import") => {
                parser.position += 1;
                if matches!(parser.peek(0), Some(Token::Word("public" | "weak"))) {
                    parser.position += 1;
                }
                file.imports.push(parser.string_literal()?);
            }
            Token::Word("message") => file.messages.push(parser.message(0)?),
            Token::Word("enum") => file.enums.push(parser.enumeration()?),
            _ => parser.skip_statement(),
        }
    }
    Ok(file)
}

struct Parser<'a> {
    tokens: Vec<Token<'a>>,
    position: usize,
}

impl<'a> Parser<'a> {
    fn peek(&self, ahead: usize) -> Option<&Token<'a>> {
        self.tokens.get(self.position + ahead)
    }

    fn next(&mut self) -> Result<Token<'a>> {
        let token = self.peek(0).cloned().ok_or_else(|| invalid_schema("unexpected end of input"))?;
        self.position += 1;
        Ok(token)
    }

    /// Consumes the next token if it is this character, and returns whether it was.
    fn eat(&mut self, punct: char) -> bool {
        let is_next = self.peek(0) == Some(&Token::Punct(punct));
        self.position += usize::from(is_next);
        is_next
    }

    fn expect_punct(&mut self, punct: char) -> Result<()> {
        if self.eat(punct) {
            return Ok(());
        }
        let found = self.next()?;
        Err(invalid_schema(format!("found {found} but expected '{punct}'")))
    }

    fn word(&mut self) -> Result<&'a str> {
        match self.next()? {
            Token::Word(word) => Ok(word),
            other => Err(invalid_schema(format!("found {other} but expected a name or number"))),
        }
    }

    fn string_literal(&mut self) -> Result<String> {
        if let Some(Token::StringLiteral(_)) = self.peek(0) {
            return Ok(String::from_utf8_lossy(&self.constant()).into_owned());
        }
        let found = self.next()?;
        Err(invalid_schema(format!("found {found} but expected a string literal")))
    }

    /// Parses a dotted name, which may have a leading dot.
    fn path(&mut self) -> Result<String> {
        let mut path = if self.eat('.') { ".".to_owned() } else { String::new() };
        path.push_str(self.word()?);
        while self.eat('.') {
            path.push('.');
            path.push_str(self.word()?);
        }
        Ok(path)
    }

    fn number(&mut self) -> Result<i128> {
        let sign = if self.eat('-') { -1 } else { 1 };
        let word = self.word()?;
        integer(word).map(|number| sign * number).ok_or_else(|| invalid_schema(format!("{word} is not a number")))
    }

    /// Skips past the next semicolon or the end of a block.
    fn skip_statement(&mut self) {
        let mut depth = 0_usize;
        while let Some(token) = self.peek(0) {
            let token = token.clone();
            self.position += 1;
            match token {
                Token::Punct('{' | '[' | '(') => depth += 1,
                Token::Punct(punct @ ('}' | ']' | ')')) => {
                    depth = depth.saturating_sub(1);
                    if depth == 0 && punct == '}' {
                        return;
                    }
                }
                Token::Punct(';') if depth == 0 => return,
                _ => {}
            }
        }
    }

    /// Parses a message, starting at the `message` keyword.
    fn message(&mut self, depth: usize) -> Result<Message> {
        check_depth(depth)?;
        self.position += 1;
        let mut message = Message { name: self.word()?.to_owned(), ..Message::default() };
        self.expect_punct('{')?;
        while !self.eat('}') {
            match (self.peek(0), self.peek(1)) {
                (Some(Token::Word("message")), Some(Token::Word(_))) => message.messages.push(self.message(depth + 1)?),
                (Some(Token::Word("enum")), Some(Token::Word(_))) => message.enums.push(self.enumeration()?),
                (Some(Token::Word("oneof")), Some(Token::Word(_))) => self.oneof(&mut message)?,
                (Some(Token::Word("option" | "reserved" | "extensions" | "extend") | Token::Punct(';')), _) => {
                    self.skip_statement();
                }
                _ => message.fields.push(self.field(None)?),
            }
        }
        Ok(message)
    }

    fn oneof(&mut self, message: &mut Message) -> Result<()> {
        self.position += 1;
        let index = message.oneofs.len();
        message.oneofs.push(self.word()?.to_owned());
        self.expect_punct('{')?;
        while !self.eat('}') {
            match self.peek(0) {
                Some(Token::Word("option") | Token::Punct(';')) => self.skip_statement(),
                _ => message.fields.push(self.field(Some(index))?),
            }
        }
        Ok(())
    }

    fn field(&mut self, oneof: Option<usize>) -> Result<Field> {
        let label = match self.peek(0) {
            Some(Token::Word("optional")) => Label::Optional,
            Some(Token::Word("required")) => Label::Required,
            Some(Token::Word("repeated")) => Label::Repeated,
            _ => Label::None,
        };
        self.position += usize::from(label != Label::None);
        let mut kind = TypeRef::Type(self.path()?);
        if kind == TypeRef::Type("map".to_owned()) && self.eat('<') {
            let key = self.path()?;
            self.expect_punct(',')?;
            kind = TypeRef::Map(key, self.path()?);
            self.expect_punct('>')?;
        }
        let name = self.word()?.to_owned();
        if kind == TypeRef::Type("group".to_owned()) {
            return Err(unsupported_group(&name));
        }
        self.expect_punct('=')?;
        let number = field_number(&name, self.number()?)?;
        let mut field = Field { name, number, label, kind, oneof, default: None, params: Vec::new() };
        if self.eat('[') {
            self.options(&mut field)?;
        }
        self.expect_punct(';')?;
        Ok(field)
    }

    /// Parses the options of a field up to the closing bracket. Only `default` and `field_meta` affect the data.
    fn options(&mut self, field: &mut Field) -> Result<()> {
        loop {
            if self.peek(0) == Some(&Token::Word("default")) && self.peek(1) == Some(&Token::Punct('=')) {
                self.position += 2;
                field.default = Some(self.constant());
            }
            let is_field_meta = self.eat('(') && {
                let name = self.path()?;
                matches!(name.trim_start_matches('.'), "confluent.field_meta" | "field_meta")
            };
            let params = self.rest_of_option()?;
            if is_field_meta {
                field.params.extend(params);
            }
            if self.eat(']') {
                return Ok(());
            }
            self.expect_punct(',')?;
        }
    }

    /// Advances to the comma or bracket that ends an option, and returns its `key` and `value` pairs. A `field_meta`
    /// option can spell these pairs in several ways.
    fn rest_of_option(&mut self) -> Result<Vec<(String, String)>> {
        let mut depth = 0_usize;
        let (mut key, mut value, mut pairs) = (None, None, Vec::new());
        while depth > 0 || !matches!(self.peek(0), Some(Token::Punct(',' | ']'))) {
            match self.next()? {
                Token::Punct('[' | '{' | '<') => depth += 1,
                Token::Punct(']') => depth -= 1,
                Token::Punct('}' | '>') => {
                    depth = depth.saturating_sub(1);
                    pairs.extend(key.take().zip(value.take()));
                }
                Token::Word(name @ ("key" | "value")) if depth > 0 && self.eat(':') => {
                    let text = String::from_utf8_lossy(&self.constant()).into_owned();
                    *(if name == "key" { &mut key } else { &mut value }) = Some(text);
                }
                _ => {}
            }
        }
        Ok(pairs)
    }

    /// Parses a number, a name, or adjacent string literals, which are concatenated.
    fn constant(&mut self) -> Vec<u8> {
        let mut out = if self.eat('-') { vec![b'-'] } else { Vec::new() };
        if let Some(Token::Word(word)) = self.peek(0) {
            out.extend_from_slice(word.as_bytes());
            self.position += 1;
            return out;
        }
        while let Some(Token::StringLiteral(text)) = self.peek(0) {
            out.extend_from_slice(text);
            self.position += 1;
        }
        out
    }

    /// Parses an enum, starting at the `enum` keyword.
    fn enumeration(&mut self) -> Result<Enum> {
        self.position += 1;
        let name = self.word()?.to_owned();
        self.expect_punct('{')?;
        let mut symbols = Vec::new();
        while !self.eat('}') {
            // A symbol may be named `option` or `reserved`, so recognize symbols by the `=` that follows.
            let is_symbol = self.peek(1) == Some(&Token::Punct('='));
            if !is_symbol && matches!(self.peek(0), Some(Token::Word("option" | "reserved") | Token::Punct(';'))) {
                self.skip_statement();
                continue;
            }
            let symbol = self.word()?.to_owned();
            self.expect_punct('=')?;
            let number = i32::try_from(self.number()?);
            symbols
                .push((symbol, number.map_err(|_| invalid_schema(format!("a value of enum {name} is out of range")))?));
            self.skip_statement();
        }
        Ok(Enum { name, symbols })
    }
}

/// Parses a decimal, hexadecimal (`0x`) or octal (leading `0`) integer literal of up to 64 bits plus a sign.
pub fn integer(text: &str) -> Option<i128> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |digits| (-1, digits));
    let hexadecimal = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X"));
    let number = match (hexadecimal, text.strip_prefix('0')) {
        (Some(digits), _) => u64::from_str_radix(digits, 16),
        (None, Some(digits)) if !digits.is_empty() => u64::from_str_radix(digits, 8),
        _ => text.parse(),
    };
    number.ok().map(|number| sign * i128::from(number))
}

/// Validates a field number.
pub fn field_number(field: &str, number: i128) -> Result<u32> {
    let number = u32::try_from(number).ok().filter(|number| (1..=MAX_FIELD_NUMBER).contains(number));
    number.ok_or_else(|| invalid_schema(format!("invalid number for field '{field}'")))
}

/// Rejects messages that are nested too deeply.
pub fn check_depth(depth: usize) -> Result<()> {
    match depth < MAX_DEPTH {
        true => Ok(()),
        false => Err(invalid_schema(format!("messages are nested deeper than {MAX_DEPTH} levels"))),
    }
}

/// Returns the error for a schema that contains a group.
pub fn unsupported_group(name: &str) -> ConnectError {
    invalid_schema(format!("{name} is a group, which is deprecated and not supported; use a message instead"))
}

/// Returns the error for an invalid schema.
pub fn invalid_schema(reason: impl fmt::Display) -> ConnectError {
    ConnectError::data(format!("the Protobuf schema cannot be used: {reason}"))
}

/// Splits the text into tokens, skipping comments.
fn tokens(text: &str) -> Result<Vec<Token<'_>>> {
    let mut tokens = Vec::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let length = if first.is_whitespace() || first == '\u{feff}' {
            first.len_utf8()
        } else if rest.starts_with("//") {
            rest.find('\n').unwrap_or(rest.len())
        } else if let Some(comment) = rest.strip_prefix("/*") {
            let end = comment.find("*/").ok_or_else(|| invalid_schema("unterminated comment"))?;
            "/*".len() + end + "*/".len()
        } else if matches!(first, '"' | '\'') {
            let (text, length) = parse_string_literal(rest)
                .ok_or_else(|| invalid_schema("missing closing quotes in a string literal"))?;
            tokens.push(Token::StringLiteral(text));
            length
        } else {
            let length = word_length(rest);
            tokens.push(if length == 0 { Token::Punct(first) } else { Token::Word(&rest[..length]) });
            length.max(first.len_utf8())
        };
        rest = &rest[length..];
    }
    Ok(tokens)
}

/// Returns the length of the name or number at the start of `text`.
fn word_length(text: &str) -> usize {
    let bytes = text.as_bytes();
    let is_number = text.strip_prefix('.').unwrap_or(text).starts_with(|digit: char| digit.is_ascii_digit());
    let is_word_byte = |position: usize| match bytes[position] {
        b'.' => is_number,
        // The sign of an exponent.
        b'+' | b'-' => is_number && matches!(bytes[position - 1], b'e' | b'E') && !text.starts_with("0x"),
        byte => byte.is_ascii_alphanumeric() || byte == b'_',
    };
    (0..bytes.len()).find(|position| !is_word_byte(*position)).unwrap_or(bytes.len())
}

/// Parses the string literal at the start of `text`. Returns its content, and its length including the quotes.
fn parse_string_literal(text: &str) -> Option<(Vec<u8>, usize)> {
    let mut out = Vec::new();
    let quote = text.chars().next()?;
    let mut position = quote.len_utf8();
    loop {
        let next = text[position..].chars().next().filter(|next| *next != '\n')?;
        position += next.len_utf8();
        if next == quote {
            return Some((out, position));
        } else if next == '\\' {
            position += append_escape_sequence(&text[position..], &mut out)?;
        } else {
            out.extend_from_slice(next.encode_utf8(&mut [0; 4]).as_bytes());
        }
    }
}

/// Resolves the escape sequences in the content of a string literal.
pub fn unescaped(mut text: &str) -> Vec<u8> {
    let mut out = Vec::new();
    while let Some((before, escape)) = text.split_once('\\') {
        out.extend_from_slice(before.as_bytes());
        text = &escape[append_escape_sequence(escape, &mut out).unwrap_or(0)..];
    }
    out.extend_from_slice(text.as_bytes());
    out
}

/// Appends the value of the escape sequence that follows a backslash, and returns the sequence's length.
fn append_escape_sequence(text: &str, out: &mut Vec<u8>) -> Option<usize> {
    // Returns the number that starts at `from`, and the position of its end.
    let digits = |from: usize, max_digits: usize, radix: u32| {
        let count = text[from..].chars().take(max_digits).take_while(|digit| digit.is_digit(radix)).count();
        (u32::from_str_radix(&text[from..from + count], radix).unwrap_or(0), from + count)
    };
    let first = text.chars().next()?;
    let (character, length) = match first {
        'x' | 'X' | '0'..='7' => {
            // Up to three octal digits, or `x` and up to two hexadecimal digits.
            let (byte, length) = if first.is_ascii_digit() { digits(0, 3, 8) } else { digits(1, 2, 16) };
            out.push(byte as u8);
            return Some(length);
        }
        'u' | 'U' => {
            let (code, length) = digits(1, if first == 'u' { 4 } else { 8 }, 16);
            (char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER), length)
        }
        'n' => ('\n', 1),
        'r' => ('\r', 1),
        't' => ('\t', 1),
        'a' => ('\x07', 1),
        'b' => ('\x08', 1),
        'f' => ('\x0c', 1),
        'v' => ('\x0b', 1),
        other => (other, other.len_utf8()),
    };
    out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
    Some(length)
}
