//! Small pieces of definitions, which the parsers of columns, types and keys read.

use super::error::ModelError;
use crate::lex::Cursor;

pub(super) fn syntax(c: &Cursor<'_, '_>, what: &'static str) -> ModelError {
    let near = c.peek().map_or_else(String::new, |t| t.text.chars().take(40).collect());
    ModelError::Syntax { offset: c.offset(), near, what }
}

pub(super) fn name(c: &mut Cursor<'_, '_>) -> Result<String, ModelError> {
    c.eat_identifier().map(|n| n.into_owned()).ok_or_else(|| syntax(c, "a name was expected"))
}

pub(super) fn expect_punct(c: &mut Cursor<'_, '_>, punct: char) -> Result<(), ModelError> {
    if c.eat_punct(punct) { Ok(()) } else { Err(syntax(c, "a parenthesis was expected")) }
}

/// Name of a charset or collation: a word, a quoted name or a string.
pub(super) fn charset_word(c: &mut Cursor<'_, '_>) -> Result<String, ModelError> {
    if let Some(value) = c.peek().and_then(|t| t.string_value()) {
        c.take();
        return Ok(value.into_owned());
    }
    name(c)
}
