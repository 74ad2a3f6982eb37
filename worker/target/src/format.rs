//! The format of a source's rows in the meta schema. One number stands for all of them: tables, columns, and the texts in these.
//!
//! Formats 1 and 2 store no number. Each later one puts a stamp at the beginning of `done` of the control lane's row, and of every
//! executed set whose text it changes: `mariadb=;format 3 was written by a later version: run that one`. Versions that know no
//! stamp take it for a bad set of MariaDB, show its words, and stop.

use crate::error::TargetError;

/// The format that this version writes. It reads all earlier ones.
pub const FORMAT: u32 = 2;

const STAMP: &str = "mariadb=;format ";

/// Refuses a stored text that begins with the stamp of a later format.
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
    use crate::{ExecutedSet, Mode, marks::Done};

    #[test]
    fn a_later_format_is_refused_whatever_follows_its_stamp() {
        let stamped = "mariadb=;format 3 was written by a later version: run that one|anything|lanes?";
        let later = TargetError::Later { found: 3 };
        assert_eq!(ExecutedSet::parse(stamped), Err(later.clone()));
        assert_eq!(Done::parse(Mode::Position, 1, stamped), Err(later));
        for text in ["", "|lanes 0:4", "mariadb=;0-1-5", "position=1;format 3.000001:4"] {
            assert_eq!(check_format(text), Ok(()), "{text}");
        }
    }
}
