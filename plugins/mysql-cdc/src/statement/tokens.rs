//! Splits a logged statement into the tokens that the server has executed.

use connect_sql::Product;
use connect_sql::lexer::{Backslash, Token, TokenKind, first_token, quoted_length, scan};

use crate::session::Flavor;

// These bits of `sql_mode` are the same in both products.
pub(super) const ANSI_QUOTES: u64 = 1 << 2;
pub(super) const NO_BACKSLASH_ESCAPES: u64 = 1 << 20;
/// `STRICT_TRANS_TABLES` and `STRICT_ALL_TABLES`.
pub(super) const STRICT_MODES: u64 = (1 << 21) | (1 << 22);
/// `PAD_CHAR_TO_FULL_LENGTH`, and MariaDB's `ORACLE`, `MAXDB` and `EMPTY_STRING_IS_NULL`. They give types or values
/// another meaning.
pub(super) const UNUSUAL_MODES: u64 = (1 << 31) | (1 << 9) | (1 << 12) | (1 << 32);

pub(super) const TOKENS_MAX: usize = 500_000;

/// Returns `None` if there are too many tokens, or if the server may have read them differently.
pub(super) fn split(text: &str, sql_mode: u64, flavor: Flavor) -> Option<Vec<Token<'_>>> {
    let mut lexer = Lexer { sql_mode, flavor, is_in_versioned_comment: false };
    let mut tokens: Vec<_> =
        scan(text, |rest| lexer.first_token(rest)).filter(Token::is_code).take(TOKENS_MAX).collect();

    if tokens.len() == TOKENS_MAX || tokens.iter().any(is_suspect) {
        return None;
    }

    while tokens.last().is_some_and(|token| token.text == ";") {
        tokens.pop();
    }
    Some(tokens)
}

fn is_suspect(token: &Token<'_>) -> bool {
    match token.kind {
        TokenKind::Quoted => !token.text[1..].ends_with(&token.text[..1]),
        // A no-break space separates words in some character sets, and is a letter in others.
        _ => token.text.contains('\u{a0}'),
    }
}

struct Lexer {
    sql_mode: u64,
    flavor: Flavor,
    is_in_versioned_comment: bool,
}

impl Lexer {
    fn first_token(&mut self, sql: &str) -> Option<(TokenKind, usize)> {
        let run_length = |matches: fn(u8) -> bool| sql.bytes().take_while(|byte| matches(*byte)).count();

        Some(match *sql.as_bytes() {
            [b'/', b'*', b'!', ..] => self.open_versioned_comment(sql, "/*!"),
            [b'/', b'*', b'M', b'!', ..] if self.flavor == Flavor::MariaDb => self.open_versioned_comment(sql, "/*M!"),
            [b'*', b'/', ..] if self.is_in_versioned_comment => {
                self.is_in_versioned_comment = false;
                (TokenKind::BlockComment, 2)
            }
            [b'-', b'-', 0..=b' ' | 0x7f, ..] => (TokenKind::LineComment, run_length(|byte| byte != b'\n')),
            [b'-', b'-', _, ..] => (TokenKind::Symbol, 1),
            [quote @ (b'\'' | b'"'), ..] => (TokenKind::Quoted, quoted_length(sql, self.backslash(quote))),
            [0..=b' ', ..] => (TokenKind::Whitespace, 1),
            [byte, ..] if is_word_byte(byte) => (TokenKind::Word, run_length(is_word_byte)),
            _ => first_token(sql, Product::MySql)?,
        })
    }

    /// The version needs no check, because the server logs a comment that it has skipped without the `!`.
    fn open_versioned_comment(&mut self, sql: &str, opening: &str) -> (TokenKind, usize) {
        self.is_in_versioned_comment = true;

        let digits = sql[opening.len()..].bytes().take(6).take_while(u8::is_ascii_digit).count();
        let version_length = if digits >= 5 { digits } else { 0 };

        (TokenKind::BlockComment, opening.len() + version_length)
    }

    fn backslash(&self, quote: u8) -> Backslash {
        let literal_modes = if quote == b'"' { NO_BACKSLASH_ESCAPES | ANSI_QUOTES } else { NO_BACKSLASH_ESCAPES };

        if self.sql_mode & literal_modes == 0 { Backslash::Escapes } else { Backslash::IsLiteral }
    }
}

fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..)
}
