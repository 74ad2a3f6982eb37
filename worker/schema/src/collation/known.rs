//! Tracks the collations that a server supports, and finds the closest replacement for an unsupported
//! collation.
use std::collections::BTreeMap;

use crate::charset::{is_charset, normalise_collation};

/// The names of a language with its own rules.
struct Language {
    /// The name in MySQL's `0900` collations.
    mysql: &'static str,
    /// The name in MariaDB's `uca1400` collations, and in the older collations that both families have.
    mariadb: &'static str,
}

const LANGUAGES: [Language; 20] = [
    Language { mysql: "cs", mariadb: "czech" },
    Language { mysql: "da", mariadb: "danish" },
    Language { mysql: "nb", mariadb: "danish" },
    Language { mysql: "de_pb", mariadb: "german2" },
    Language { mysql: "eo", mariadb: "esperanto" },
    Language { mysql: "es", mariadb: "spanish" },
    Language { mysql: "es_trad", mariadb: "spanish2" },
    Language { mysql: "et", mariadb: "estonian" },
    Language { mysql: "hr", mariadb: "croatian" },
    Language { mysql: "hu", mariadb: "hungarian" },
    Language { mysql: "is", mariadb: "icelandic" },
    Language { mysql: "la", mariadb: "roman" },
    Language { mysql: "lt", mariadb: "lithuanian" },
    Language { mysql: "lv", mariadb: "latvian" },
    Language { mysql: "pl", mariadb: "polish" },
    Language { mysql: "ro", mariadb: "romanian" },
    Language { mysql: "sk", mariadb: "slovak" },
    Language { mysql: "sl", mariadb: "slovenian" },
    Language { mysql: "sv", mariadb: "swedish" },
    Language { mysql: "tr", mariadb: "turkish" },
];

/// The collations that a server supports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KnownCollations {
    /// Maps each normalised name to the server's spelling. Older servers spell utf8mb3 as utf8.
    names: BTreeMap<String, String>,
}

/// Returns whether two names are the MySQL and MariaDB spellings of the same Unicode rules. Such collations
/// differ in equality only for characters newer than Unicode 9.
pub fn same_rules(one: &str, other: &str) -> bool {
    let one = normalise_collation(one);
    let other = normalise_collation(other);
    CollationParts::parse(&one).is_some_and(|parts| Some(parts) == CollationParts::parse(&other))
}

/// The components of the name of a UCA 9 or later collation, or of a binary NO PAD collation.
#[derive(PartialEq, Eq)]
struct CollationParts<'a> {
    charset: &'a str,
    /// The language in MariaDB's spelling, or empty for the language-neutral rules.
    language: &'a str,
    /// Whether trailing spaces are significant.
    nopad: bool,
    /// The accent and case sensitivity, such as `ai_ci`, or `bin`.
    strength: &'a str,
}

impl KnownCollations {
    /// Creates the set from all collation names that the server lists.
    pub fn new(names: impl IntoIterator<Item = String>) -> Self {
        let mut known = BTreeMap::new();
        for name in names {
            // MariaDB also accepts the name without a character set.
            if let Some((_, short)) = name.split_once('_').filter(|(_, rest)| rest.starts_with("uca1400")) {
                known.insert(short.to_owned(), short.to_owned());
            }
            known.insert(normalise_collation(&name), name);
        }
        Self { names: known }
    }

    /// Returns whether the server's collations are unknown.
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Returns the server's spelling of a collation, or `None` if the server does not support it.
    pub fn server_spelling(&self, name: &str) -> Option<&str> {
        self.names.get(&normalise_collation(name)).map(String::as_str)
    }

    /// Returns the server's spelling of a character set, or utf8mb4 if the server lacks it. Returns `None` if
    /// `name` is not a character set or the server's collations are unknown.
    pub fn supported_charset(&self, name: &str) -> Option<&str> {
        if !is_charset(name) {
            return None;
        }
        let binary_collation =
            self.server_spelling(&format!("{name}_bin")).or_else(|| self.server_spelling("utf8mb4_bin"))?;
        binary_collation.strip_suffix("_bin")
    }

