//! One clause of an ALTER TABLE.

use std::{ops::Range, sync::Arc};

use super::operation::{Operation, Renamed};
use crate::lex::{Cursor, Token};

/// The `CONSTRAINT [name]` before a new index, foreign key or CHECK constraint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConstraintPrefix {
    /// The clause lacks the keyword.
    Absent,
    /// The keyword has no name.
    Unnamed,
    /// The name is the token with this index.
    Named(usize),
}

/// A clause, or one definition in `ADD (...)`. All indexes and cursors refer to the tokens of the whole statement.
#[derive(Debug, Clone)]
pub struct AlterClause<'a> {
    /// What the clause does.
    pub operation: Operation,
    /// The indexes of the clause's tokens, without the commas around it.
    pub range: Range<usize>,
    /// Whether the keywords end with `IF EXISTS` or `IF NOT EXISTS`.
    pub is_conditional: bool,
    /// The `CONSTRAINT [name]` of an [`Operation::Add`].
    pub constraint: ConstraintPrefix,
    /// Whether this is a `PARTITION BY` or `REMOVE PARTITIONING` that follows another clause without a comma.
    pub is_suffix: bool,
    /// The definitions of an [`Operation::AddList`], each as an [`Operation::Add`].
    pub items: Vec<AlterClause<'a>>,
    /// The known clauses whose keywords occur inside an [`Operation::Unknown`]. Each extends to its end.
    pub embedded: Vec<AlterClause<'a>>,
    pub(super) after_verb: usize,
    pub(super) operands: usize,
    pub(super) statement: Arc<[Token<'a>]>,
}

impl<'a> AlterClause<'a> {
    /// Returns the tokens of the clause.
    pub fn tokens(&self) -> &[Token<'a>] {
        &self.statement[self.range.clone()]
    }

    /// Returns the bytes of the clause in the original text.
    pub fn span(&self) -> Range<usize> {
        let start = self.start().offset();
        start..self.tokens().last().map_or(start, |last| last.end)
    }

    /// Returns this clause, followed by its `embedded` clauses.
    pub fn with_embedded(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(&self.embedded)
    }

    /// Returns a cursor at the first token.
    pub fn start(&self) -> Cursor<'_, 'a> {
        Cursor::at(&self.statement, self.range.start)
    }

    /// Returns a cursor after the first keyword, such as `ADD`. An item of a list has no such keyword.
    pub fn after_verb(&self) -> Cursor<'_, 'a> {
        Cursor::at(&self.statement, self.after_verb)
    }

    /// Returns a cursor after all keywords and `IF [NOT] EXISTS`. For most operations, that is the name of the object.
    pub fn operands(&self) -> Cursor<'_, 'a> {
        Cursor::at(&self.statement, self.operands)
    }

    /// Returns the token of the first operand.
    pub fn first_operand(&self) -> Option<&Token<'a>> {
        self.statement[..self.range.end].get(self.operands)
    }

    /// Returns the first operand if it is an identifier: the name of the object before the statement.
    pub fn name(&self) -> Option<String> {
        Some(self.first_operand()?.identifier()?.into_owned())
    }

    /// Returns the name that MODIFY, CHANGE, RENAME COLUMN or RENAME INDEX gives to its object.
    pub fn new_name(&self) -> Option<String> {
        let mut c = Cursor::at(&self.statement[..self.range.end], self.operands);
        match self.operation {
            Operation::Modify => {}
            Operation::Change => {
                c.eat_identifier()?;
            }
            Operation::Rename(Renamed::Column | Renamed::Index) => {
                c.eat_identifier()?;
                c.eat_word("TO");
            }
            _ => return None,
        }
        Some(c.eat_identifier()?.into_owned())
    }

    /// Returns the name after `CONSTRAINT` in an [`Operation::Add`].
    pub fn constraint_name(&self) -> Option<String> {
        let ConstraintPrefix::Named(index) = self.constraint else { return None };
        Some(self.statement.get(index)?.identifier()?.into_owned())
    }

    /// Returns whether one of these keywords occurs anywhere in the clause, even in an expression or as an unquoted name.
    pub fn mentions_any(&self, keywords: &[&str]) -> bool {
        self.tokens().iter().any(|token| keywords.iter().any(|keyword| token.is_word(keyword)))
    }

    /// Returns whether `PARTITION` is the first or second word. That also holds for partition operations that the
    /// parser does not know, whose commas may separate names.
    pub(crate) fn resembles_partition_operation(&self) -> bool {
        self.statement[self.range.start..].iter().take(2).any(|token| token.is_word("PARTITION"))
    }
}
