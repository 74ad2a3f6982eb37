//! Translates DDL between server families and versions.
//!
//! A statement is edited token by token and never printed again, so whatever no rule knows reaches the target as the
//! source had it. A clause is removed only if it has no effect on the source, or none on stored values.

mod alter;
mod checks;
mod columns;
mod defaults;
mod edits;
mod expressions;
mod keys;
mod options;
mod outline;
mod servers;
#[cfg(test)]
mod tests;
mod translate;

pub use servers::{ServerVersion, Servers};
pub use translate::Dialect;
