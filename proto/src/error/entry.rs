//! The type of an entry in the table of error codes, and lookups in that table.

use super::{
    Level, Scope, Verdict,
    codes::{Code, TABLE},
};

impl Code {
    /// The whole table, ordered by number.
    pub const fn all() -> &'static [Entry] {
        TABLE
    }

    /// The number that is printed.
    pub const fn number(self) -> i32 {
        self as i32
    }

    /// The case that has this number.
    pub fn from_number(number: i32) -> Option<Self> {
        TABLE.binary_search_by_key(&number, |e| e.number).ok().map(|i| TABLE[i].code)
    }

    /// What the table says about this case.
    pub fn entry(self) -> &'static Entry {
        // Variants are declared in the order of the table, which a test checks.
        let index = TABLE.partition_point(|e| e.number < self.number());
        &TABLE[index]
    }
}

/// One line of the table of codes.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    /// The case as our code names it.
    pub code: Code,
    /// The number that is printed; never reused for something else.
    pub number: i32,
    /// DM's class.
    pub class: &'static str,
    /// Scope unless the raiser says otherwise.
    pub scope: Scope,
    /// DM's level.
    pub level: Level,
    /// Verdict unless the raiser says otherwise.
    pub verdict: Verdict,
    /// One sentence on what it means.
    pub meaning: &'static str,
    /// One sentence on what to do; printed with the error.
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
