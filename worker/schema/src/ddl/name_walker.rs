//! Finds the identifiers and REFERENCES clauses in table and index DDL.

use std::borrow::Cow;

use crate::lex::{Cursor, Token, TokenKind};

/// A REFERENCES clause. Positions are byte offsets in the statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    /// The referencing columns of the child table.
    pub columns: Vec<String>,
    /// Whether the clause is part of a column definition rather than of a FOREIGN KEY.
    pub of_column: bool,
    /// The start of the keyword REFERENCES.
    pub start: usize,
    /// The end of the parent table's name.
    pub table_end: usize,
    /// The end of the clause, including MATCH, ON DELETE and ON UPDATE.
    pub end: usize,
    /// Whether the clause lists the columns of the parent table.
    pub named: bool,
    /// Whether the clause is the last part of its column or key definition.
    pub last: bool,
    /// The prefix that a definition inserted after this one needs: `ADD ` or nothing.
    pub verb: &'static str,
}

/// Keywords that may precede INDEX in CREATE INDEX.
const KEY_KINDS: [&str; 4] = ["UNIQUE", "FULLTEXT", "SPATIAL", "VECTOR"];
/// Keywords by which the parser recognises a table name. Every source reserves them, and quoting them would
/// hide the table from the parser.
const BEFORE_TABLES: [&str; 6] = ["REFERENCES", "WITH", "TO", "CONVERT", "TABLE", "RENAME"];

/// A parser that records the unquoted identifiers and the REFERENCES clauses of a statement.
pub(super) struct NameWalker<'t, 'a> {
    pub c: Cursor<'t, 'a>,
    /// The token indexes of the unquoted identifiers.
    pub found: Vec<usize>,
    /// The column that is being defined, or the columns of the key that is being defined.
    subject: Vec<String>,
    of_column: bool,
    /// `ADD ` if each definition in the current list needs that prefix, and empty otherwise.
    pub verb: &'static str,
    pub references: Vec<Reference>,
}

