//! Parses CREATE TABLE into a table model.

use super::{
    column_parser::parse_column,
    error::ModelError,
    foreign_keys::ForeignKeyNames,
    key::Key,
    key_parser::{TableElement, parse_table_element},
    parse_helpers::{expect_punct, parse_identifier, parse_name_or_string, syntax_error},
    table::{TableDefaults, TableModel},
};
use crate::{
    charset::{charset_of_collation, normalise_charset, normalise_collation},
    lex::{Cursor, tokenize},
    name::TableName,
    sql_mode::SqlMode,
};

impl TableModel {
    /// Parses a CREATE TABLE with a column list, such as the output of `SHOW CREATE TABLE`. The LIKE and
    /// SELECT forms are errors.
    ///
    /// `mode` is the sql_mode under which the statement was written. `default_schema` qualifies an
    /// unqualified table name. `defaults` applies if the statement has no character set, which `SHOW CREATE
    /// TABLE` always prints.
    pub fn parse_create(
        sql: &str,
        mode: SqlMode,
        default_schema: &str,
        defaults: &TableDefaults,
    ) -> Result<TableModel, ModelError> {
        let tokens = tokenize(sql, mode)?;
        let c = &mut Cursor::new(&tokens);

        if !c.eat_word("CREATE") {
            return Err(syntax_error(c, "expected CREATE TABLE"));
        }
        c.eat_words(&["OR", "REPLACE"]);
        c.eat_word("TEMPORARY");
        if !c.eat_word("TABLE") {
            return Err(syntax_error(c, "expected CREATE TABLE"));
        }
        c.eat_words(&["IF", "NOT", "EXISTS"]);
        let mut table = TableName::new(default_schema, parse_identifier(c)?);
        if c.eat_punct('.') {
            table = TableName::new(table.table, parse_identifier(c)?);
        }

        let mut model = TableModel {
            name: table,
            columns: Vec::new(),
            keys: Vec::new(),
            foreign_keys: Vec::new(),
            charset: None,
            collation: None,
            engine: None,
            sequence: false,
            system_versioned: false,
            utf8_only: false,
            validates_ascii: false,
            lacks_gb18030: false,
        };

        // Parse the table options first, because the columns inherit from them.
        let body = c.index();
        if !c.is_punct('(') || !c.skip_parens() {
            return Err(syntax_error(c, "expected a column list"));
        }
        model.parse_options(c, defaults)?;

        c.seek(body);
        model.parse_elements(sql, c, mode)?;
        if model.columns.is_empty() {
            return Err(syntax_error(c, "the table has no columns"));
        }
        Ok(model)
    }

    /// Parses the table options, skipping unknown ones.
    fn parse_options(&mut self, c: &mut Cursor<'_, '_>, defaults: &TableDefaults) -> Result<(), ModelError> {
        while !c.at_end() && !c.is_word("PARTITION") {
            if c.is_word("SELECT") || c.is_word("AS") {
                return Err(syntax_error(c, "the columns of CREATE TABLE .. SELECT cannot be determined"));
            }
            if !self.parse_option(c)? {
                c.skip_token_or_group();
            }
        }

        if self.charset.is_none() {
            self.charset.clone_from(&defaults.charset);
            self.collation.clone_from(&defaults.collation);
        }
        Ok(())
    }

    /// Parses one table option. Returns `false` without advancing the cursor if the model does not track the
    /// option.
    pub(super) fn parse_option(&mut self, c: &mut Cursor<'_, '_>) -> Result<bool, ModelError> {
        let start = c.index();
        c.eat_word("DEFAULT");
        if c.eat_words(&["CHARACTER", "SET"]) || c.eat_word("CHARSET") {
            c.eat_punct('=');
            // DEFAULT means the character set of the database, which is represented by `None`.
            self.charset =
                Some(normalise_charset(&parse_name_or_string(c)?)).filter(|charset| charset != "default");
            self.collation = None;
        } else if c.eat_word("COLLATE") {
            c.eat_punct('=');
            let collation = normalise_collation(&parse_name_or_string(c)?);
            if let Some(charset) = charset_of_collation(&collation) {
                self.charset = Some(charset.to_owned());
            }
            self.collation = Some(collation);
        } else if c.eat_word("ENGINE") {
            c.eat_punct('=');
            self.engine = Some(parse_name_or_string(c)?);
        } else if c.is_word("SEQUENCE") && c.peek_at(1).is_some_and(|t| t.is_punct('=')) {
            c.seek(c.index() + 2);
            self.sequence = c.eat_number() == Some(1);
        } else if c.eat_words(&["WITH", "SYSTEM", "VERSIONING"]) {
            self.system_versioned = true;
        } else {
            c.seek(start);
            return Ok(false);
        }
        Ok(true)
    }

    /// Parses the parenthesised list of columns, indexes and constraints.
    fn parse_elements(&mut self, sql: &str, c: &mut Cursor<'_, '_>, mode: SqlMode) -> Result<(), ModelError> {
        expect_punct(c, '(')?;
        // An index may be listed before its columns, so indexes and constraints are added after all columns.
        let mut elements = Vec::new();
        loop {
            match parse_table_element(c)? {
                Some(element) => elements.push(element),
                None => {
                    let mut definition = parse_column(sql, c, mode)?;
                    self.resolve_column_charset(&mut definition.column);
                    if self.column_index(&definition.column.name).is_some() {
                        let name = format!("column {}", definition.column.name);
                        return Err(ModelError::Duplicate { table: self.quoted_name(), name });
                    }
                    if definition.primary {
                        elements.push(TableElement::Key(inline_primary_key(&definition.column.name)));
                    }
                    elements.extend(definition.key.map(TableElement::Key));
                    elements.extend(definition.foreign.map(TableElement::Foreign));
                    self.columns.push(definition.column);
                }
            }
            if !c.eat_punct(',') {
                break;
            }
        }
        expect_punct(c, ')')?;

        // Add foreign keys last: they get an implicit index only if no index in the whole statement covers
        // them.
        let (foreign, others): (Vec<_>, Vec<_>) =
            elements.into_iter().partition(|e| matches!(e, TableElement::Foreign(_)));
        let mut names = ForeignKeyNames::for_table(self, mode);
        for element in others.into_iter().chain(foreign) {
            self.add_element(element, &mut names)?;
        }
        Ok(())
    }

    fn add_element(&mut self, element: TableElement, names: &mut ForeignKeyNames) -> Result<(), ModelError> {
        match element {
            TableElement::Check => Ok(()),
            TableElement::Period(columns) => {
                for column in columns {
                    let index = self.require_column(&column)?;
                    self.columns[index].nullable = false;
                }
                Ok(())
            }
            TableElement::Key(key) => self.add_key(key).map(drop),
            TableElement::Foreign(key) => self.add_foreign_key(key, names).map(drop),
        }
    }
}

/// Returns the primary key of a column that has the PRIMARY KEY attribute.
pub(super) fn inline_primary_key(column: &str) -> Key {
    let name = "PRIMARY".to_owned();
    Key { unique: true, primary: true, ..Key::from_columns(name, &[column.to_owned()]) }
}
