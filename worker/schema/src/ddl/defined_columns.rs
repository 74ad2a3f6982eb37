//! The column definitions in a CREATE TABLE or ALTER TABLE, read without the table.

use std::ops::Range;

use super::specifications::skip_definition;
use crate::lex::{Cursor, Token, tokenize};
use crate::model::{Column, TableDefaults, TableModel, defined_column_tokens};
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
    let mode = SqlMode::default();
    let tokens = tokenize(sql, mode).unwrap_or_default();
    let read = |name: usize| {
        let mut c = Cursor::new(&tokens);
        c.seek(name);
        let start = c.offset();
        skip_definition(&mut c);
        let span = start..c.end_of_last();
        let create = format!("CREATE TABLE t ({})", sql.get(span.clone())?);
        let column =
            TableModel::parse_create(&create, mode, "", &TableDefaults::default()).ok()?.columns.pop()?;
        Some(DefinedColumn { previous: previous_name(tokens.get(..name)?, &column), column, span })
    };
    defined_column_tokens(&tokens).into_iter().filter_map(read).collect()
}

/// Returns the name of the existing column that a MODIFY or CHANGE redefines. `before` holds the tokens that
/// precede the definition.
fn previous_name(before: &[Token<'_>], column: &Column) -> Option<String> {
    let optional =
        |token: &Token<'_>| ["COLUMN", "IF", "NOT", "EXISTS"].iter().any(|word| token.is_word(word));
    let last = before.iter().rfind(|token| !optional(token))?;
    if last.is_word("MODIFY") {
        return Some(column.name.clone());
    }
    last.identifier().filter(|_| !last.is_word("ADD")).map(std::borrow::Cow::into_owned)
}
