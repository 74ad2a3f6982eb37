//! Statements of the binlog: what they are, whose tables they touch, and their text under other names.

mod admin;
mod alter;
mod canonical;
mod charset;
mod create;
mod dml;
mod name_walker;
mod name_walker_alter;
mod names;
mod operands;
mod parse;
mod quoted;
mod references;
mod source;
mod statement;
#[cfg(test)]
mod tests;
mod unknown;

pub use dml::called;
pub use name_walker::Reference;
pub use parse::parse;
pub use quoted::quote_names;
pub use references::references;
pub use source::DdlError;
pub use statement::{DdlClass, DdlKind, DdlStatement, NewName, Sequences, XaVerb};
pub use unknown::UnknownDecision;
