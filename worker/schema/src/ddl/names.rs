//! Parses table and database names.

use super::input::DdlError;
use crate::{lex::Cursor, name::TableName};

/// A table name and its byte range in the statement.
#[derive(Debug, Clone)]
pub(super) struct SpannedName {
    pub name: TableName,
    pub start: usize,
    pub end: usize,
}

/// Parses `[schema.]table` or MariaDB's `.table`. An unqualified table is in `default_schema`.
pub(super) fn parse_table_name(
    cursor: &mut Cursor<'_, '_>,
    default_schema: &str,
) -> Result<SpannedName, DdlError> {
    let start = cursor.offset();
    cursor.eat_punct('.');
    let first = cursor.eat_identifier().ok_or_else(|| DdlError::syntax(start, "expected a table name"))?;
    let mut end = end_of_previous(cursor);
    let mut parts = (default_schema.to_owned(), first.into_owned());
    if cursor.is_punct('.') {
        cursor.take();
        let offset = cursor.offset();
        let second =
            cursor.eat_identifier().ok_or_else(|| DdlError::syntax(offset, "expected a table name"))?;
        end = end_of_previous(cursor);
        parts = (parts.1, second.into_owned());
    }
    Ok(SpannedName { name: TableName::new(parts.0, parts.1), start, end })
}

pub(super) fn parse_schema_name(cursor: &mut Cursor<'_, '_>) -> Result<SpannedName, DdlError> {
    let start = cursor.offset();
    let name = cursor.eat_identifier().ok_or_else(|| DdlError::syntax(start, "expected a database name"))?;
    Ok(SpannedName { name: TableName::schema_only(name.into_owned()), start, end: end_of_previous(cursor) })
}

/// Returns the byte offset at which the last consumed token ends.
fn end_of_previous(cursor: &Cursor<'_, '_>) -> usize {
    let mut before = cursor.clone();
    before.seek(cursor.index().saturating_sub(1));
    before.peek().map_or(0, |t| t.end)
}