    /// Returns the supported collation that is closest to `name`, in the same character set or else in
    /// utf8mb4.
    pub fn closest(&self, name: &str) -> Option<&str> {
        let name = normalise_collation(name);
        let mut candidates = replacement_candidates(&name);
        if let Some((charset, rules)) = name.split_once('_')
            && self.supported_charset(charset) == Some("utf8mb4")
        {
            // Unicode collations equate letters that other collations distinguish, so a unique key could reject rows.
            // A collation of a non-Unicode character set is therefore replaced by the binary one.
            let rules = if charset.starts_with("utf") || charset == "ucs2" { rules } else { "bin" };
            candidates.extend([format!("utf8mb4_{rules}"), "utf8mb4_bin".to_owned()]);
        }
        candidates.iter().find_map(|candidate| self.names.get(candidate)).map(String::as_str)
    }
}

impl<'a> CollationParts<'a> {
    fn parse(name: &'a str) -> Option<Self> {
        // MariaDB's short names are valid for every Unicode character set.
        let (charset, rest) =
            if name.starts_with("uca1400") { ("utf8mb4", name) } else { name.split_once('_')? };
        if rest == "nopad_bin" {
            return Some(Self { charset, language: "", nopad: true, strength: "bin" });
        }

        if let Some(rest) = rest.strip_prefix("uca1400_") {
            let (rest, strength) = split_suffix(rest, &["ai_ci", "ai_cs", "as_ci", "as_cs"])?;
            let (language, nopad) = match rest.strip_suffix("nopad") {
                Some(language) => (language, true),
                None => (rest, false),
            };
            return Some(Self { charset, language: language.trim_end_matches('_'), nopad, strength });
        }

        let (code, rest) = match rest.strip_prefix("0900_") {
            Some(rest) => ("", rest),
            None => rest.split_once("_0900_")?,
        };
        let strength = rest.trim_end_matches("_ks");
        let language =
            LANGUAGES.iter().find(|language| language.mysql == code).map_or("", |language| language.mariadb);
        Some(Self { charset, language, nopad: true, strength })
    }
}

/// Splits `text` into the part before one of the suffixes `ends`, without trailing underscores, and that
/// suffix.
fn split_suffix<'a>(text: &'a str, ends: &[&'a str]) -> Option<(&'a str, &'a str)> {
    ends.iter().find_map(|end| Some((text.strip_suffix(end)?.trim_end_matches('_'), *end)))
}

/// Lists the possible replacements for a collation, closest first.
///
/// A replacement that treats more values as equal could cause duplicate-key errors, so an accent- or
/// case-sensitive collation without a modern equivalent falls back to a binary collation.
fn replacement_candidates(name: &str) -> Vec<String> {
    let Some(CollationParts { charset, language, nopad, strength }) = CollationParts::parse(name) else {
        return older_replacement_candidates(name);
    };
    let paddings = if nopad { ["nopad_", ""] } else { ["", "nopad_"] };
    let binary = paddings.iter().map(|pad| format!("{charset}_{pad}bin"));

    let mut candidates = Vec::new();
    if strength == "bin" {
        candidates.push(format!("{charset}_0900_bin"));
        candidates.extend(binary);
        return candidates;
    }

    // MySQL has no collation that is case-sensitive but accent-insensitive, so the stricter `as_cs` takes its place.
    let mysql_strength = if strength == "ai_cs" { "as_cs" } else { strength };
    for known in LANGUAGES.iter().filter(|known| known.mariadb == language) {
        candidates.push(format!("{charset}_{}_0900_{mysql_strength}", known.mysql));
    }
    if language.is_empty() {
        candidates.push(format!("{charset}_0900_{mysql_strength}"));
    }

    // MariaDB's collations of the same rules follow.
    let prefix = if language.is_empty() { String::new() } else { format!("{language}_") };
    candidates.extend(paddings.iter().map(|pad| format!("{charset}_uca1400_{prefix}{pad}{strength}")));

    // The older collations ignore both accents and case, so they can replace only an `ai_ci` collation.
    if strength == "ai_ci" {
        if LANGUAGES.iter().any(|known| known.mariadb == language) {
            candidates.push(format!("{charset}_{language}_ci"));
        }
        for weights in ["unicode_520", "unicode", "general"] {
            candidates.extend(paddings.iter().map(|pad| format!("{charset}_{weights}_{pad}ci")));
        }
    }

    candidates.extend(binary);
    candidates
}

