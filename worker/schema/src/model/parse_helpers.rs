//! Helpers shared by the column, type and index parsers.

use super::error::ModelError;
use crate::lex::Cursor;

/// Creates a syntax error at the position of the cursor.
pub(super) fn syntax_error(c: &Cursor<'_, '_>, reason: &'static str) -> ModelError {
    let near = c.peek().map_or_else(String::new, |t| t.text.chars().take(40).collect());
    ModelError::Syntax { offset: c.offset(), near, reason }
}

pub(super) fn parse_identifier(c: &mut Cursor<'_, '_>) -> Result<String, ModelError> {
    c.eat_identifier().map(|n| n.into_owned()).ok_or_else(|| syntax_error(c, "expected an identifier"))
}

/// Consumes the parenthesis `punct`, or returns a syntax error.
pub(super) fn expect_punct(c: &mut Cursor<'_, '_>, punct: char) -> Result<(), ModelError> {
    if c.eat_punct(punct) { Ok(()) } else { Err(syntax_error(c, "expected a parenthesis")) }
}

/// Parses the name of a character set, collation or engine, which may be an identifier or a string.
pub(super) fn parse_name_or_string(c: &mut Cursor<'_, '_>) -> Result<String, ModelError> {
    if let Some(value) = c.peek().and_then(|t| t.string_value()) {
        c.take();
        return Ok(value.into_owned());
    }
    parse_identifier(c)
}
