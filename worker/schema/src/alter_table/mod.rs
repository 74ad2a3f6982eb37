//! The only parser of the header and the clauses of ALTER TABLE.
//!
//! [`AlterTable`] has the [`Header`] and a list of [`AlterClause`]s. Each clause has an [`Operation`] and its position
//! in the original text. The parser reads only the keywords of a clause, and leaves its operands, such as a column
//! definition, to the consumer.

mod clause;
mod header;
mod operation;
mod parse;
mod statement;
#[cfg(test)]
mod tests;

pub use clause::{AlterClause, ConstraintPrefix};
pub use header::{AlterError, Header};
pub(crate) use operation::UNMODELLED_OPTIONS;
pub use operation::{Added, Altered, Dropped, IndexKind, Operation, PartitionOperation, Renamed};
pub(crate) use parse::{first_clause, parse_clauses};
pub use statement::AlterTable;
