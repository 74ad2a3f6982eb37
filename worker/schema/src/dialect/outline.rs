//! The positions of the clauses and columns in a CREATE TABLE or ALTER TABLE.
use std::ops::Range;

use super::edits::Edits;
use crate::{
    alter_table::{AlterTable, Operation, PartitionOperation},
    model::{ColumnTokens, defined_column_tokens, same_name},
};

/// An element of a CREATE TABLE, or a clause of an ALTER TABLE.
#[derive(Debug, Clone)]
pub(crate) struct Clause {
    pub range: Range<usize>,
    /// What the clause does. It is `None` for an element of a parenthesized list.
    pub operation: Option<Operation>,
}

impl Clause {
    /// Returns whether the clause is an element of a parenthesized list, where it needs no ADD.
    pub(crate) fn is_listed(&self) -> bool {
        self.operation.is_none()
    }
}

/// The definition of a column.
#[derive(Debug, Clone)]
pub(crate) struct ColumnClause {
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
    pub(crate) fn find_attribute(&self, edits: &Edits<'_, '_>, words: &[&str]) -> Option<usize> {
        self.attributes.iter().copied().find(|at| edits.is_any_word(*at, words))
    }

    /// Returns the tokens of the `NULL` or `NOT NULL` attribute.
    pub(crate) fn nullability(&self, edits: &Edits<'_, '_>) -> Option<Range<usize>> {
        let is_attribute =
            |at: &usize| edits.is_words(*at, &["NULL"]) && !edits.is_words(at - 1, &["DEFAULT"]);
        let null = self.attributes.iter().copied().rfind(is_attribute)?;
        Some(null - usize::from(edits.is_words(null - 1, &["NOT"]))..null + 1)
    }

    pub(crate) fn is_not_null(&self, edits: &Edits<'_, '_>) -> bool {
        self.nullability(edits).is_some_and(|words| words.len() == 2)
    }

    pub(crate) fn is_generated(&self, edits: &Edits<'_, '_>) -> bool {
        self.find_attribute(edits, &["AS"]).is_some()
    }
}

/// The structure of a statement whose names are in backticks, so that every unquoted word is a keyword.
#[derive(Debug)]
pub(crate) struct Outline {
    pub is_create: bool,
    /// The token of the IGNORE in ALTER IGNORE TABLE.
    pub ignore: Option<usize>,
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
    pub(crate) fn parse(edits: &Edits<'_, '_>) -> Option<Self> {
        let mut outline = match AlterTable::from_tokens(edits.tokens) {
            Ok(alter) => Self::of_alter_table(edits, &alter),
            Err(_) => Self::of_create_table(edits)?,
        };

        for names in defined_column_tokens(edits.tokens) {
            outline.columns.extend(parse_column_clause(edits, &outline.clauses, names));
        }
        Some(outline)
    }

    fn of_alter_table(edits: &Edits<'_, '_>, alter: &AlterTable<'_>) -> Self {
        let mut clauses = Vec::new();
        for clause in alter.clauses.iter().filter(|clause| !clause.operation.is_repartitioning()) {
            clauses.extend(
                clause.items.iter().map(|item| Clause { range: item.range.clone(), operation: None }),
            );
            clauses.push(Clause { range: clause.range.clone(), operation: Some(clause.operation) });
        }
        clauses.retain(|clause| !clause.range.is_empty());

        let header = &alter.header;
        let table = edits.name(header.name.end - 1);
        Self {
            is_create: false,
            ignore: header.ignore,
            table,
            clauses,
            columns: Vec::new(),
            tail: header.end,
        }
    }

    fn of_create_table(edits: &Edits<'_, '_>) -> Option<Self> {
        let mut c = edits.cursor(0);
        if !c.eat_word("CREATE") {
            return None;
        }
        while c.eat_any_word(&["OR", "REPLACE", "TEMPORARY"]) {}
        if !c.eat_word("TABLE") {
            return None;
        }
        c.eat_words(&["IF", "NOT", "EXISTS"]);
        let mut table = c.eat_identifier()?;
        if c.eat_punct('.') {
            table = c.eat_identifier()?;
        }

        let list = c.index();
        Some(Self {
            is_create: true,
            ignore: None,
            table: table.into_owned(),
            clauses: list_elements(edits, list),
            columns: Vec::new(),
            tail: edits.after_parens(list),
        })
    }

    pub(crate) fn column(&self, edits: &Edits<'_, '_>, name: &str) -> Option<&ColumnClause> {
        self.columns.iter().find(|column| same_name(&edits.name(column.name), name))
    }

    /// Returns the column that a clause defines.
    pub(crate) fn column_defined_by(&self, clause: &Clause) -> Option<&ColumnClause> {
        self.columns.iter().find(|column| column.clause.range == clause.range)
    }

    /// Returns the indexes of the tokens outside parentheses that may be table options.
    pub(crate) fn options(&self, edits: &Edits<'_, '_>) -> Vec<usize> {
        if self.is_create {
            return edits.top_level(self.tail..edits.tokens.len());
        }

        let options =
            self.clauses.iter().filter(|clause| clause.operation.is_some_and(may_have_table_options));
        options.flat_map(|clause| edits.top_level(clause.range.clone())).collect()
    }
}

fn may_have_table_options(operation: Operation) -> bool {
    match operation {
        Operation::Add(_)
        | Operation::AddList
        | Operation::Modify
        | Operation::Change
        | Operation::Alter(_)
        | Operation::Rename(_)
        | Operation::Drop(_)
        | Operation::OrderBy
        | Operation::Partition(PartitionOperation::Add | PartitionOperation::Drop) => false,
        // An unknown clause may be an option that known ones follow.
        Operation::Unknown
        | Operation::TableOptions
        | Operation::ConvertCharset
        | Operation::Algorithm
        | Operation::Lock
        | Operation::Union
        | Operation::DiscardTablespace
        | Operation::ImportTablespace
        | Operation::Partition(_) => true,
    }
}

/// Returns the elements of the parenthesised list that opens at token `open`.
fn list_elements(edits: &Edits<'_, '_>, open: usize) -> Vec<Clause> {
    let close = edits.after_parens(open).saturating_sub(1);
    let commas = edits.top_level(open + 1..close).into_iter().filter(|at| edits.is_punct(*at, ','));

    let mut elements = Vec::new();
    let mut start = open + 1;
    for end in commas.chain([close]) {
        if start < end {
            elements.push(Clause { range: start..end, operation: None });
        }
        start = end + 1;
    }
    elements
}

/// Locates the parts of a column definition.
fn parse_column_clause(
    edits: &Edits<'_, '_>,
    clauses: &[Clause],
    names: ColumnTokens,
) -> Option<ColumnClause> {
    let name = names.name;
    // The elements of `ADD (...)` come before the clause that holds them, so the first match is the innermost.
    let clause = clauses.iter().find(|clause| clause.range.contains(&name))?.clone();

    let mut attributes = edits.top_level(name + 2..clause.range.end);
    let end = attributes.iter().copied().find(|at| edits.is_any_word(*at, &["REFERENCES", "FIRST", "AFTER"]));
    let end = end.unwrap_or(clause.range.end);
    attributes.retain(|at| *at < end);

    let replaces = names.previous.map(|previous| edits.name(previous));
    Some(ColumnClause { clause, name, replaces, attributes, end })
}