impl<'t, 'a> NameWalker<'t, 'a> {
    pub fn new(tokens: &'t [Token<'a>]) -> Self {
        let c = Cursor::new(tokens);
        Self { c, found: Vec::new(), subject: Vec::new(), of_column: false, verb: "", references: Vec::new() }
    }

    /// Consumes and returns the next token if it is an identifier, and records it if it is unquoted.
    pub fn name(&mut self) -> Option<String> {
        let token = self.c.peek()?;
        match token.kind {
            TokenKind::Word if self.c.is_any_word(&BEFORE_TABLES) => return None,
            TokenKind::Word | TokenKind::Introducer => self.found.push(self.c.index()),
            TokenKind::QuotedIdent => {}
            _ => return None,
        }
        self.c.take();
        token.identifier().map(Cow::into_owned)
    }

    /// Consumes an identifier, unless the next token is one of the keywords in `unless`.
    pub(super) fn optional_name(&mut self, unless: &[&str]) {
        if !self.c.is_any_word(unless) {
            self.name();
        }
    }

    pub(super) fn if_exists(&mut self) {
        if !self.c.eat_words(&["IF", "NOT", "EXISTS"]) {
            self.c.eat_words(&["IF", "EXISTS"]);
        }
    }

    /// Skips `[schema.]table`, which is already quoted, and a following `WAIT n` or `NOWAIT`.
    pub(super) fn table(&mut self) {
        self.c.take();
        if self.c.eat_punct('.') {
            self.c.take();
        }
        if self.c.eat_word("WAIT") {
            self.c.take();
        }
        self.c.eat_word("NOWAIT");
    }

    /// Records the names in a CREATE TABLE, ALTER TABLE, CREATE INDEX or DROP INDEX. Other statements are
    /// ignored.
    pub fn statement(&mut self) {
        let create = self.c.eat_word("CREATE");
        let drop = !create && self.c.eat_word("DROP");
        let alter = !create && !drop && self.c.eat_word("ALTER");
        self.c.eat_words(&["OR", "REPLACE"]);
        self.c.eat_any_word(&["ONLINE", "OFFLINE"]);
        self.c.eat_word("IGNORE");
        if (create || alter) && self.c.eat_word("TABLE") {
            self.if_exists();
            self.table();
            if create { self.create() } else { self.alter() }
        } else if create || drop {
            self.c.eat_any_word(&KEY_KINDS);
            if self.c.eat_word("INDEX") {
                self.if_exists();
                self.name();
                while !self.c.at_end() && !self.c.eat_word("ON") {
                    self.c.take();
                }
                self.table();
                self.columns();
            }
        }
    }

    fn create(&mut self) {
        if self.c.is_punct('(')
            && !self.c.peek_at(1).is_some_and(|t| t.is_word("LIKE") || t.is_word("SELECT"))
        {
            self.items();
        }
        while !self.c.at_end() {
            if !self.partitioned() {
                self.c.take();
            }
        }
    }

    /// Records the names in a parenthesised list of column, key and constraint definitions.
    pub(super) fn items(&mut self) {
        self.c.eat_punct('(');
        while !self.c.at_end() {
            self.item();
            if !self.c.eat_punct(',') {
                break;
            }
        }
        self.c.eat_punct(')');
    }

    /// Records the names in one column, key or constraint definition of a CREATE TABLE or an ADD clause.
    pub(super) fn item(&mut self) {
        if self.c.eat_word("CONSTRAINT") {
            self.if_exists();
            self.optional_name(&["PRIMARY", "UNIQUE", "FOREIGN", "CHECK"]);
        }
        let next = |word: &str| self.c.peek_at(1).is_some_and(|t| t.is_word(word));
        let key =
            self.c.is_any_word(&["PRIMARY", "UNIQUE", "FOREIGN", "FULLTEXT", "SPATIAL", "INDEX", "KEY"])
                || (self.c.is_word("VECTOR") && (next("INDEX") || next("KEY")));
        if key {
            if !self.c.is_any_word(&["INDEX", "KEY"]) {
                self.c.take();
            }
            self.c.eat_any_word(&["INDEX", "KEY"]);
            self.if_exists();
            if !self.index_type() {
                self.name();
                self.index_type();
            }
            self.subject = self.columns();
            self.of_column = false;
            self.definition();
        } else if self.c.is_word("CHECK") {
            self.definition();
        } else if self.c.is_words(&["PERIOD", "FOR"]) {
            self.c.go_to(self.c.index() + 2);
            self.optional_name(&["SYSTEM_TIME"]);
            self.c.eat_word("SYSTEM_TIME");
            self.columns();
        } else {
            self.if_exists();
            self.subject = self.name().into_iter().collect();
            self.of_column = true;
            self.definition();
        }
    }

    /// Consumes an index type such as `USING BTREE` or `TYPE BTREE`, and returns whether there was one.
    /// `type` alone may be the name of an index.
    fn index_type(&mut self) -> bool {
        let typed = self.c.is_word("USING")
            || (self.c.is_word("TYPE")
                && self
                    .c
                    .peek_at(1)
                    .is_some_and(|t| ["BTREE", "HASH", "RTREE"].iter().any(|w| t.is_word(w))));
        if typed {
            self.c.go_to(self.c.index() + 2);
        }
        typed
    }

    /// Records the names in a list such as `(a, b(9) DESC, (expression))`, and returns the listed columns.
    pub(super) fn columns(&mut self) -> Vec<String> {
        let mut names = Vec::new();
        if !self.c.eat_punct('(') {
            return names;
        }
        while !self.c.at_end() {
            if self.c.is_punct('(') {
                self.expression();
            } else {
                names.extend(self.name());
            }
            self.c.skip_item();
            if !self.c.eat_punct(',') {
                break;
            }
        }
        self.c.eat_punct(')');
        names
    }

    /// Records the names in the attributes that follow a column name or key parts, up to the next definition.
    pub(super) fn definition(&mut self) {
        while let Some(token) = self.c.peek() {
            if token.is_punct(',') || token.is_punct(')') || self.c.is_words(&["PARTITION", "BY"]) {
                return;
            }
            if token.is_punct('(') {
                self.c.skip_parens();
                continue;
            }
            self.c.take();
            if token.is_word("AS") || token.is_word("CHECK") {
                self.expression();
            } else if token.is_word("DEFAULT") {
                // The default may be `(expression)` or a function call.
                if self.c.peek_at(1).is_some_and(|t| t.is_punct('(')) && !self.c.is_punct('(') {
                    self.c.take();
                }
                self.expression();
            } else if token.is_word("CONSTRAINT") {
                self.optional_name(&["CHECK"]);
            } else if token.is_word("REFERENCES") {
                self.reference(token.start);
            } else if token.is_word("AFTER") {
                self.name();
            }
        }
    }

    /// Records a REFERENCES clause. Its keyword starts at byte `start` and is already consumed.
    fn reference(&mut self, start: usize) {
        let columns = self.subject.clone();
        self.table();
        let table_end = self.c.end_of_last();
        let named = self.c.is_punct('(');
        self.columns();
        loop {
            if self.c.eat_word("MATCH") {
                self.c.take();
            } else if self.c.is_words(&["ON", "DELETE"]) || self.c.is_words(&["ON", "UPDATE"]) {
                self.c.go_to(self.c.index() + 2);
                let two = self.c.is_any_word(&["SET", "NO"]);
                self.c.go_to(self.c.index() + 1 + usize::from(two));
            } else {
                break;
            }
        }
        let last = self.c.peek().is_none_or(|t| t.is_punct(',') || t.is_punct(')'));
        self.references.push(Reference {
            columns,
            of_column: self.of_column,
            start,
            table_end,
            end: self.c.end_of_last(),
            named,
            last,
            verb: self.verb,
        });
    }

    /// Records the names in a parenthesised expression, if one follows.
    pub(super) fn expression(&mut self) {
        if self.c.is_punct('(') {
            self.operands();
        }
    }
}
