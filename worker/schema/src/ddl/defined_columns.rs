//! The column definitions in a CREATE TABLE or ALTER TABLE, read without the table.

use std::ops::Range;

use crate::lex::{Cursor, Token, tokenize_or_empty};
use crate::model::{Column, ColumnTokens, TableDefaults, TableModel, defined_column_tokens};
use crate::sql_mode::SqlMode;

/// One column definition of a statement.
#[derive(Debug, Clone)]
pub struct DefinedColumn {
    /// The column as the statement defines it.
    pub column: Column,
    /// The existing column that MODIFY or CHANGE converts; `None` for a new column.
    pub previous: Option<String>,
    /// The bytes of the definition in the statement.
    pub span: Range<usize>,
}

/// Returns the column definitions of a canonical CREATE TABLE or ALTER TABLE. Definitions that cannot be
/// parsed are skipped.
pub fn defined_columns(sql: &str) -> Vec<DefinedColumn> {
    let tokens = tokenize_or_empty(sql, SqlMode::default());
    defined_column_tokens(&tokens)
        .into_iter()
        .filter_map(|names| read_definition(sql, &tokens, names))
        .collect()
}

fn read_definition(sql: &str, tokens: &[Token<'_>], names: ColumnTokens) -> Option<DefinedColumn> {
    let mut c = Cursor::at(tokens, names.name);
    let start = c.offset();
    c.skip_definition();
    let span = start..c.end_of_last();

    let create = format!("CREATE TABLE t ({})", sql.get(span.clone())?);
    let column = TableModel::parse_create(&create, SqlMode::default(), "", &TableDefaults::default())
        .ok()?
        .columns
        .pop()?;
    let previous = names.previous.and_then(|index| Some(tokens.get(index)?.identifier()?.into_owned()));
    Some(DefinedColumn { column, previous, span })
}
