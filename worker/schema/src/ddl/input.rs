//! The input and the errors of the DDL parser.

use crate::lex::{Cursor, ExecutableComment, LexError, Token};

/// The reason why a statement cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DdlError {
    /// The text cannot be tokenised.
    #[error("cannot parse the statement {0}")]
    Lex(#[from] LexError),
    /// A required part of the statement is missing.
    #[error("cannot parse the statement at byte {offset}: {what}")]
    Syntax {
        /// Byte offset in the statement.
        offset: usize,
        /// The description of the syntax error.
        what: &'static str,
    },
}

impl DdlError {
    pub(super) fn syntax(offset: usize, what: &'static str) -> Self {
        DdlError::Syntax { offset, what }
    }
}

/// The text, tokens and default database of the statement that is being parsed.
pub(super) struct ParserInput<'t, 'a> {
    pub sql: &'a str,
    pub tokens: &'t [Token<'a>],
    pub comments: &'t [ExecutableComment],
    pub default_schema: &'t str,
}

pub(super) fn expect_end(c: &Cursor<'_, '_>) -> Result<(), DdlError> {
    if c.at_end() { Ok(()) } else { Err(DdlError::syntax(c.offset(), "expected the end of the statement")) }
}
