//! Folds strings so that strings that are equal under a collation have the same folded form. Different
//! strings may also have the same form.
//!
//! Folding keeps ideographs and the characters that have the weight of an ASCII letter or digit ('á' becomes
//! `a`, 'ß' `ss`, '٣' `3`), and drops all others. The weights of a string are the concatenated weights of its
//! characters, so equal strings keep the same parts. `folds.tsv` is generated from real servers, and
//! `tests/schema/oracle/collations.rs` verifies every character under every listed collation.

mod known;
mod text;

use std::sync::OnceLock;

pub use known::{KnownCollations, same_rules};
pub(crate) use text::encode_latin1;
pub use text::{CharEncoding, InvalidText};

/// A group of collations that share their folding rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Fold {
    /// UCA 9.0.0.
    Uca900,
    /// UCA 14.0.0.
    Uca1400,
    /// UCA 5.2.0.
    Uca520,
    /// UCA 4.0.0.
    Uca400,
    /// The `general_ci` collations, with one weight per character.
    General,
    /// latin1 with 'ü' as 'y'.
    Swedish,
    /// latin1 with 'ä' as 'a'.
    German1,
    /// An ASCII letter equals only itself and its other case.
    Ascii,
    /// Like `Ascii`, except that '~' equals 'y' and two-byte characters are kept.
    Gbk,
}

/// The folds that have a column in `folds.tsv`, in column order.
const FOLD_TABLE_COLUMNS: [Fold; 7] =
    [Fold::Uca900, Fold::Uca1400, Fold::Uca520, Fold::Uca400, Fold::General, Fold::Swedish, Fold::German1];

/// The folded forms of the non-ASCII characters that are not dropped, with one column per fold.
const FOLD_TABLE: &str = include_str!("folds.tsv");

/// The collations of each fold, as verified against real servers.
pub const COLLATIONS: &[(Fold, &[&str])] = &[
    (Fold::Uca900, &["utf8mb4_0900_ai_ci", "utf8mb4_0900_as_ci", "utf8mb4_0900_as_cs"]),
    (
        Fold::Uca1400,
        &[
            "utf8mb4_uca1400_ai_ci",
            "utf8mb4_uca1400_ai_cs",
            "utf8mb4_uca1400_as_ci",
            "utf8mb4_uca1400_as_cs",
            "utf8mb4_uca1400_nopad_ai_ci",
            "utf8mb4_uca1400_nopad_ai_cs",
            "utf8mb4_uca1400_nopad_as_ci",
            "utf8mb4_uca1400_nopad_as_cs",
            "utf8mb3_uca1400_ai_ci",
            "utf8mb3_uca1400_as_ci",
            "utf8mb3_uca1400_as_cs",
        ],
    ),
    (
        Fold::Uca520,
        &[
            "utf8mb4_unicode_520_ci",
            "utf8mb4_unicode_520_nopad_ci",
            "utf8mb3_unicode_520_ci",
            "utf8mb3_unicode_520_nopad_ci",
        ],
    ),
    (
        Fold::Uca400,
        &["utf8mb4_unicode_ci", "utf8mb4_unicode_nopad_ci", "utf8mb3_unicode_ci", "utf8mb3_unicode_nopad_ci"],
    ),
    (
        Fold::General,
        &[
            "utf8mb4_general_ci",
            "utf8mb4_general_nopad_ci",
            "utf8mb3_general_ci",
            "utf8mb3_general_nopad_ci",
            "utf8mb3_general_mysql500_ci",
        ],
    ),
    (Fold::Swedish, &["latin1_swedish_ci", "latin1_swedish_nopad_ci"]),
    (Fold::German1, &["latin1_german1_ci"]),
    (Fold::Ascii, &["latin1_general_ci", "latin1_general_cs", "ascii_general_ci", "ascii_general_nopad_ci"]),
    (Fold::Gbk, &["gbk_chinese_ci", "gbk_chinese_nopad_ci"]),
];

impl Fold {
    /// Returns the fold for a lower-case collation name, or `None` if no fold is verified for it.
    pub fn for_collation(collation: &str) -> Option<Self> {
        COLLATIONS.iter().find(|(_, names)| names.contains(&collation)).map(|(fold, _)| *fold)
    }

    /// Appends the folded form of a character, which may be empty, to `folded`.
    pub fn push_char(self, c: char, folded: &mut Vec<u8>) {
        match c {
            '0'..='9' | 'a'..='z' | 'A'..='Z' => folded.push((c as u8).to_ascii_lowercase()),
            '~' if self == Fold::Gbk => folded.push(b'y'),
            '\0'..='\x7f' => {}
            _ if self.keeps_unchanged(c) => folded.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
            _ => {
                let table = self.table();
                if let Ok(at) = table.binary_search_by_key(&c, |(character, _)| *character) {
                    let (_, form) = table[at];
                    folded.extend_from_slice(form.as_bytes());
                }
            }
        }
    }

    /// Returns whether `c` is an ideograph that this fold keeps unchanged. Every Unicode collation
    /// distinguishes these ideographs.
    fn keeps_unchanged(self, c: char) -> bool {
        use Fold::*;
        ('\u{4e00}'..='\u{9fa5}').contains(&c)
            && matches!(self, Uca900 | Uca1400 | Uca520 | Uca400 | General | Gbk)
    }

    /// Returns the folded forms of non-ASCII characters, sorted by character.
    fn table(self) -> &'static [(char, &'static str)] {
        static TABLES: OnceLock<Vec<Vec<(char, &'static str)>>> = OnceLock::new();
        let Some(column) = FOLD_TABLE_COLUMNS.iter().position(|f| *f == self) else { return &[] };
        &TABLES.get_or_init(|| (0..FOLD_TABLE_COLUMNS.len()).map(read_column).collect())[column]
    }
}

/// Parses one column of `folds.tsv`. The lines are sorted, and each has a hexadecimal code point and one
/// field per fold, with `-` for a dropped character.
fn read_column(column: usize) -> Vec<(char, &'static str)> {
    FOLD_TABLE
        .lines()
        .filter_map(|line| {
            let mut fields = line.split('\t');
            let c = char::from_u32(u32::from_str_radix(fields.next()?, 16).ok()?)?;
            Some((c, fields.nth(column).filter(|kept| *kept != "-")?))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fold_table_is_complete_and_sorted() {
        for fold in FOLD_TABLE_COLUMNS {
            let table = fold.table();
            assert!(table.len() > 20 && table.windows(2).all(|w| w[0].0 < w[1].0), "{fold:?}");
        }
        assert_eq!(
            FOLD_TABLE.lines().filter(|l| l.split('\t').count() != 1 + FOLD_TABLE_COLUMNS.len()).count(),
            0
        );
        let whole = FOLD_TABLE.lines().all(|l| {
            let code = l.split('\t').next().unwrap_or_default();
            u32::from_str_radix(code, 16).ok().and_then(char::from_u32).is_some()
        });
        assert!(whole);
    }
}