/// Lists the possible replacements for a collation that is older than UCA 9, closest first.
fn older_replacement_candidates(name: &str) -> Vec<String> {
    let Some((charset, rules)) = name.split_once('_') else { return Vec::new() };

    let mut candidates = Vec::new();
    if rules.contains("nopad_") {
        candidates.push(format!("{charset}_{}", rules.replace("nopad_", "")));
    }

    let is_sensitive = rules.ends_with("bin") || rules.ends_with("_cs") || rules.ends_with("_as_ci");
    let fallbacks: &[&str] =
        if is_sensitive { &["bin"] } else { &["unicode_520_ci", "unicode_ci", "general_ci", "bin"] };
    candidates.extend(fallbacks.iter().map(|rules| format!("{charset}_{rules}")));
    candidates
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_closest_collation_of_each_generation_is_found() {
        let mariadb_10_5 = "utf8mb4_general_ci utf8mb4_bin utf8mb4_nopad_bin utf8mb4_unicode_ci utf8mb4_unicode_520_ci \
                            utf8mb4_unicode_520_nopad_ci utf8mb4_unicode_nopad_ci utf8mb4_czech_ci utf8_general_ci utf8_unicode_ci utf8_bin latin1_swedish_ci";
        let mysql_5_7 = "utf8mb4_general_ci utf8mb4_bin utf8mb4_unicode_ci utf8mb4_unicode_520_ci utf8mb4_czech_ci latin1_bin latin1_swedish_ci utf8_unicode_520_ci";
        let mysql_9 = "utf8mb4_0900_ai_ci utf8mb4_0900_as_ci utf8mb4_0900_as_cs utf8mb4_0900_bin utf8mb4_cs_0900_ai_ci utf8mb4_bin utf8mb4_unicode_520_ci utf8mb3_unicode_520_ci";
        let mariadb_11 = "utf8mb4_uca1400_ai_ci utf8mb4_uca1400_nopad_ai_ci utf8mb4_uca1400_nopad_as_cs utf8mb4_uca1400_czech_nopad_ai_ci utf8mb4_nopad_bin utf8mb4_bin";
        for (name, server, expected) in [
            ("utf8mb4_0900_ai_ci", mariadb_10_5, Some("utf8mb4_unicode_520_nopad_ci")),
            ("utf8mb4_0900_ai_ci", mariadb_11, Some("utf8mb4_uca1400_nopad_ai_ci")),
            ("utf8mb4_0900_ai_ci", mysql_5_7, Some("utf8mb4_unicode_520_ci")),
            ("utf8mb4_0900_as_cs", mariadb_11, Some("utf8mb4_uca1400_nopad_as_cs")),
            ("utf8mb4_0900_as_cs", mariadb_10_5, Some("utf8mb4_nopad_bin")),
            ("utf8mb4_0900_bin", mariadb_10_5, Some("utf8mb4_nopad_bin")),
            ("utf8mb4_cs_0900_ai_ci", mariadb_11, Some("utf8mb4_uca1400_czech_nopad_ai_ci")),
            ("utf8mb4_cs_0900_ai_ci", mariadb_10_5, Some("utf8mb4_czech_ci")),
            ("utf8mb4_ja_0900_as_cs_ks", mysql_5_7, Some("utf8mb4_bin")),
            ("utf8mb4_uca1400_ai_ci", mysql_9, Some("utf8mb4_0900_ai_ci")),
            ("uca1400_ai_ci", mysql_9, Some("utf8mb4_0900_ai_ci")),
            ("utf8mb4_uca1400_ai_ci", mariadb_10_5, Some("utf8mb4_unicode_520_ci")),
            ("utf8mb4_uca1400_czech_ai_ci", mysql_9, Some("utf8mb4_cs_0900_ai_ci")),
            ("utf8mb4_nopad_bin", mysql_9, Some("utf8mb4_0900_bin")),
            ("utf8mb4_uca1400_ai_cs", mysql_9, Some("utf8mb4_0900_as_cs")),
            ("utf8mb3_uca1400_ai_ci", mysql_5_7, Some("utf8_unicode_520_ci")),
            ("latin1_swedish_nopad_ci", mysql_5_7, Some("latin1_swedish_ci")),
            ("latin1_nopad_bin", mysql_5_7, Some("latin1_bin")),
            ("utf8mb4_general1400_as_ci", mysql_9, Some("utf8mb4_bin")),
            ("utf8mb4_thai_520_w2", mysql_9, Some("utf8mb4_unicode_520_ci")),
            ("gb18030_chinese_ci", mariadb_11, Some("utf8mb4_bin")),
        ] {
            let known = KnownCollations::new(server.split_whitespace().map(str::to_owned));
            assert_eq!((known.server_spelling(name), known.closest(name)), (None, expected), "{name}");
        }
        let old = KnownCollations::new(["utf8_general_ci".to_owned()]);
        assert_eq!(old.server_spelling("utf8mb3_general_ci"), Some("utf8_general_ci"));
    }
}
