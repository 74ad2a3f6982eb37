//! Splits the clauses of an ALTER TABLE, and recognises the operation of each.

use std::{ops::Range, sync::Arc};

use super::{
    clause::{AlterClause, ConstraintPrefix},
    operation::{
        Added, Altered, Dropped, IndexKind, OTHER_OPTIONS, Operation, PARTITION_VERBS, PartitionOperation,
        Renamed, UNMODELLED_OPTIONS,
    },
};
use crate::{
    lex::{Cursor, LexError, Token, tokenize},
    sql_mode::SqlMode,
};

/// Parses clauses that have no `ALTER TABLE name` before them.
pub(crate) fn parse_clauses(text: &str) -> Result<Vec<AlterClause<'_>>, LexError> {
    Ok(clauses_from(&tokenize(text, SqlMode::default())?.into(), 0))
}

/// Parses the clause at the start of `text`, which was cut from a parsed statement or generated. Returns `None` for an
/// empty text, and for one that cannot be tokenised.
pub(crate) fn first_clause(text: &str) -> Option<AlterClause<'_>> {
    parse_clauses(text).ok()?.into_iter().next()
}

/// Parses the clauses from the token `start`. An unmatched `)` ends the list, and so does a `;` in place of a clause.
pub(super) fn clauses_from<'a>(statement: &Arc<[Token<'a>]>, start: usize) -> Vec<AlterClause<'a>> {
    let mut clauses = Vec::new();
    let mut c = Cursor::at(statement, start);
    let mut is_suffix = false;

    while !c.at_end() && !c.is_punct(';') {
        clauses.push(AlterClause { is_suffix, ..parse_clause(statement, &mut c) });

        is_suffix = c.is_repartitioning();
        if !is_suffix && !c.eat_punct(',') {
            break;
        }
    }
    clauses
}

/// Parses one clause, and leaves the cursor after it.
fn parse_clause<'a>(statement: &Arc<[Token<'a>]>, c: &mut Cursor<'_, 'a>) -> AlterClause<'a> {
    let mut clause = start_clause(statement, c, eat_keywords);
    match clause.operation {
        // No clause can follow a partition operation, and only a partitioning clause can follow ORDER BY. Their commas
        // separate names, so they do not end the clause.
        Operation::Partition(_) => c.seek(statement.len()),
        Operation::OrderBy => {
            while !c.at_end() && !c.is_repartitioning() {
                c.skip_token_or_group();
            }
        }
        _ => c.skip_definition(),
    }
    clause.range.end = c.index();

    match clause.operation {
        Operation::AddList => clause.items = parse_items(statement, clause.operands),
        Operation::Unknown => clause.embedded = find_embedded(statement, clause.range.clone()),
        _ => {}
    }
    clause
}

/// Parses the definitions of `ADD (...)`, whose opening parenthesis is the token `open`.
fn parse_items<'a>(statement: &Arc<[Token<'a>]>, open: usize) -> Vec<AlterClause<'a>> {
    let c = &mut Cursor::at(statement, open + 1);
    let mut items = Vec::new();
    loop {
        let mut item = start_clause(statement, c, eat_definition_keywords);
        item.after_verb = item.range.start;
        c.skip_item();
        item.range.end = c.index();
        items.push(item);

        if !c.eat_punct(',') {
            return items;
        }
    }
}

/// Finds the keywords of known clauses among the tokens of an unknown one.
fn find_embedded<'a>(statement: &Arc<[Token<'a>]>, range: Range<usize>) -> Vec<AlterClause<'a>> {
    let mut embedded = Vec::new();
    for start in range.clone() {
        let mut clause = start_clause(statement, &mut Cursor::at(statement, start), eat_keywords);
        if !matches!(clause.operation, Operation::Unknown | Operation::TableOptions) {
            clause.range.end = range.end;
            embedded.push(clause);
        }
    }
    embedded
}

/// Consumes the keywords at the cursor with `eat`, and returns a clause that ends after them.
fn start_clause<'a>(
    statement: &Arc<[Token<'a>]>,
    c: &mut Cursor<'_, 'a>,
    eat: fn(&mut Cursor<'_, '_>) -> Keywords,
) -> AlterClause<'a> {
    let start = c.index();
    let Keywords { operation, is_conditional, constraint } = eat(c);

    AlterClause {
        operation,
        range: start..c.index(),
        is_conditional,
        constraint,
        is_suffix: false,
        items: Vec::new(),
        embedded: Vec::new(),
        after_verb: start + 1,
        operands: c.index(),
        statement: Arc::clone(statement),
    }
}

