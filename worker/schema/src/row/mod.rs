//! Converts rows to SQL text and conflict tokens.

mod absent;
mod alike;
mod by_number;
mod byte_literal;
mod capacity;
mod cascades;
mod change;
mod coarse_keys;
mod comparer;
mod digits;
mod equality;
mod error;
mod extracted;
mod finder;
mod fit;
mod generated_check;
mod json_numbers;
mod lines;
mod literal;
mod load;
mod members;
mod narrow;
mod own_times;
mod pieces;
mod plan;
mod predicate;
mod safe;
mod safe_keys;
mod statement;
mod strict_mode;
#[cfg(test)]
mod tests;
mod tokens;
mod writer;
mod writer_pieces;
mod writer_tokens;
mod writer_zones;
mod zone_search;

pub use change::{RowChange, RowImage};
pub use comparer::{Incomparable, RowComparer};
pub use error::{Misfit, MisfitKind, MisfitReason, WriteError};
pub use extracted::extract_misfits;
pub use finder::{ROW_ITSELF, RowFinder};
pub use fit::Fit;
pub use generated_check::{CheckStatement, CheckedRow, has_unchecked_generated_columns};
pub use lines::LineWriter;
pub use load::LoadWriter;
pub use pieces::{Pieces, RowKind, RowPieces};
pub use plan::{misfits, narrower};
pub use strict_mode::{RowNeeds, Terms};
#[cfg(feature = "broken")]
pub use tokens::BrokenTokens;
pub use tokens::{TableTokenReason, TokenMode};
pub use writer::{Expect, RowWriter, RowWriterOptions};
