//! Translates DDL between server families and versions.
//!
//! A statement is edited token by token rather than regenerated, so text that no rule matches reaches the
//! target unchanged. A clause is removed only if it has no effect on the source or does not affect stored
//! values.

mod alter;
mod checks;
mod columns;
mod defaults;
mod edits;
mod expressions;
mod foreign_keys;
mod keys;
mod options;
mod outline;
mod servers;
#[cfg(test)]
mod tests;
mod translate;

pub(crate) use defaults::{
    attribute_value_range, current_timestamp, current_timestamp_precision, default_value_range,
};
pub(crate) use edits::Edits;
pub(crate) use outline::{ColumnClause, Outline};
pub use servers::{ServerVersion, Servers};
pub use translate::Dialect;