/// The meaning of the keywords before the operands of a clause.
struct Keywords {
    operation: Operation,
    is_conditional: bool,
    constraint: ConstraintPrefix,
}

impl Keywords {
    fn unconditional(operation: Operation) -> Self {
        Self { operation, is_conditional: false, constraint: ConstraintPrefix::Absent }
    }

    /// Consumes the `IF EXISTS` that may follow the keywords of `operation`.
    fn with_if_exists(operation: Operation, c: &mut Cursor<'_, '_>) -> Self {
        Self { is_conditional: c.eat_words(&["IF", "EXISTS"]), ..Self::unconditional(operation) }
    }

    /// Consumes the `IF NOT EXISTS` that may follow the keywords of `operation`.
    fn with_if_not_exists(operation: Operation, c: &mut Cursor<'_, '_>) -> Self {
        Self { is_conditional: c.eat_words(&["IF", "NOT", "EXISTS"]), ..Self::unconditional(operation) }
    }
}

/// Consumes the keywords of a clause. Table options and unknown clauses consist only of operands.
fn eat_keywords(c: &mut Cursor<'_, '_>) -> Keywords {
    if let Some(operation) = eat_partition_operation(c) {
        return match operation {
            PartitionOperation::Add => Keywords::with_if_not_exists(Operation::Partition(operation), c),
            _ => Keywords::with_if_exists(Operation::Partition(operation), c),
        };
    }

    if c.eat_word("ADD") {
        let keywords = eat_definition_keywords(c);
        let has_only_column_keywords = keywords.operation == Operation::Add(Added::Column)
            && keywords.constraint == ConstraintPrefix::Absent;
        if has_only_column_keywords && c.is_punct('(') {
            return Keywords { operation: Operation::AddList, ..keywords };
        }
        return keywords;
    }

    match eat_operation_on_object(c) {
        Some(operation) => Keywords::with_if_exists(operation, c),
        None => Keywords::unconditional(eat_operation_on_table(c)),
    }
}

fn eat_partition_operation(c: &mut Cursor<'_, '_>) -> Option<PartitionOperation> {
    for (verb, operation) in PARTITION_VERBS {
        if c.eat_words(&[verb, "PARTITION"]) {
            return Some(operation);
        }
    }

    if c.eat_words(&["CONVERT", "TABLE"]) {
        Some(PartitionOperation::ConvertFromTable)
    } else if c.eat_words(&["PARTITION", "BY"]) {
        Some(PartitionOperation::PartitionBy)
    } else if c.eat_words(&["REMOVE", "PARTITIONING"]) {
        Some(PartitionOperation::Remove)
    } else {
        None
    }
}

/// Consumes the keywords of a definition that follows `ADD`, or is an item of its list.
fn eat_definition_keywords(c: &mut Cursor<'_, '_>) -> Keywords {
    let constraint = eat_constraint_prefix(c);

    let added = if c.eat_word("FOREIGN") {
        c.eat_word("KEY");
        Added::ForeignKey
    } else if c.eat_word("CHECK") {
        Added::Check
    } else if let Some(kind) = eat_index_kind(c) {
        Added::Index(kind)
    } else if c.eat_words(&["PERIOD", "FOR"]) {
        Added::Period
    } else if c.eat_words(&["SYSTEM", "VERSIONING"]) {
        Added::SystemVersioning
    } else {
        c.eat_word("COLUMN");
        Added::Column
    };

    Keywords { constraint, ..Keywords::with_if_not_exists(Operation::Add(added), c) }
}

fn eat_constraint_prefix(c: &mut Cursor<'_, '_>) -> ConstraintPrefix {
    if !c.eat_word("CONSTRAINT") {
        return ConstraintPrefix::Absent;
    }
    if c.is_any_word(&["PRIMARY", "UNIQUE", "FOREIGN", "CHECK"]) {
        return ConstraintPrefix::Unnamed;
    }

    c.eat_words(&["IF", "NOT", "EXISTS"]);
    let name = c.index();
    if c.eat_identifier().is_some() { ConstraintPrefix::Named(name) } else { ConstraintPrefix::Unnamed }
}

