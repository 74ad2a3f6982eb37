//! Finds the names in a definition or its change, one after the other.

use std::borrow::Cow;

use crate::lex::{Cursor, Token, TokenKind};

/// A REFERENCES clause; places are bytes of the text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    /// The child's.
    pub columns: Vec<String>,
    /// It stands in the definition of a column, not of a key.
    pub of_column: bool,
    /// The word REFERENCES.
    pub start: usize,
    /// End of the parent's name.
    pub table_end: usize,
    /// End of the clause with its rules.
    pub end: usize,
    /// The parent's columns are named.
    pub named: bool,
    /// Nothing of the item stands behind it.
    pub last: bool,
    /// What another item begins with.
    pub verb: &'static str,
}

/// Words before the name of an index.
const KEY_KINDS: [&str; 4] = ["UNIQUE", "FULLTEXT", "SPATIAL", "VECTOR"];
/// Words that tell the parser of a table's name. Every source reserves them; in quotes they would hide that table.
const BEFORE_TABLES: [&str; 6] = ["REFERENCES", "WITH", "TO", "CONVERT", "TABLE", "RENAME"];

/// Walks over a statement, from one name to the next.
pub(super) struct NameWalker<'t, 'a> {
    pub c: Cursor<'t, 'a>,
    /// Words that are names, by their index.
    pub found: Vec<usize>,
    /// The column, or those of the key, whose definition comes.
    subject: Vec<String>,
    of_column: bool,
    /// Before another item: `ADD ` where each has one of its own.
    pub verb: &'static str,
    pub references: Vec<Reference>,
}

impl<'t, 'a> NameWalker<'t, 'a> {
    pub fn new(tokens: &'t [Token<'a>]) -> Self {
        let c = Cursor::new(tokens);
        Self { c, found: Vec::new(), subject: Vec::new(), of_column: false, verb: "", references: Vec::new() }
    }

    /// The next token is a name; gives it.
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

    /// `[schema.]table`, which has its quotes.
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

    /// `(column .., key .., ..)`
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

    /// A column, key or constraint as CREATE and ADD have them.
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

    /// `USING BTREE`, `TYPE BTREE`; a key may be called `type`.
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

    /// `(column, column(9) DESC, (expression))`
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

    /// What comes behind the name of a column or the columns of a key, up to the next item.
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
                // `(expression)`, or a function with arguments.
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

    /// What a foreign key refers to, from the word REFERENCES on.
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

    /// An expression in parentheses, if one is next.
    pub(super) fn expression(&mut self) {
        if self.c.is_punct('(') {
            self.operands();
        }
    }
}
