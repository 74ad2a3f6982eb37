//! The part of an ALTER TABLE before its first clause.

use std::ops::Range;

use crate::lex::{Cursor, LexError};

/// The reason why a text is not an ALTER TABLE. A position is the index of a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AlterError {
    /// The text cannot be tokenised, so it may be any statement.
    Lex(LexError),
    /// The text is another statement. The token at this position is the first that does not fit.
    OtherStatement(usize),
    /// The text starts with ALTER TABLE, and has no identifier at this position of the table's name.
    MissingName(usize),
}

/// `ALTER [ONLINE | OFFLINE] [IGNORE] TABLE [IF EXISTS] name [WAIT n | NOWAIT]`. A position is the index of a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    /// The position of `ONLINE`.
    pub online: Option<usize>,
    /// The position of `IGNORE`, with which the server deletes the rows that violate a new key.
    pub ignore: Option<usize>,
    /// Whether the statement has no effect if the table is missing.
    pub if_exists: bool,
    /// The tokens of the table's name, with its database.
    pub name: Range<usize>,
    /// Whether the name has the form `.table`, which MySQL 5.7 and MariaDB accept.
    pub has_leading_dot: bool,
    /// The position after the header, where the first clause starts.
    pub end: usize,
}

impl Header {
    /// Parses the header from the first token of a statement.
    pub(super) fn parse(c: &mut Cursor<'_, '_>) -> Result<Self, AlterError> {
        if !c.eat_word("ALTER") {
            return Err(AlterError::OtherStatement(c.index()));
        }

        let mut online = eat_keyword(c, "ONLINE");
        if online.is_none() {
            c.eat_word("OFFLINE");
        }
        let ignore = eat_keyword(c, "IGNORE");
        if ignore.is_some() && online.is_none() {
            online = eat_keyword(c, "ONLINE");
        }
        if !c.eat_word("TABLE") {
            return Err(AlterError::OtherStatement(c.index()));
        }
        let if_exists = c.eat_words(&["IF", "EXISTS"]);

        let name_start = c.index();
        let has_leading_dot = c.eat_punct('.');
        if c.eat_identifier().is_none() {
            return Err(AlterError::MissingName(name_start));
        }
        if c.eat_punct('.') && c.eat_identifier().is_none() {
            return Err(AlterError::MissingName(c.index()));
        }
        let name = name_start..c.index();

        c.skip_wait();
        Ok(Self { online, ignore, if_exists, name, has_leading_dot, end: c.index() })
    }

    /// Returns whether the header is only `ALTER TABLE [database.]table`.
    pub fn is_plain(&self) -> bool {
        let name_follows_keywords = self.name.start == ["ALTER", "TABLE"].len();
        name_follows_keywords && !self.has_leading_dot && self.end == self.name.end
    }

    /// Returns whether the statement starts with `ALTER IGNORE ONLINE`. MariaDB accepts this order, but a task treats
    /// the statement as one of unknown kind.
    pub fn has_ignore_before_online(&self) -> bool {
        self.ignore.zip(self.online).is_some_and(|(ignore, online)| ignore < online)
    }
}

/// Consumes the next token if it is this keyword, and returns its position.
fn eat_keyword(c: &mut Cursor<'_, '_>, keyword: &str) -> Option<usize> {
    let position = c.index();
    c.eat_word(keyword).then_some(position)
}
