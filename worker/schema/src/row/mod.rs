//! Converts rows to SQL text and conflict tokens.

mod change;
mod columns;
mod conflicts;
pub mod diff;
mod error;
mod generated_columns;
mod load;
mod lookup;
mod statements;
#[cfg(test)]
mod tests;
mod values;
mod writer;

pub use change::{RowChange, RowImage};
pub(crate) use columns::capacity::is_charset_subset;
pub use columns::extracted::{ExtractedColumn, extracted_column_errors};
pub use columns::fit::ColumnFit;
pub use columns::latin1::{Latin1Class, classify_latin1, show_latin1_readings};
pub use columns::plan::{incompatible_columns, narrower_columns};
pub use columns::strict_mode::{ExecutionMode, StrictModeNeeds};
pub use columns::value_rules::{TextReading, ValueRules};
pub use conflicts::order_rule::OrderRule;
#[cfg(feature = "broken")]
pub use conflicts::tokens::BrokenTokens;
pub use conflicts::tokens::{TableTokenReason, TokenMode};
pub use diff::row_comparer::{Incomparable, RowComparer};
pub use error::{Misfit, MisfitKind, MisfitReason, WriteError};
pub use generated_columns::check::{CheckStatement, CheckedRow, has_unchecked_generated_columns};
pub use load::insert::LoadWriter;
pub use load::load_data::LoadDataWriter;
pub use lookup::collisions::{CollatedKeys, CollisionSearch, KeyChange, KeyCollision};
pub(crate) use lookup::finder::column_bit;
pub use lookup::finder::{ROW_EXISTENCE_BIT, RowFinder};
pub use lookup::key_conflicts::KeyConflict;
pub use statements::keyless_scan::ScanStatement;
pub(crate) use values::literal::uuid_text;
pub use writer::fragments::{EncodedChange, RowKind, SqlFragments};
pub use writer::row_writer::{ExpectedResult, RowWriter, RowWriterOptions};
