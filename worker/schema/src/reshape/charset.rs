//! The conversion of character sets and collations to utf8mb4.

use crate::{
    Column, TypeKind,
    charset::{charset_of_collation, normalise_charset, normalise_collation},
    dialect::Edits,
    model::{resolve_type_by_length, type_after_charset_conversion},
};

pub(super) const UTF8MB4: &str = "utf8mb4";
const BINARY: &str = "binary";
const GENERAL_COLLATION: &str = "utf8mb4_general_ci";
const BINARY_COLLATION: &str = "utf8mb4_bin";

/// The character sets whose collations utf8mb4 also has.
const UNICODE_CHARSETS: [&str; 6] = ["utf8mb4", "utf8mb3", "ucs2", "utf16", "utf16le", "utf32"];
/// The collations of those character sets that utf8mb4 lacks.
const RULES_WITHOUT_UTF8MB4: [&str; 2] = ["general_mysql500_ci", "tolower_ci"];
/// The languages of other character sets that utf8mb4 has too. Swedish is absent, because it is the default of latin1
/// and rarely a choice.
const LANGUAGE_RULES: [&str; 9] = [
    "croatian_ci",
    "czech_ci",
    "danish_ci",
    "german2_ci",
    "hungarian_ci",
    "lithuanian_ci",
    "polish_ci",
    "spanish_ci",
    "turkish_ci",
];

/// The conversion of text to utf8mb4.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CharsetRule {
    /// The collation that the user has named.
    pub collation: Option<String>,
}

impl CharsetRule {
    /// Returns the utf8mb4 collation for text that has this character set and collation on the source. Without a
    /// collation, the text has the default of its character set.
    pub fn collation_for(&self, charset: Option<&str>, collation: Option<&str>) -> String {
        let own =
            collation.map_or(GENERAL_COLLATION.to_owned(), |name| corresponding_collation(charset, name));

        // A binary collation is how an application keeps tokens and hashes distinct.
        match &self.collation {
            Some(named)
                if is_binary_collation(named) || !is_binary_collation(collation.unwrap_or_default()) =>
            {
                named.clone()
            }
            _ => own,
        }
    }

    /// Converts the character set and collation of a database, table or column. Unknown ones stay unknown, because the
    /// target inherits them from an object that has been converted.
    pub(super) fn convert_names(&self, charset: &mut Option<String>, collation: &mut Option<String>) {
        let is_unknown = charset.is_none() && collation.is_none();
        let is_converted =
            charset.as_deref() == Some(UTF8MB4) && collation.is_none() && self.collation.is_none();
        if is_unknown || is_converted || charset.as_deref() == Some(BINARY) {
            return;
        }

        *collation = Some(self.collation_for(charset.as_deref(), collation.as_deref()));
        *charset = Some(UTF8MB4.to_owned());
    }

    /// Converts a column, and enlarges its type so that it holds every value that it has held before.
    pub(super) fn convert_column(&self, column: &mut Column) {
        let kind = column.ty.kind;
        if !kind.has_charset() || kind == TypeKind::Xml || column.charset.as_deref() == Some(BINARY) {
            return;
        }

        // An unknown character set may have single bytes, which need the most room.
        let old = column.charset.as_deref().unwrap_or("latin1");
        if old != UTF8MB4 {
            let mut sized = Column { charset: Some(UTF8MB4.to_owned()), ..column.clone() };
            if kind.is_text_or_blob() {
                // A character that has two bytes in these character sets can have three in UTF-8. CONVERT TO compares
                // only the longest characters, and would keep a type that is too small.
                let sized_as = if matches!(old, "utf16" | "utf16le" | "gb18030") { "ucs2" } else { old };
                sized.ty.kind = type_after_charset_conversion(kind, sized_as, UTF8MB4);
                sized.ty.length = None;
            }
            resolve_type_by_length(&mut sized);
            column.ty = sized.ty;
        }
        self.convert_names(&mut column.charset, &mut column.collation);
    }

