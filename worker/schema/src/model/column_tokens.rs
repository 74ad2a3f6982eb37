//! Locates the column definitions in a CREATE TABLE or ALTER TABLE.

use super::key_parser::parse_table_element;
use crate::{
    alter_table::{Added, AlterClause, AlterTable, Operation},
    lex::{Cursor, Token},
};

/// The token indexes of the names in one column definition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ColumnTokens {
    /// The name that starts the definition.
    pub name: usize,
    /// The name of the existing column that MODIFY or CHANGE redefines.
    pub previous: Option<usize>,
}

/// Locates each column that a CREATE TABLE or ALTER TABLE defines. The result is empty for other statements.
pub(crate) fn defined_column_tokens(tokens: &[Token<'_>]) -> Vec<ColumnTokens> {
    let Ok(alter) = AlterTable::from_tokens(tokens) else { return created_columns(tokens) };
    if alter.header.has_leading_dot || alter.header.has_ignore_before_online() {
        return Vec::new();
    }
    alter.clauses.iter().flat_map(columns_of_clause).collect()
}

fn columns_of_clause(clause: &AlterClause<'_>) -> Vec<ColumnTokens> {
    let c = &mut clause.operands();
    match clause.operation {
        Operation::Add(Added::Column) => vec![ColumnTokens { name: skip_to_column_name(c), previous: None }],
        Operation::AddList => clause.items.iter().flat_map(columns_of_clause).collect(),
        Operation::Modify => {
            let name = skip_to_column_name(c);
            vec![ColumnTokens { name, previous: Some(name) }]
        }
        Operation::Change => {
            let previous = skip_to_column_name(c);
            c.take();
            vec![ColumnTokens { name: skip_to_column_name(c), previous: Some(previous) }]
        }
        // The other known clauses define no column, and a definition in an unknown one cannot be located.
        _ => Vec::new(),
    }
}

/// Locates the columns of a CREATE TABLE. The result is empty for other statements.
fn created_columns(tokens: &[Token<'_>]) -> Vec<ColumnTokens> {
    let c = &mut Cursor::new(tokens);
    if !c.eat_word("CREATE") {
        return Vec::new();
    }
    c.eat_words(&["OR", "REPLACE"]);
    c.eat_word("TEMPORARY");
    if !c.eat_word("TABLE") {
        return Vec::new();
    }
    c.eat_words(&["IF", "NOT", "EXISTS"]);
    c.eat_identifier();
    if c.eat_punct('.') {
        c.eat_identifier();
    }
    if !c.eat_punct('(') {
        return Vec::new();
    }

    let mut columns = Vec::new();
    loop {
        if !starts_key_or_constraint(c) {
            columns.push(ColumnTokens { name: skip_to_column_name(c), previous: None });
        }
        c.skip_item();
        if !c.eat_punct(',') {
            return columns;
        }
    }
}

/// Skips the table qualifier that MariaDB allows before a column name, and returns the token index of the
/// name.
fn skip_to_column_name(c: &mut Cursor<'_, '_>) -> usize {
    c.eat_punct('.');
    while c.peek_at(1).is_some_and(|t| t.is_punct('.')) {
        c.seek(c.index() + 2);
    }
    c.index()
}

/// Returns whether an index or constraint starts at the cursor.
fn starts_key_or_constraint(c: &Cursor<'_, '_>) -> bool {
    !matches!(parse_table_element(&mut c.clone()), Ok(None))
}
