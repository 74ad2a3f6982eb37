//! The format version of a source's meta rows. One number covers the tables, the columns and their contents.
//!
//! Formats 1 and 2 store no number. Later formats put a stamp at the start of the control row's `done` column
//! and of every executed set whose text they change: `mariadb=;format 3 was written by a later version: run
//! that one`. Versions that predate the stamp read it as an invalid MariaDB set, show its text and stop.

use crate::error::TargetError;

/// The latest format that this version writes. It reads all earlier ones.
pub const FORMAT: u32 = 4;

const STAMP: &str = "mariadb=;format ";

/// The stamp of format 3, which is stored only while a load is unfinished. An earlier version would replicate into the
/// incomplete tables, and report them as synced.
pub(crate) const LOADING_STAMP: &str = "mariadb=;format 3 was written by a later version: run that one|";

/// The stamp of format 4, which is stored only together with [`crate::TRANSFORM_ROW`]. An earlier version would resume
/// the task without those rules, and copy what they exclude.
pub(crate) const TRANSFORM_STAMP: &str = "mariadb=;format 4 was written by a later version: run that one|";

/// Fails if a stored text begins with the stamp of a later format.
pub fn check_format(text: &str) -> Result<(), TargetError> {
    let number = text.strip_prefix(STAMP).and_then(|rest| rest.split([' ', '|']).next()?.parse().ok());
    match number {
        Some(found) if found > FORMAT => Err(TargetError::Later { found }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ExecutedSet, TxnIdMode, lane_progress::LaneProgress};

    #[test]
    fn later_format_is_rejected_whatever_follows_the_stamp() {
        let stamped = "mariadb=;format 5 was written by a later version: run that one|anything|lanes?";
        let later = TargetError::Later { found: 5 };
        assert_eq!(ExecutedSet::parse(stamped), Err(later.clone()));
        assert_eq!(LaneProgress::parse(TxnIdMode::Position, 1, stamped), Err(later));
        for text in ["", "|lanes 0:4", "mariadb=;0-1-5", "position=1;format 3.000001:4"] {
            assert_eq!(check_format(text), Ok(()), "{text}");
        }
    }
}
