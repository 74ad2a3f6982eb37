//! The statement that is being read, and why it can't be.

use crate::lex::{Cursor, ExecutableComment, LexError, Token};

/// Text that is not a statement we can place.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DdlError {
    /// It cannot be cut into tokens.
    #[error("the statement cannot be read {0}")]
    Lex(#[from] LexError),
    /// A part that must be there is missing.
    #[error("the statement cannot be read at byte {offset}: {what}")]
    Syntax {
        /// Byte offset in the statement.
        offset: usize,
        /// What is wrong there.
        what: &'static str,
    },
}

impl DdlError {
    pub(super) fn syntax(offset: usize, what: &'static str) -> Self {
        DdlError::Syntax { offset, what }
    }
}

/// Text, tokens and default schema of the statement in hand.
pub(super) struct Source<'t, 'a> {
    pub sql: &'a str,
    pub tokens: &'t [Token<'a>],
    pub comments: &'t [ExecutableComment],
    pub default_schema: &'t str,
}

/// MariaDB's `WAIT n` and `NOWAIT`.
pub(super) fn skip_wait(c: &mut Cursor<'_, '_>) {
    if c.eat_word("WAIT") {
        c.take();
    } else {
        c.eat_word("NOWAIT");
    }
}

pub(super) fn expect_end(c: &Cursor<'_, '_>) -> Result<(), DdlError> {
    if c.at_end() {
        Ok(())
    } else {
        Err(DdlError::syntax(c.offset(), "the end of the statement was expected"))
    }
}
