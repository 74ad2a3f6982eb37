//! Parses the indexes and constraints of CREATE TABLE and ALTER TABLE.

use super::{
    error::ModelError,
    key::{ForeignKey, Key, KeyPart},
    parse_helpers::{expect_punct, parse_identifier, syntax_error},
    verbatim::Verbatim,
};
use crate::lex::{Cursor, TokenKind};

/// An element of a table definition other than a column.
pub(super) enum TableElement {
    Key(Key),
    Foreign(NewForeignKey),
    /// `PERIOD FOR`: its columns are NOT NULL.
    Period(Vec<String>),
    /// A CHECK constraint, which does not affect row events.
    Check,
}

/// A foreign key and the name that the statement gives to its index.
pub(super) struct NewForeignKey {
    pub key: ForeignKey,
    pub index_name: Option<String>,
}

/// Parses an index or constraint. Returns `None` if a column definition starts at the cursor.
pub(super) fn parse_table_element(c: &mut Cursor<'_, '_>) -> Result<Option<TableElement>, ModelError> {
    let mut constraint = None;
    if c.eat_word("CONSTRAINT") {
        if !c.is_any_word(&["PRIMARY", "UNIQUE", "FOREIGN", "CHECK"]) {
            c.eat_words(&["IF", "NOT", "EXISTS"]);
            constraint = Some(parse_identifier(c)?);
        }
    } else if c.eat_words(&["PERIOD", "FOR"]) {
        parse_identifier(c)?;
        let columns = parse_key_parts(c)?.into_iter().filter_map(|p| p.column).collect();
        return Ok(Some(TableElement::Period(columns)));
    } else if c.is_word("CHECK") && c.peek_at(1).is_some_and(|t| t.is_punct('(')) {
        c.skip_item();
        return Ok(Some(TableElement::Check));
    } else if !starts_key(c) {
        return Ok(None);
    }

    if c.eat_word("CHECK") {
        c.skip_item();
        return Ok(Some(TableElement::Check));
    }
    if c.eat_words(&["FOREIGN", "KEY"]) {
        return parse_foreign_key(c, constraint).map(Some);
    }

    let primary = c.eat_words(&["PRIMARY", "KEY"]);
    let unique = primary || c.eat_word("UNIQUE");
    let keyword = Verbatim(c.peek().map(|t| t.text.to_owned()).unwrap_or_default());
    let special = !unique && c.eat_any_word(&["FULLTEXT", "SPATIAL", "VECTOR"]);
    if !primary {
        c.eat_any_word(&["KEY", "INDEX"]);
    }
    c.eat_words(&["IF", "NOT", "EXISTS"]);

    let mut index_name = None;
    if !c.is_punct('(') && !starts_index_type(c) {
        index_name = Some(parse_identifier(c)?);
    }
    if starts_index_type(c) {
        c.seek(c.index() + 2);
    }

    let parts = parse_key_parts(c)?;
    c.skip_item();
    let name = index_name.or(constraint).unwrap_or_default();
    Ok(Some(TableElement::Key(Key { name, unique, primary, special, keyword, parts, implicit: false })))
}

/// Parses an index definition. Returns `None` if anything else starts at the cursor.
pub(crate) fn parse_index(c: &mut Cursor<'_, '_>) -> Option<Key> {
    match parse_table_element(c) {
        Ok(Some(TableElement::Key(key))) => Some(key),
        _ => None,
    }
}

/// Returns whether an index type, such as `USING BTREE`, starts at the cursor.
fn starts_index_type(c: &Cursor<'_, '_>) -> bool {
    c.is_any_word(&["USING", "TYPE"]) && c.peek_at(1).is_some_and(|t| t.kind == TokenKind::Word)
}

/// Returns whether an index definition starts at the cursor. VECTOR is not reserved, so by itself it may be a
/// column name.
fn starts_key(c: &Cursor<'_, '_>) -> bool {
    c.is_any_word(&["PRIMARY", "UNIQUE", "KEY", "INDEX", "FULLTEXT", "SPATIAL", "FOREIGN"])
        || c.is_words(&["VECTOR", "INDEX"])
        || c.is_words(&["VECTOR", "KEY"])
}

/// Parses a parenthesised list of key parts.
pub(super) fn parse_key_parts(c: &mut Cursor<'_, '_>) -> Result<Vec<KeyPart>, ModelError> {
    expect_punct(c, '(')?;
    let mut parts = Vec::new();
    loop {
        let start = c.index();
        let mut part =
            KeyPart { column: None, prefix: None, descending: false, expression: Verbatim::default() };
        if c.is_punct('(') {
            c.skip_parens();
        } else {
            part.column = Some(parse_identifier(c)?);
            if c.eat_punct('(') {
                part.prefix = c.eat_number().and_then(|n| u32::try_from(n).ok());
                if part.prefix.is_none() {
                    return Err(syntax_error(c, "expected a prefix length"));
                }
                expect_punct(c, ')')?;
            }
        }

        part.expression = Verbatim(c.text(start, c.index()));
        if !c.eat_word("ASC") {
            part.descending = c.eat_word("DESC");
        }
        if c.eat_words(&["WITHOUT", "OVERLAPS"]) {
            part.column = None;
            part.expression = Verbatim(c.text(start, c.index()));
        }

        parts.push(part);
        if !c.eat_punct(',') {
            break;
        }
    }
    expect_punct(c, ')')?;
    Ok(parts)
}

/// Parses a foreign key, with the cursor after FOREIGN KEY.
fn parse_foreign_key(c: &mut Cursor<'_, '_>, constraint: Option<String>) -> Result<TableElement, ModelError> {
    c.eat_words(&["IF", "NOT", "EXISTS"]);
    let index_name = if c.is_punct('(') { None } else { Some(parse_identifier(c)?) };
    let columns = parse_key_parts(c)?.into_iter().filter_map(|p| p.column).collect();
    if !c.is_word("REFERENCES") {
        return Err(syntax_error(c, "expected REFERENCES"));
    }
    let mut key = parse_references(c)?;
    key.columns = columns;
    key.name = constraint;
    Ok(TableElement::Foreign(NewForeignKey { key, index_name }))
}

/// Parses `REFERENCES parent (..) [MATCH ..] [ON DELETE ..] [ON UPDATE ..]` into a foreign key without a name
/// or columns.
pub(super) fn parse_references(c: &mut Cursor<'_, '_>) -> Result<ForeignKey, ModelError> {
    c.take();
    let mut key = ForeignKey {
        name: None,
        columns: Vec::new(),
        parent_schema: None,
        parent_table: parse_identifier(c)?,
        cascades: false,
        reference_tail: Verbatim::default(),
        number: Verbatim::default(),
    };
    if c.eat_punct('.') {
        let table = parse_identifier(c)?;
        key.parent_schema = Some(key.parent_table);
        key.parent_table = table;
    }

    let start = c.index();
    c.skip_parens();
    if c.eat_word("MATCH") {
        c.take();
    }

    while c.is_words(&["ON", "DELETE"]) || c.is_words(&["ON", "UPDATE"]) {
        c.seek(c.index() + 2);
        if c.eat_word("CASCADE") || c.eat_words(&["SET", "NULL"]) || c.eat_words(&["SET", "DEFAULT"]) {
            key.cascades = true;
        } else if !c.eat_word("RESTRICT") && !c.eat_words(&["NO", "ACTION"]) {
            return Err(syntax_error(c, "expected a referential action"));
        }
    }
    key.reference_tail = Verbatim(c.text(start, c.index()));
    Ok(key)
}
