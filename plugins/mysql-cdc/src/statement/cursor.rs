//! Reads keywords and names from a statement.
//!
//! A *pattern* is a sequence of keywords or symbols, each with alternatives, such as `DROP INDEX|KEY`. It ignores case,
//! and never matches a quoted token.

use connect_sql::lexer::{Token, TokenKind};

use crate::table::TableName;

#[derive(Clone, Copy)]
pub(super) struct Cursor<'a> {
    /// The unread tokens.
    pub tokens: &'a [Token<'a>],
    default_database: &'a str,
    folds_names: bool,
}

impl<'a> Cursor<'a> {
    pub fn new(tokens: &'a [Token<'a>], default_database: &'a str, folds_names: bool) -> Self {
        Cursor { tokens, default_database, folds_names }
    }

    pub fn is_empty(&self) -> bool {
        self.tokens.is_empty()
    }

    /// Consumes the pattern if it is next, and returns whether it was.
    pub fn eat(&mut self, pattern: &str) -> bool {
        let mut rest = self.tokens;

        for alternatives in pattern.split(' ') {
            let Some((token, after)) = rest.split_first() else { return false };
            if !alternatives.split('|').any(|word| token.text.eq_ignore_ascii_case(word)) {
                return false;
            }

            // Before a dot, even a reserved word is a name.
            if after.first().is_some_and(|next| next.text == "." && next.start == token.start + token.text.len()) {
                return false;
            }
            rest = after;
        }

        self.tokens = rest;
        true
    }

    pub fn is_at(&self, pattern: &str) -> bool {
        let mut ahead = *self;
        ahead.eat(pattern)
    }

    pub fn contains(&self, pattern: &str) -> bool {
        self.suffixes().any(|rest| rest.is_at(pattern))
    }

    /// Returns whether any token is this identifier, quoted or not.
    pub fn mentions(&self, name: &str) -> bool {
        self.suffixes().filter_map(|mut rest| rest.identifier()).any(|found| found.eq_ignore_ascii_case(name))
    }

    /// Returns a cursor at each token, except for the later parts of a qualified name.
    pub fn suffixes(self) -> impl Iterator<Item = Cursor<'a>> {
        let starts = (0..self.tokens.len()).filter(move |&index| index == 0 || self.tokens[index - 1].text != ".");

        starts.map(move |index| Cursor { tokens: &self.tokens[index..], ..self })
    }

    /// Consumes one token, and returns whether there was one.
    pub fn skip(&mut self) -> bool {
        self.tokens.split_off_first().is_some()
    }

    /// Consumes all through the first match outside parentheses, and returns what precedes the match.
    pub fn take_until(&mut self, pattern: &str) -> Option<Cursor<'a>> {
        let depth = self.tokens.first()?.depth;
        let found = self.suffixes().find(|rest| rest.tokens[0].depth == depth && rest.is_at(pattern))?;
        let before = Cursor { tokens: &self.tokens[..self.tokens.len() - found.tokens.len()], ..*self };

        *self = found;
        self.eat(pattern);
        Some(before)
    }

    /// Consumes a pair of parentheses, and returns its content.
    pub fn group(&mut self) -> Option<Cursor<'a>> {
        let (open, rest) = self.tokens.split_first().filter(|(open, _)| open.text == "(")?;
        let length = rest.iter().position(|token| token.depth == open.depth)?;

        self.tokens = &rest[length + 1..];
        Some(Cursor { tokens: &rest[..length], ..*self })
    }

    /// Splits at the commas outside parentheses.
    pub fn items(self) -> impl Iterator<Item = Cursor<'a>> {
        let is_separator = move |token: &Token<'_>| token.text == "," && token.depth == self.tokens[0].depth;

        self.tokens.split(is_separator).map(move |tokens| Cursor { tokens, ..self })
    }

    /// Accepts double quotes in any mode, since a statement with a string in place of a name would have failed.
    pub fn identifier(&mut self) -> Option<String> {
        let token = self.tokens.split_off_first()?;

        match token.kind {
            TokenKind::Word if !token.text.bytes().all(|byte| byte.is_ascii_digit()) => Some(token.text.to_owned()),
            TokenKind::Quoted if !token.text.starts_with('\'') => {
                let (quote, rest) = token.text.split_at(1);

                Some(rest.strip_suffix(quote)?.replace(&quote.repeat(2), quote))
            }
            _ => None,
        }
    }

    /// Reads a word in lower case, such as the name of a collation. It may have any quotes.
    pub fn keyword(&mut self) -> Option<String> {
        let token = self.tokens.split_off_first()?;

        Some(token.text.trim_matches(['\'', '"', '`']).to_ascii_lowercase())
    }

    /// Reads a column's name, which MariaDB allows to be qualified.
    pub fn column(&mut self) -> Option<String> {
        let mut name = self.identifier()?;

        while self.eat(".") {
            name = self.identifier()?;
        }
        Some(name)
    }

    /// Reads one part of a table's name, as the server stores it.
    pub fn name(&mut self) -> Option<String> {
        self.identifier().map(|name| self.fold(name))
    }

    pub fn table(&mut self) -> Option<TableName> {
        let first = self.name()?;

        if self.eat(".") {
            Some(TableName::new(first, self.name()?))
        } else {
            Some(TableName::new(self.default_database()?, first))
        }
    }

    /// Reads a table's name, and the lock timeout that MariaDB allows after it.
    pub fn locked_table(&mut self) -> Option<TableName> {
        let table = self.table()?;

        self.eat("NOWAIT");
        if self.eat("WAIT") {
            self.skip();
        }
        Some(table)
    }

    pub fn default_database(&self) -> Option<String> {
        (!self.default_database.is_empty()).then(|| self.fold(self.default_database.to_owned()))
    }

    fn fold(&self, name: String) -> String {
        if !self.folds_names {
            return name;
        }

        // Unlike `str::to_lowercase`, the server maps each character to exactly one.
        name.chars().filter_map(|letter| letter.to_lowercase().next()).collect()
    }
}
