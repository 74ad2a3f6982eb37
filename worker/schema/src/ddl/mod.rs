//! Classifies binlog statements, finds the tables that they name, and rewrites those names.

mod admin;
mod alter;
mod canonical;
mod charset;
mod create;
mod defined_columns;
mod dml;
mod empty_strings;
mod input;
mod name_walker;
mod name_walker_alter;
mod names;
mod operands;
mod parse;
mod quoted;
mod references;
mod specifications;
mod statement;
mod stored_objects;
mod table_objects;
#[cfg(test)]
mod tests;
mod unknown;

pub use defined_columns::{DefinedColumn, defined_columns};
pub use dml::called_functions;
pub use empty_strings::empty_strings_as_null;
pub use input::DdlError;
pub use name_walker::ReferencesClause;
pub use parse::parse;
pub use quoted::quote_names;
pub use references::references_clauses;
pub use specifications::Rewritten;
pub use statement::{
    DdlClass, DdlKind, DdlStatement, NewName, SequenceUse, SkipReason, StoredObject, UnsupportedFeature,
    XaVerb,
};
pub use table_objects::{TableObjects, drop_checks_as_constraints, without_if_exists};
pub use unknown::UnknownDecision;
