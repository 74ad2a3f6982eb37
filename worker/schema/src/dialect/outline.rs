//! The positions of the clauses and columns in a CREATE TABLE or ALTER TABLE.
use std::ops::Range;

use super::edits::Edits;
use crate::model::{defined_column_tokens, same_name};

/// An element of a CREATE TABLE, or a clause of an ALTER TABLE.
#[derive(Debug, Clone)]
pub(super) struct Clause {
    pub range: Range<usize>,
    /// The clause is an element of a parenthesized list, where it needs no ADD.
    pub listed: bool,
}

/// The definition of a column.
#[derive(Debug, Clone)]
pub(super) struct ColumnClause {
    pub clause: Clause,
    /// The token of the name. The type follows it.
    pub name: usize,
    /// The previous name, in a MODIFY or CHANGE.
    pub replaces: Option<String>,
    /// The tokens between the type's first word and REFERENCES, FIRST or AFTER that are outside parentheses.
    pub attributes: Vec<usize>,
    /// The index after the last attribute.
    pub end: usize,
}

impl ColumnClause {
    /// Returns the token index of the first attribute that is one of these keywords.
    pub fn find_attribute(&self, edits: &Edits<'_, '_>, words: &[&str]) -> Option<usize> {
        self.attributes.iter().copied().find(|at| edits.is_any_word(*at, words))
    }

    /// Returns the tokens of the `NULL` or `NOT NULL` attribute.
    pub fn nullability(&self, edits: &Edits<'_, '_>) -> Option<Range<usize>> {
        let is_attribute =
            |at: &usize| edits.is_words(*at, &["NULL"]) && !edits.is_words(at - 1, &["DEFAULT"]);
        let null = self.attributes.iter().copied().rfind(is_attribute)?;
        Some(null - usize::from(edits.is_words(null - 1, &["NOT"]))..null + 1)
    }

    pub fn is_not_null(&self, edits: &Edits<'_, '_>) -> bool {
        self.nullability(edits).is_some_and(|words| words.len() == 2)
    }

    pub fn is_generated(&self, edits: &Edits<'_, '_>) -> bool {
        self.find_attribute(edits, &["AS"]).is_some()
    }
}

/// The structure of a statement whose names are in backticks, so that every unquoted word is a keyword.
#[derive(Debug)]
pub(super) struct Outline {
    pub is_create: bool,
    /// The table's name without its database.
    pub table: String,
    pub clauses: Vec<Clause>,
    pub columns: Vec<ColumnClause>,
    /// The first token of the table options of a CREATE TABLE, or of the clauses of an ALTER TABLE.
    pub tail: usize,
}

impl Outline {
    /// Locates the clauses and columns of a CREATE TABLE or ALTER TABLE. Returns `None` for any other
    /// statement.
    pub fn parse(edits: &Edits<'_, '_>) -> Option<Self> {
        let mut c = edits.cursor(0);
        let is_create = c.eat_word("CREATE");
        if !is_create && !c.eat_word("ALTER") {
            return None;
        }
        while c.eat_any_word(&["OR", "REPLACE", "TEMPORARY", "ONLINE", "OFFLINE", "IGNORE"]) {}
        if !c.eat_word("TABLE") {
            return None;
        }
        while c.eat_any_word(&["IF", "NOT", "EXISTS"]) {}
        let mut table = c.eat_identifier()?;
        if c.eat_punct('.') {
            table = c.eat_identifier()?;
        }
        if c.eat_word("WAIT") {
            c.take();
        }
        c.eat_word("NOWAIT");
        let (start, mut clauses) = (c.index(), Vec::new());
        if is_create {
            clauses = list_elements(edits, start);
        } else {
            for range in split_at_commas(edits, start..edits.tokens.len()) {
                let mut c = edits.cursor(range.start);
                if c.eat_word("ADD") {
                    while c.eat_any_word(&["COLUMN", "IF", "NOT", "EXISTS"]) {}
                    clauses.extend(list_elements(edits, c.index()));
                }
                clauses.push(Clause { range, listed: false });
            }
        }
        let columns = defined_column_tokens(edits.tokens)
            .into_iter()
            .filter_map(|name| parse_column_clause(edits, &clauses, name));
        let columns = columns.collect();
        let tail = if is_create { edits.after_parens(start) } else { start };
        Some(Self { is_create, table: table.into_owned(), clauses, columns, tail })
    }

    pub fn column(&self, edits: &Edits<'_, '_>, name: &str) -> Option<&ColumnClause> {
        self.columns.iter().find(|column| same_name(&edits.name(column.name), name))
    }

    /// Returns the column that a clause defines.
    pub fn column_defined_by(&self, clause: &Clause) -> Option<&ColumnClause> {
        self.columns.iter().find(|column| column.clause.range == clause.range)
    }

    /// Returns the indexes of the tokens outside parentheses that may be table options.
    pub fn options(&self, edits: &Edits<'_, '_>) -> Vec<usize> {
        const VERBS: [&str; 7] = ["ADD", "DROP", "MODIFY", "CHANGE", "ALTER", "RENAME", "ORDER"];
        if self.is_create {
            return edits.top_level(self.tail..edits.tokens.len());
        }
        let options = self.clauses.iter().filter(|c| !c.listed && !edits.is_any_word(c.range.start, &VERBS));
        options.flat_map(|clause| edits.top_level(clause.range.clone())).collect()
    }
}

/// Returns the elements of the parenthesised list that opens at token `open`.
fn list_elements(edits: &Edits<'_, '_>, open: usize) -> Vec<Clause> {
    let inner = open + 1..edits.after_parens(open).saturating_sub(1);
    split_at_commas(edits, inner).into_iter().map(|range| Clause { range, listed: true }).collect()
}

/// Splits a range of tokens at its top-level commas, and stops at a partitioning clause.
fn split_at_commas(edits: &Edits<'_, '_>, range: Range<usize>) -> Vec<Range<usize>> {
    let (mut items, mut start, mut end) = (Vec::new(), range.start, range.end);
    for at in edits.top_level(range) {
        if edits.is_partitioning(at) {
            end = at;
            break;
        }
        if edits.is_punct(at, ',') {
            items.push(start..at);
            start = at + 1;
        }
    }
    items.push(start..end);
    items.retain(|item| !item.is_empty());
    items
}

/// Locates the parts of the column definition whose name is the token at index `name`.
fn parse_column_clause(edits: &Edits<'_, '_>, clauses: &[Clause], name: usize) -> Option<ColumnClause> {
    // The elements of `ADD (...)` come before the clause that holds them.
    let clause = clauses.iter().find(|clause| clause.range.contains(&name))?.clone();
    let mut attributes = edits.top_level(name + 2..clause.range.end);
    let end = attributes.iter().copied().find(|at| edits.is_any_word(*at, &["REFERENCES", "FIRST", "AFTER"]));
    let end = end.unwrap_or(clause.range.end);
    attributes.retain(|at| *at < end);
    let verb = clause.range.start;
    let replaces = (!clause.listed && edits.is_any_word(verb, &["MODIFY", "CHANGE"]))
        .then(|| edits.name(name - usize::from(edits.is_words(verb, &["CHANGE"]))));
    Some(ColumnClause { clause, name, replaces, attributes, end })
}
