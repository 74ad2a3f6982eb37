//! A parsed ALTER TABLE, and the questions that several consumers ask about it.

use std::sync::Arc;

use super::{
    clause::AlterClause,
    header::{AlterError, Header},
    operation::{Operation, PartitionOperation},
    parse::clauses_from,
};
use crate::{
    lex::{Cursor, Token, tokenize},
    sql_mode::SqlMode,
};

/// An ALTER TABLE with its clauses.
///
/// The predicates report what the statement may do: an [`Operation::Unknown`] counts as every operation whose keywords
/// it contains. A consumer that applies or rewrites clauses matches on the operation of each clause instead.
#[derive(Debug, Clone)]
pub struct AlterTable<'a> {
    /// The part before the first clause.
    pub header: Header,
    /// The clauses, in the order of the text.
    pub clauses: Vec<AlterClause<'a>>,
    tokens: Arc<[Token<'a>]>,
}

impl<'a> AlterTable<'a> {
    /// Parses a statement that is written for the default `sql_mode`, as canonical text is.
    pub fn parse(sql: &'a str) -> Result<Self, AlterError> {
        Self::from_tokens(&tokenize(sql, SqlMode::default()).map_err(AlterError::Lex)?)
    }

    /// Parses the tokens of a statement. The indexes in the result refer to `tokens`.
    pub fn from_tokens(tokens: &[Token<'a>]) -> Result<Self, AlterError> {
        let header = Header::parse(&mut Cursor::new(tokens))?;
        let tokens = Arc::from(tokens);
        let clauses = clauses_from(&tokens, header.end);
        Ok(Self { header, clauses, tokens })
    }

    /// Parses a statement that [`crate::ddl::parse`] has accepted, or that a rule has derived from one. Returns `None`
    /// for any other statement, and deliberately also for a text that cannot be tokenised, which no server executes.
    pub fn recognise(sql: &'a str) -> Option<Self> {
        Self::parse(sql).ok()
    }

    /// Returns the tokens of the whole statement.
    pub fn tokens(&self) -> &[Token<'a>] {
        &self.tokens
    }

    /// Returns the clauses, each followed by the known clauses that it may contain if it is unknown.
    pub fn possible_clauses(&self) -> impl Iterator<Item = &AlterClause<'a>> {
        self.clauses.iter().flat_map(AlterClause::with_embedded)
    }

    /// Returns the possible clauses with this operation. The items of `ADD (...)` are not searched.
    pub fn clauses_with(&self, operation: Operation) -> impl Iterator<Item = &AlterClause<'a>> {
        self.possible_clauses().filter(move |clause| clause.operation == operation)
    }

    /// Returns whether a clause has this operation.
    pub fn has(&self, operation: Operation) -> bool {
        self.clauses_with(operation).next().is_some()
    }

    /// Returns whether the statement is an ALTER IGNORE TABLE, which deletes the rows that violate a new unique key.
    pub fn ignores_duplicates(&self) -> bool {
        self.header.ignore.is_some()
    }

    /// Returns whether the statement has MODIFY or CHANGE.
    pub fn modifies_columns(&self) -> bool {
        self.has(Operation::Modify) || self.has(Operation::Change)
    }

    /// Returns whether the statement can give existing columns another type or character set.
    pub fn redefines_columns(&self) -> bool {
        self.modifies_columns() || self.has(Operation::ConvertCharset)
    }

    /// Returns the operation on partitions. A valid statement has at most one.
    pub fn partition_operation(&self) -> Option<PartitionOperation> {
        self.possible_clauses().find_map(|clause| match clause.operation {
            Operation::Partition(operation) => Some(operation),
            _ => None,
        })
    }

    /// Returns whether the statement moves rows between a partition and another table.
    pub fn moves_partition(&self) -> bool {
        use PartitionOperation::{ConvertFromTable, ConvertToTable, Exchange};
        matches!(self.partition_operation(), Some(Exchange | ConvertToTable | ConvertFromTable))
    }
}