    /// Replaces the CHARACTER SET and COLLATE options among the tokens `options` of a table or database. Returns whether
    /// the statement has such an option.
    pub(super) fn convert_options(&self, edits: &mut Edits<'_, '_>, options: &[usize]) -> bool {
        let mut ranges = Vec::new();
        let mut charset = None;
        let mut collation = None;
        for &at in options {
            let Some(value) = option_value(edits, at) else { continue };
            let name = edits.name(value);
            let is_default = name.eq_ignore_ascii_case("DEFAULT");
            if !edits.is_words(at, &["COLLATE"]) {
                charset = Some(normalise_charset(&name));
            } else if !is_default {
                collation = Some(normalise_collation(&name));
            }

            let follows_default = edits.is_words(at - 1, &["DEFAULT"])
                && ranges.last().is_none_or(|last: &std::ops::Range<usize>| last.end < at);
            ranges.push(at - usize::from(follows_default)..value + 1);
        }

        if let Some(own) = collation.as_deref().and_then(charset_of_collation) {
            charset = Some(own.to_owned());
        }
        let stated = (charset.clone(), collation.clone());
        self.convert_names(&mut charset, &mut collation);

        if let Some(converted) = &collation
            && (&stated.0, &stated.1) != (&charset, &collation)
        {
            for range in &ranges {
                edits.remove(range.clone());
            }
            // CONVERT TO must keep its operands, and takes neither DEFAULT nor `=`.
            let conversion = ranges.iter().find(|range| edits.is_words(range.start - 1, &["TO"]));
            match (conversion, ranges.first()) {
                (Some(range), _) => {
                    edits.replace(range.clone(), format!("CHARACTER SET {UTF8MB4} COLLATE {converted}"))
                }
                (None, Some(range)) => edits.replace(range.clone(), default_options(converted)),
                (None, None) => {}
            }
        }
        !ranges.is_empty()
    }
}

/// Formats the options that give a table or database a utf8mb4 collation.
pub(super) fn default_options(collation: &str) -> String {
    format!("DEFAULT CHARSET={UTF8MB4} COLLATE={collation}")
}

/// Returns the token of the name, if CHARACTER SET or COLLATE starts at the token `at`.
pub(super) fn option_value(edits: &Edits<'_, '_>, at: usize) -> Option<usize> {
    if edits.is_any_word(at, &["CHARSET", "COLLATE"]) {
        Some(edits.option_value_index(at))
    } else if edits.is_words(at, &["CHARACTER", "SET"]) || edits.is_words(at, &["CHAR", "SET"]) {
        Some(edits.option_value_index(at + 1))
    } else {
        None
    }
}

pub(super) fn is_binary_collation(collation: &str) -> bool {
    collation.ends_with("_bin")
}

/// Returns whether a collation distinguishes upper case from lower case. An unknown one is a default, which does not.
pub(super) fn is_case_sensitive(collation: Option<&str>) -> bool {
    collation.is_some_and(|name| !name.ends_with("_ci"))
}

pub(super) fn ignores_trailing_spaces(collation: &str) -> bool {
    !collation.contains("_nopad_") && !collation.contains("_0900_")
}

/// Returns whether two values are equal under the utf8mb4 collation `converted` exactly if they are under `original`.
pub fn has_same_equality(original: &str, converted: &str) -> bool {
    if is_binary_collation(original) && is_binary_collation(converted) {
        return ignores_trailing_spaces(original) == ignores_trailing_spaces(converted);
    }

    let Some((charset, rules)) = original.split_once('_') else { return false };
    let has_same_rules = converted.strip_prefix("utf8mb4_") == Some(rules);
    // Outside Unicode, the same name means the same weights only for ASCII.
    let has_same_weights = UNICODE_CHARSETS.contains(&charset) || original == "ascii_general_ci";
    has_same_rules && has_same_weights
}

/// Returns whether text of this character set has the same bytes in utf8mb4.
pub(super) fn has_utf8_bytes(charset: Option<&str>) -> bool {
    matches!(charset, Some("utf8mb4" | "utf8mb3" | "ascii"))
}

/// Returns the utf8mb4 collation that is closest to `collation`.
fn corresponding_collation(charset: Option<&str>, collation: &str) -> String {
    let collation = normalise_collation(collation);
    // MariaDB's short names have no character set.
    let Some(own) = charset_of_collation(&collation) else { return format!("{UTF8MB4}_{collation}") };
    let rules = collation.split_once('_').map_or("", |(_, rules)| rules);

    let is_unicode = UNICODE_CHARSETS.contains(&own) || charset == Some(UTF8MB4);
    let has_same_name = if is_unicode {
        !rules.is_empty() && !RULES_WITHOUT_UTF8MB4.contains(&rules)
    } else {
        rules == "nopad_bin" || LANGUAGE_RULES.contains(&rules)
    };

    if has_same_name {
        format!("{UTF8MB4}_{rules}")
    } else if rules.ends_with("bin") || rules.ends_with("_cs") {
        // No case-sensitive collation of utf8mb4 exists on all servers.
        BINARY_COLLATION.to_owned()
    } else if rules.ends_with("nopad_ci") {
        format!("{UTF8MB4}_general_nopad_ci")
    } else {
        GENERAL_COLLATION.to_owned()
    }
}
