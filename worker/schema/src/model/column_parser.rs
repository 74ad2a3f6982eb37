//! Parses the column definitions of CREATE TABLE and ALTER TABLE.

use super::{
    column::{Column, Generated},
    error::ModelError,
    key::Key,
    key_parser::NewForeignKey,
    parse_helpers::{parse_identifier, parse_name_or_string, syntax_error},
    types::{ColumnType, TypeKind},
    types_parser::parse_data_type,
    verbatim::Verbatim,
};
use crate::{
    charset::{normalise_charset, normalise_collation},
    lex::{Cursor, TokenKind},
    sql_mode::SqlMode,
};

/// A parsed column, with the keys and the position that its definition declares.
pub(super) struct ColumnDefinition {
    pub column: Column,
    pub key: Option<Key>,
    pub primary: bool,
    /// The inline `REFERENCES` clause.
    pub foreign: Option<NewForeignKey>,
    pub position: ColumnPosition,
}

/// Where ALTER TABLE puts a column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ColumnPosition {
    Unspecified,
    First,
    After(String),
}

/// Parses a column definition, up to the comma or parenthesis that ends it.
pub(super) fn parse_column(
    sql: &str,
    c: &mut Cursor<'_, '_>,
    mode: SqlMode,
) -> Result<ColumnDefinition, ModelError> {
    let name = parse_identifier(c)?;
    let mut column = Column {
        name,
        ty: ColumnType::plain(TypeKind::Int),
        nullable: true,
        charset: None,
        collation: None,
        generated: Generated::No,
        invisible: false,
        auto_increment: false,
        on_update_now: false,
        default: None,
        expression: Verbatim::default(),
        type_keyword: Verbatim(c.peek().map(|t| t.text.to_owned()).unwrap_or_default()),
    };

    let is_serial = parse_data_type(c, mode, &mut column)?;
    let mut definition = ColumnDefinition {
        column,
        key: None,
        primary: false,
        foreign: None,
        position: ColumnPosition::Unspecified,
    };
    if is_serial {
        definition.column.nullable = false;
        definition.column.auto_increment = true;
        definition.add_unique_key();
    }

    while !c.at_end() && !c.is_punct(',') && !c.is_punct(')') && !c.is_repartitioning() {
        definition.parse_attribute(sql, c)?;
    }
    Ok(definition)
}

impl ColumnDefinition {
    fn add_unique_key(&mut self) {
        let key = Key::from_columns(String::new(), std::slice::from_ref(&self.column.name));
        self.key = Some(Key { unique: true, ..key });
    }

    /// Parses one column attribute, such as NOT NULL or DEFAULT, into this definition.
    fn parse_attribute(&mut self, sql: &str, c: &mut Cursor<'_, '_>) -> Result<(), ModelError> {
        let column = &mut self.column;
        if c.eat_words(&["NOT", "NULL"]) {
            column.nullable = false;
        } else if c.eat_word("NULL") {
            column.nullable = true;
        } else if c.eat_words(&["SERIAL", "DEFAULT", "VALUE"]) {
            column.nullable = false;
            column.auto_increment = true;
            self.add_unique_key();
        } else if c.eat_word("DEFAULT") {
            let start = c.offset();
            skip_default_expression(c)?;
            column.default = sql.get(start..c.end_of_last()).map(str::to_owned);
        } else if c.eat_words(&["ON", "UPDATE"]) {
            column.on_update_now = true;
            skip_default_expression(c)?;
        } else if c.eat_word("AUTO_INCREMENT") {
            // AUTO_INCREMENT implies NOT NULL, which a later NULL attribute overrides.
            column.nullable = false;
            column.auto_increment = true;
        } else if c.eat_words(&["PRIMARY", "KEY"]) || c.is_word("KEY") {
            c.eat_word("KEY");
            column.nullable = false;
            self.primary = true;
        } else if c.eat_word("UNIQUE") {
            c.eat_word("KEY");
            self.add_unique_key();
        } else if c.eat_word("COLLATE") {
            c.eat_punct('=');
            column.collation = Some(normalise_collation(&parse_name_or_string(c)?));
        } else if c.eat_words(&["CHARACTER", "SET"]) || c.eat_word("CHARSET") {
            column.charset = Some(normalise_charset(&parse_name_or_string(c)?));
        } else if c.eat_any_word(&["VISIBLE", "VIRTUAL"]) {
            // Both are the default.
        } else if c.eat_word("INVISIBLE") {
            column.invisible = true;
        } else if c.eat_words(&["GENERATED", "ALWAYS"]) || c.is_word("AS") {
            c.eat_word("AS");
            let start = c.index();
            if c.eat_word("ROW") {
                c.take();
                column.generated = Generated::RowPeriod;
            } else {
                column.generated = Generated::Virtual;
                skip_parenthesised(c)?;
            }
            column.expression = Verbatim(c.text(start, c.index()));
        } else if c.eat_any_word(&["STORED", "PERSISTENT"]) {
            column.generated = Generated::Stored;
        } else if c.is_word("REFERENCES") {
            // MariaDB and MySQL 9 create a foreign key here. Older MySQL versions ignore the clause, and the
            // extra foreign key in the model then only reduces concurrency.
            let mut key = super::key_parser::parse_references(c)?;
            key.columns = vec![self.column.name.clone()];
            self.foreign = Some(NewForeignKey { key, index_name: None });
        } else if c.eat_word("FIRST") {
            self.position = ColumnPosition::First;
        } else if c.eat_word("AFTER") {
            self.position = ColumnPosition::After(parse_identifier(c)?);
        } else {
            return skip_irrelevant_attribute(c);
        }
        Ok(())
    }
}

