//! Compares complete tables between the sources and the target, and writes the statements that repair them. The
//! validator compares single rows by the same rules, through [`crate::RowComparer`].
//!
//! Rows are read through the text protocol, in sessions with `character_set_results=NULL`, the time zone +00:00 and the
//! sql_mode ALLOW_INVALID_DATES. Statements are UTF-8.

mod canonical;
mod change_keys;
mod checksum;
mod column;
mod comparison;
mod conditions;
mod constraints;
mod definitions;
mod printable;
mod repair;
mod restrictions;
pub(super) mod row_comparer;
mod row_text;

pub use change_keys::{ChangeKeys, TouchedRow};
pub use comparison::{RowHash, ShardDefinition, Side, TableComparison};
pub use definitions::{DefinitionPair, DefinitionReport, compare_definitions};
pub(super) use printable::{hex_literal, with_printable_strings};
pub use repair::{RepairStatement, RowRepair};
pub use restrictions::find_restrictions;

/// A row that was read with [`TableComparison::select_list`]. Further items may follow the compared columns.
pub type RowValues = [Option<Vec<u8>>];