fn eat_index_kind(c: &mut Cursor<'_, '_>) -> Option<IndexKind> {
    let kind = if c.eat_word("PRIMARY") {
        IndexKind::Primary
    } else if c.eat_word("UNIQUE") {
        IndexKind::Unique
    } else if c.eat_word("FULLTEXT") {
        IndexKind::Fulltext
    } else if c.eat_word("SPATIAL") {
        IndexKind::Spatial
    } else if c.is_words(&["VECTOR", "INDEX"]) || c.is_words(&["VECTOR", "KEY"]) {
        // VECTOR is not reserved, so by itself it may be the name of a column.
        c.take();
        IndexKind::Vector
    } else if c.is_any_word(&["INDEX", "KEY"]) {
        IndexKind::Plain
    } else {
        return None;
    };

    c.eat_any_word(&["INDEX", "KEY"]);
    Some(kind)
}

/// Consumes the keywords of a clause that changes an existing object.
fn eat_operation_on_object(c: &mut Cursor<'_, '_>) -> Option<Operation> {
    if c.eat_word("MODIFY") {
        c.eat_word("COLUMN");
        Some(Operation::Modify)
    } else if c.eat_word("CHANGE") {
        c.eat_word("COLUMN");
        Some(Operation::Change)
    } else if c.eat_word("ALTER") {
        Some(Operation::Alter(eat_altered(c)))
    } else if c.eat_word("DROP") {
        Some(Operation::Drop(eat_dropped(c)))
    } else if c.eat_words(&["RENAME", "COLUMN"]) {
        Some(Operation::Rename(Renamed::Column))
    } else if c.eat_words(&["RENAME", "INDEX"]) || c.eat_words(&["RENAME", "KEY"]) {
        Some(Operation::Rename(Renamed::Index))
    } else {
        None
    }
}

fn eat_altered(c: &mut Cursor<'_, '_>) -> Altered {
    if c.eat_any_word(&["INDEX", "KEY"]) {
        Altered::Index
    } else if c.eat_word("CHECK") {
        Altered::Check
    } else if c.eat_word("CONSTRAINT") {
        Altered::Constraint
    } else {
        c.eat_word("COLUMN");
        Altered::Column
    }
}

fn eat_dropped(c: &mut Cursor<'_, '_>) -> Dropped {
    if c.eat_words(&["PRIMARY", "KEY"]) {
        Dropped::PrimaryKey
    } else if c.eat_any_word(&["INDEX", "KEY"]) {
        Dropped::Index
    } else if c.eat_words(&["FOREIGN", "KEY"]) {
        Dropped::ForeignKey
    } else if c.eat_word("CHECK") {
        Dropped::Check
    } else if c.eat_word("CONSTRAINT") {
        Dropped::Constraint
    } else if c.eat_words(&["PERIOD", "FOR"]) {
        Dropped::Period
    } else if c.eat_words(&["SYSTEM", "VERSIONING"]) {
        Dropped::SystemVersioning
    } else {
        c.eat_word("COLUMN");
        Dropped::Column
    }
}

/// Consumes the keywords of a clause that concerns the table as a whole.
fn eat_operation_on_table(c: &mut Cursor<'_, '_>) -> Operation {
    if c.eat_word("RENAME") {
        if !c.eat_any_word(&["TO", "AS"]) {
            c.eat_punct('=');
        }
        Operation::Rename(Renamed::Table)
    } else if c.eat_words(&["CONVERT", "TO"]) {
        Operation::ConvertCharset
    } else if c.eat_word("ALGORITHM") {
        c.eat_punct('=');
        Operation::Algorithm
    } else if c.eat_word("LOCK") {
        c.eat_punct('=');
        Operation::Lock
    } else if c.eat_words(&["ORDER", "BY"]) {
        Operation::OrderBy
    } else if c.eat_word("UNION") {
        Operation::Union
    } else if c.eat_word("DISCARD") {
        Operation::DiscardTablespace
    } else if c.eat_word("IMPORT") {
        Operation::ImportTablespace
    } else if starts_table_option(c) {
        Operation::TableOptions
    } else {
        Operation::Unknown
    }
}

fn starts_table_option(c: &Cursor<'_, '_>) -> bool {
    // MariaDB's storage engines define options of their own, which always have the form `name = value`.
    let is_assignment = c.peek_at(1).is_some_and(|token| token.is_punct('='));
    is_assignment || c.is_any_word(&UNMODELLED_OPTIONS) || c.is_any_word(&OTHER_OPTIONS)
}
