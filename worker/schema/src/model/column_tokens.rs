//! Locates the column definitions in a CREATE TABLE or ALTER TABLE.

use super::alter::{skip_alter_header, starts_trailing_clause};
use super::key_parser::parse_table_element;
use crate::lex::{Cursor, Token};

/// Returns the token index of the name of each column that a CREATE or ALTER TABLE defines. The result is
/// empty for other statements.
pub(crate) fn defined_column_tokens(tokens: &[Token<'_>]) -> Vec<usize> {
    let mut c = Cursor::new(tokens);
    let mut found = Vec::new();
    if c.eat_word("CREATE") {
        c.eat_words(&["OR", "REPLACE"]);
        c.eat_word("TEMPORARY");
        if c.eat_word("TABLE") {
            c.eat_words(&["IF", "NOT", "EXISTS"]);
            c.eat_identifier();
            if c.eat_punct('.') {
                c.eat_identifier();
            }
            collect_column_list(&mut c, &mut found);
        }
        return found;
    }
    if skip_alter_header(&mut c).is_err() {
        return found;
    }
    while !c.at_end() && !starts_trailing_clause(&c) {
        if c.eat_word("ADD") {
            if !starts_key_or_constraint(&c) {
                c.eat_word("COLUMN");
                c.eat_words(&["IF", "NOT", "EXISTS"]);
                if c.is_punct('(') {
                    collect_column_list(&mut c, &mut found);
                } else {
                    found.push(skip_to_column_name(&mut c));
                }
            }
        } else if c.is_word("MODIFY") || c.is_word("CHANGE") {
            let renames = c.take().is_some_and(|verb| verb.is_word("CHANGE"));
            c.eat_word("COLUMN");
            c.eat_words(&["IF", "EXISTS"]);
            let first = skip_to_column_name(&mut c);
            c.seek(first + usize::from(renames));
            found.push(if renames { skip_to_column_name(&mut c) } else { first });
        }
        c.skip_item();
        if !c.eat_punct(',') {
            break;
        }
    }
    found
}

/// Appends the token index of each column name in a parenthesised list of definitions.
fn collect_column_list(c: &mut Cursor<'_, '_>, found: &mut Vec<usize>) {
    if !c.eat_punct('(') {
        return;
    }
    loop {
        if !starts_key_or_constraint(c) {
            found.push(skip_to_column_name(c));
        }
        c.skip_item();
        if !c.eat_punct(',') {
            break;
        }
    }
    c.eat_punct(')');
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
