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
    let first = eat_name_part(cursor, start)?;

    let name = if cursor.eat_punct('.') {
        let offset = cursor.offset();
        TableName::new(first, eat_name_part(cursor, offset)?)
    } else {
        TableName::new(default_schema, first)
    };
    Ok(SpannedName { name, start, end: cursor.end_of_last() })
}

fn eat_name_part(cursor: &mut Cursor<'_, '_>, error_offset: usize) -> Result<String, DdlError> {
    let name =
        cursor.eat_identifier().ok_or_else(|| DdlError::syntax(error_offset, "expected a table name"))?;
    Ok(name.into_owned())
}

pub(super) fn parse_schema_name(cursor: &mut Cursor<'_, '_>) -> Result<SpannedName, DdlError> {
    let start = cursor.offset();
    let name = cursor.eat_identifier().ok_or_else(|| DdlError::syntax(start, "expected a database name"))?;
    Ok(SpannedName { name: TableName::schema_only(name.into_owned()), start, end: cursor.end_of_last() })
}