/// Skips a column attribute that does not affect row events. Fails if the attribute is unknown.
fn skip_irrelevant_attribute(c: &mut Cursor<'_, '_>) -> Result<(), ModelError> {
    const WITH_VALUE: [&str; 8] = [
        "COMMENT",
        "ENGINE_ATTRIBUTE",
        "SECONDARY_ENGINE_ATTRIBUTE",
        "COLUMN_FORMAT",
        "STORAGE",
        "SRID",
        "REF_SYSTEM_ID",
        "COMPRESSED",
    ];

    if c.eat_word("CONSTRAINT") {
        if !c.is_word("CHECK") {
            parse_identifier(c)?;
        }
    } else if c.eat_word("CHECK") {
        skip_parenthesised(c)?;
    } else if c.eat_any_word(&WITH_VALUE) {
        // The value of COMPRESSED is optional.
        let has_value = c.eat_punct('=')
            || c.peek().is_some_and(|t| t.kind != TokenKind::Word)
            || c.is_any_word(&VALUE_WORDS);
        if has_value && !c.is_punct(',') && !c.is_punct(')') {
            c.take();
        }
    } else if c.eat_words(&["WITHOUT", "SYSTEM", "VERSIONING"])
        || c.eat_words(&["WITH", "SYSTEM", "VERSIONING"])
        || c.eat_word("ENFORCED")
        || c.eat_words(&["NOT", "ENFORCED"])
        || c.eat_words(&["NOT", "SECONDARY"])
    {
        // These attributes have no value.
    } else if c.peek().is_some_and(|t| t.kind == TokenKind::Word)
        && c.peek_at(1).is_some_and(|t| t.is_punct('='))
    {
        // Engine-defined options of MariaDB: name = value.
        c.seek(c.index() + 3);
    } else {
        return Err(syntax_error(c, "unknown column attribute"));
    }
    Ok(())
}

/// Words that are values of COLUMN_FORMAT and STORAGE.
const VALUE_WORDS: [&str; 5] = ["FIXED", "DYNAMIC", "DEFAULT", "DISK", "MEMORY"];

fn skip_parenthesised(c: &mut Cursor<'_, '_>) -> Result<(), ModelError> {
    if c.is_punct('(') && c.skip_parens() { Ok(()) } else { Err(syntax_error(c, "expected a parenthesis")) }
}

/// Skips a default: a literal, a function call, an expression in parentheses, or (MariaDB) a chain of those.
fn skip_default_expression(c: &mut Cursor<'_, '_>) -> Result<(), ModelError> {
    let is_operator =
        |c: &Cursor<'_, '_>| ['+', '-', '*', '/', '%', '|', '&', '^'].iter().any(|p| c.is_punct(*p));
    loop {
        skip_operand(c)?;
        if !is_operator(c) {
            return Ok(());
        }
        while is_operator(c) {
            c.take();
        }
    }
}

/// Skips a literal, a function call or an expression in parentheses, with its unary operators.
fn skip_operand(c: &mut Cursor<'_, '_>) -> Result<(), ModelError> {
    while c.eat_punct('-') || c.eat_punct('+') || c.eat_punct('~') || c.eat_punct('!') {}
    if c.is_punct('(') {
        return skip_parenthesised(c);
    }

    let Some(first) = c.peek().filter(|t| !matches!(t.kind, TokenKind::Punct(_))) else {
        return Err(syntax_error(c, "expected a default value"));
    };
    c.take();
    match first.kind {
        TokenKind::Introducer => {
            c.take();
        }
        // Adjacent string literals are concatenated.
        TokenKind::Str { .. } => {
            while c.peek().is_some_and(|t| matches!(t.kind, TokenKind::Str { .. })) {
                c.take();
            }
        }
        _ => {}
    }

    // A function has arguments, and may have a qualified name.
    while c.eat_punct('.') {
        c.take();
    }
    if c.is_punct('(') { skip_parenthesised(c) } else { Ok(()) }
}
