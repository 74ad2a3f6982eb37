//! Converts rows to SQL text and conflict tokens.

mod auto_datetimes;
mod byte_literal;
mod capacity;
mod cascades;
mod change;
mod coarse_keys;
pub mod diff;
mod digits;
mod display;
mod error;
mod extracted;
mod finder;
mod fit;
mod fragments;
mod generated_check;
mod json_numbers;
mod key_column;
mod literal;
mod load;
mod load_data;
mod members;
mod omitted_value;
mod plan;
mod predicate;
mod safe_keys;
mod safe_mode;
mod sorted_updates;
mod statement;
mod strict_mode;
#[cfg(test)]
mod tests;
mod tokens;
mod unique_keys;
mod value_check;
mod writer;
mod writer_fragments;
mod writer_tokens;
mod writer_zones;
mod zone_search;

pub use change::{RowChange, RowImage};
pub use diff::row_comparer::{Incomparable, RowComparer};
pub use error::{Misfit, MisfitKind, MisfitReason, WriteError};
pub use extracted::extracted_column_errors;
pub use finder::{ROW_EXISTENCE_BIT, RowFinder};
pub use fit::ColumnFit;
pub use fragments::{EncodedChange, RowKind, SqlFragments};
pub use generated_check::{CheckStatement, CheckedRow, has_unchecked_generated_columns};
pub use load::LoadWriter;
pub use load_data::LoadDataWriter;
pub use plan::{incompatible_columns, narrower_columns};
pub use strict_mode::{ExecutionMode, StrictModeNeeds};
#[cfg(feature = "broken")]
pub use tokens::BrokenTokens;
pub use tokens::{TableTokenReason, TokenMode};
pub use unique_keys::KeyConflict;
pub use writer::{ExpectedResult, RowWriter, RowWriterOptions};
