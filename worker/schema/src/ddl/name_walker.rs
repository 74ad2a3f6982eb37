//! Finds the identifiers and REFERENCES clauses in table and index DDL.

use std::borrow::Cow;

use crate::{
    alter_table::AlterTable,
    lex::{Cursor, Token, TokenKind},
};

/// A REFERENCES clause. Positions are byte offsets in the statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReferencesClause {
    /// The referencing columns of the child table.
    pub columns: Vec<String>,
    /// Whether the clause is part of a column definition rather than of a FOREIGN KEY.
    pub is_inline: bool,
    /// The start of the keyword REFERENCES.
    pub start: usize,
    /// The end of the parent table's name.
    pub table_end: usize,
    /// The end of the clause, including MATCH, ON DELETE and ON UPDATE.
    pub end: usize,
    /// Whether the clause lists the columns of the parent table.
    pub has_parent_columns: bool,
    /// Whether the clause is the last part of its column or key definition.
    pub ends_definition: bool,
    /// The prefix that a definition inserted after this one needs: `ADD ` or nothing.
    pub item_prefix: &'static str,
}

/// Keywords that may precede INDEX in CREATE INDEX.
const KEY_KINDS: [&str; 4] = ["UNIQUE", "FULLTEXT", "SPATIAL", "VECTOR"];
/// Keywords by which the parser recognises a table name. Every source reserves them, and quoting them would
/// hide the table from the parser.
const TABLE_NAME_KEYWORDS: [&str; 6] = ["REFERENCES", "WITH", "TO", "CONVERT", "TABLE", "RENAME"];

/// A parser that records the unquoted identifiers and the REFERENCES clauses of a statement.
pub(super) struct NameWalker<'t, 'a> {
    pub cursor: Cursor<'t, 'a>,
    /// The token indexes of the unquoted identifiers.
    pub unquoted_names: Vec<usize>,
    /// The column that is being defined, or the columns of the key that is being defined.
    current_columns: Vec<String>,
    in_column_definition: bool,
    /// `ADD ` if each definition in the current list needs that prefix, and empty otherwise.
    pub item_prefix: &'static str,
    pub references: Vec<ReferencesClause>,
}

