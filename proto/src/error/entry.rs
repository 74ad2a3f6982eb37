//! The type of an entry in the table of error codes, and lookups in that table.

use super::{
    Level, Scope, Verdict,
    codes::{Code, TABLE},
};

impl Code {
    /// Returns the entries of all error codes, ordered by number.
    pub const fn all() -> &'static [Entry] {
        TABLE
    }

    /// Returns the five-digit number that users see.
    pub const fn number(self) -> i32 {
        self as i32
    }

    /// Returns the code with this number, or `None` if it is unknown.
    pub fn from_number(number: i32) -> Option<Self> {
        TABLE.binary_search_by_key(&number, |e| e.number).ok().map(|i| TABLE[i].code)
    }

    /// Returns the table entry with the meaning and defaults of this code.
    pub fn entry(self) -> &'static Entry {
        // The table is ordered by number, which a test checks.
        let index = TABLE.partition_point(|e| e.number < self.number());
        &TABLE[index]
    }
}

/// An entry in the table of error codes.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    pub code: Code,
    /// The number that users see. It is never reused for a different error.
    pub number: i32,
    /// DM's class.
    pub class: &'static str,
    /// The default scope.
    pub scope: Scope,
    /// DM's level.
    pub level: Level,
    /// The default retry verdict.
    pub verdict: Verdict,
    /// The description for the error reference.
    pub meaning: &'static str,
    /// The default advice, in the notation of [`Advice`](crate::advice::Advice). Convert it to that type before it is shown.
    pub workaround: &'static str,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_is_ordered_and_every_code_finds_its_entry() {
        assert!(TABLE.windows(2).all(|pair| pair[0].number < pair[1].number));
        for entry in TABLE {
            assert_eq!(entry.code.entry().number, entry.number);
            assert_eq!(Code::from_number(entry.number), Some(entry.code));
            assert!(entry.meaning.ends_with('.'), "{}", entry.number);
        }
        assert_eq!(Code::from_number(1), None);
    }
}