impl<'t, 'a> NameWalker<'t, 'a> {
    /// Records the names in a CREATE TABLE, ALTER TABLE, CREATE INDEX or DROP INDEX. Other statements have none.
    pub(super) fn walk(tokens: &'t [Token<'a>]) -> Self {
        let mut walker = Self::new(tokens);
        match AlterTable::from_tokens(tokens) {
            Ok(alter) if alter.header.has_ignore_before_online() => {}
            Ok(alter) => walker.walk_alter_table(&alter),
            Err(_) => walker.walk_create_or_drop(),
        }
        walker
    }

    fn new(tokens: &'t [Token<'a>]) -> Self {
        let cursor = Cursor::new(tokens);
        Self {
            cursor,
            unquoted_names: Vec::new(),
            current_columns: Vec::new(),
            in_column_definition: false,
            item_prefix: "",
            references: Vec::new(),
        }
    }

    /// Consumes and returns the next token if it is an identifier, and records it if it is unquoted.
    pub(super) fn eat_name(&mut self) -> Option<String> {
        let token = self.cursor.peek()?;
        match token.kind {
            TokenKind::Word if self.cursor.is_any_word(&TABLE_NAME_KEYWORDS) => return None,
            TokenKind::Word | TokenKind::Introducer => self.unquoted_names.push(self.cursor.index()),
            TokenKind::QuotedIdent => {}
            _ => return None,
        }
        self.cursor.take();
        token.identifier().map(Cow::into_owned)
    }

    /// Consumes an identifier, unless the next token is one of the keywords in `unless`.
    pub(super) fn eat_optional_name(&mut self, unless: &[&str]) {
        if !self.cursor.is_any_word(unless) {
            self.eat_name();
        }
    }

    pub(super) fn skip_if_exists(&mut self) {
        if !self.cursor.eat_words(&["IF", "NOT", "EXISTS"]) {
            self.cursor.eat_words(&["IF", "EXISTS"]);
        }
    }

    /// Skips `[schema.]table`, which is already quoted, and a following `WAIT n` or `NOWAIT`.
    pub(super) fn skip_table_name(&mut self) {
        self.cursor.take();
        if self.cursor.eat_punct('.') {
            self.cursor.take();
        }
        self.cursor.skip_wait();
    }

    /// Records the names in a CREATE TABLE, CREATE INDEX or DROP INDEX.
    fn walk_create_or_drop(&mut self) {
        let creates = self.cursor.eat_word("CREATE");
        if !creates && !self.cursor.eat_word("DROP") {
            return;
        }
        self.cursor.eat_words(&["OR", "REPLACE"]);
        self.cursor.eat_any_word(&["ONLINE", "OFFLINE"]);
        self.cursor.eat_word("IGNORE");

        if creates && self.cursor.eat_word("TABLE") {
            self.skip_if_exists();
            self.skip_table_name();
            self.walk_create_table();
        } else {
            self.cursor.eat_any_word(&KEY_KINDS);
            if self.cursor.eat_word("INDEX") {
                self.skip_if_exists();
                self.eat_name();
                while !self.cursor.at_end() && !self.cursor.eat_word("ON") {
                    self.cursor.take();
                }
                self.skip_table_name();
                self.walk_column_list();
            }
        }
    }

    fn walk_create_table(&mut self) {
        if self.cursor.is_punct('(')
            && !self.cursor.peek_at(1).is_some_and(|t| t.is_word("LIKE") || t.is_word("SELECT"))
        {
            self.walk_definition_list();
        }

        while !self.cursor.at_end() {
            if self.cursor.eat_words(&["PARTITION", "BY"]) {
                self.walk_partitioning();
            } else {
                self.cursor.take();
            }
        }
    }

    /// Records the names in a parenthesised list of column, key and constraint definitions.
    pub(super) fn walk_definition_list(&mut self) {
        self.cursor.eat_punct('(');
        while !self.cursor.at_end() {
            self.walk_definition();
            if !self.cursor.eat_punct(',') {
                break;
            }
        }
        self.cursor.eat_punct(')');
    }

    /// Records the names in one column, key or constraint definition of a CREATE TABLE or an ADD clause.
    pub(super) fn walk_definition(&mut self) {
        if self.cursor.eat_word("CONSTRAINT") {
            self.skip_if_exists();
            self.eat_optional_name(&["PRIMARY", "UNIQUE", "FOREIGN", "CHECK"]);
        }

        let starts_key =
            self.cursor.is_any_word(&["PRIMARY", "UNIQUE", "FOREIGN", "FULLTEXT", "SPATIAL", "INDEX", "KEY"])
                || self.cursor.is_words(&["VECTOR", "INDEX"])
                || self.cursor.is_words(&["VECTOR", "KEY"]);
        if starts_key {
            if !self.cursor.is_any_word(&["INDEX", "KEY"]) {
                self.cursor.take();
            }
            self.cursor.eat_any_word(&["INDEX", "KEY"]);
            self.skip_if_exists();
            if !self.eat_index_type() {
                self.eat_name();
                self.eat_index_type();
            }
            self.current_columns = self.walk_column_list();
            self.in_column_definition = false;
            self.walk_attributes();
        } else if self.cursor.is_word("CHECK") {
            self.walk_attributes();
        } else if self.cursor.is_words(&["PERIOD", "FOR"]) {
            self.cursor.seek(self.cursor.index() + 2);
            self.eat_optional_name(&["SYSTEM_TIME"]);
            self.cursor.eat_word("SYSTEM_TIME");
            self.walk_column_list();
        } else {
            self.skip_if_exists();
            self.current_columns = self.eat_name().into_iter().collect();
            self.in_column_definition = true;
            self.walk_attributes();
        }
    }

    /// Consumes an index type such as `USING BTREE` or `TYPE BTREE`, and returns whether there was one.
    /// `type` alone may be the name of an index.
    fn eat_index_type(&mut self) -> bool {
        let typed = self.cursor.is_word("USING")
            || (self.cursor.is_word("TYPE")
                && self
                    .cursor
                    .peek_at(1)
                    .is_some_and(|t| ["BTREE", "HASH", "RTREE"].iter().any(|w| t.is_word(w))));
        if typed {
            self.cursor.seek(self.cursor.index() + 2);
        }
        typed
    }

    /// Records the names in a list such as `(a, b(9) DESC, (expression))`, and returns the listed columns.
    pub(super) fn walk_column_list(&mut self) -> Vec<String> {
        let mut names = Vec::new();
        if !self.cursor.eat_punct('(') {
            return names;
        }

        while !self.cursor.at_end() {
            if self.cursor.is_punct('(') {
                self.walk_expression();
            } else {
                names.extend(self.eat_name());
            }
            self.cursor.skip_item();
            if !self.cursor.eat_punct(',') {
                break;
            }
        }
        self.cursor.eat_punct(')');
        names
    }

    /// Consumes the attributes of a column or key, and records their unquoted identifiers and REFERENCES
    /// clauses.
    pub(super) fn walk_attributes(&mut self) {
        while let Some(token) = self.cursor.peek() {
            if token.is_punct(',') || token.is_punct(')') || self.cursor.is_words(&["PARTITION", "BY"]) {
                return;
            }

            if token.is_punct('(') {
                self.cursor.skip_parens();
                continue;
            }
            self.cursor.take();
            if token.is_word("AS") || token.is_word("CHECK") {
                self.walk_expression();
            } else if token.is_word("DEFAULT") {
                // The default may be `(expression)` or a function call.
                if self.cursor.peek_at(1).is_some_and(|t| t.is_punct('(')) && !self.cursor.is_punct('(') {
                    self.cursor.take();
                }
                self.walk_expression();
            } else if token.is_word("CONSTRAINT") {
                self.eat_optional_name(&["CHECK"]);
            } else if token.is_word("REFERENCES") {
                self.walk_references_clause(token.start);
            } else if token.is_word("AFTER") {
                self.eat_name();
            }
        }
    }

    /// Records a REFERENCES clause. Its keyword starts at byte `start` and is already consumed.
    fn walk_references_clause(&mut self, start: usize) {
        let columns = self.current_columns.clone();
        self.skip_table_name();
        let table_end = self.cursor.end_of_last();
        let has_parent_columns = self.cursor.is_punct('(');
        self.walk_column_list();

        loop {
            if self.cursor.eat_word("MATCH") {
                self.cursor.take();
            } else if self.cursor.is_words(&["ON", "DELETE"]) || self.cursor.is_words(&["ON", "UPDATE"]) {
                self.cursor.seek(self.cursor.index() + 2);
                // SET NULL, SET DEFAULT and NO ACTION are the actions with two words.
                self.cursor.eat_any_word(&["SET", "NO"]);
                self.cursor.take();
            } else {
                break;
            }
        }

        let ends_definition = self.cursor.peek().is_none_or(|t| t.is_punct(',') || t.is_punct(')'));
        self.references.push(ReferencesClause {
            columns,
            is_inline: self.in_column_definition,
            start,
            table_end,
            end: self.cursor.end_of_last(),
            has_parent_columns,
            ends_definition,
            item_prefix: self.item_prefix,
        });
    }

    /// Records the names in a parenthesised expression, if one follows.
    pub(super) fn walk_expression(&mut self) {
        if self.cursor.is_punct('(') {
            self.walk_operands();
        }
    }
}
