//! TiDB's character sets and collations.

use super::state::{SqlError, State};
use super::statement::Statement;
use super::switch::Switch;

const CHARSETS: [&str; 6] = ["ascii", "binary", "gbk", "latin1", "utf8", "utf8mb4"];
const COLLATIONS: [&str; 13] = [
    "ascii_bin",
    "binary",
    "gbk_bin",
    "gbk_chinese_ci",
    "latin1_bin",
    "utf8_bin",
    "utf8_general_ci",
    "utf8_unicode_ci",
    "utf8mb4_bin",
    "utf8mb4_general_ci",
    "utf8mb4_unicode_ci",
    "utf8mb4_0900_ai_ci",
    "utf8mb4_0900_bin",
];
/// TiDB stores UTF-8 in latin1 columns. The stand-in therefore creates them as utf8mb4, and marks them with
/// this collation, which TiDB lacks.
const LATIN1_MARKER_COLLATION: &str = "utf8mb4_0900_as_cs";

fn supported_collations(state: &State) -> impl Iterator<Item = &'static str> {
    COLLATIONS.into_iter().filter(|name| !(name.contains("0900") && state.has(Switch::OldCollations)))
}

fn default_collation(charset: &str) -> String {
    match charset {
        "binary" => charset.to_owned(),
        "gbk" => "gbk_chinese_ci".to_owned(),
        _ => format!("{charset}_bin"),
    }
}

/// Returns a query that produces TiDB's rows of the `information_schema` table `name`, or `None` if MySQL's
/// table is used.
pub(super) fn information_schema_query(name: &str, state: &State) -> Option<String> {
    let rows: Vec<String> = match name {
        "collations" if state.has(Switch::FewCollations) => {
            supported_collations(state).map(|name| format!("SELECT '{name}' COLLATION_NAME")).collect()
        }
        "character_sets" if state.has(Switch::BinaryDefaults) => CHARSETS
            .map(|name| {
                format!(
                    "SELECT '{name}' CHARACTER_SET_NAME, '{}' DEFAULT_COLLATE_NAME",
                    default_collation(name)
                )
            })
            .into(),
        _ => return None,
    };
    Some(rows.join(" UNION ALL "))
}

/// Rewrites or rejects the character set introducers of literals, such as `_latin1`, to match TiDB.
pub(super) fn rewrite_introducers(sql: &mut Statement<'_>, state: &mut State) -> Result<(), SqlError> {
    for at in 0..sql.token_count() {
        let [b'_', charset @ ..] = sql.token(at) else { continue };
        match charset {
            b"utf8mb4" | b"binary" | b"utf8" | b"utf8mb3" | b"ascii" => {}
            _ if !matches!(sql.token(at + 1), [b'\'', ..] | b"X") => {}
            b"latin1" if state.applies(Switch::RawLatin1) => sql.replace(at, at, "_binary"),
            b"latin1" => {}
            _ if state.applies(Switch::FewCollations) => {
                return Err((1115, format!("Unsupported character introducer: '{}'", sql.name(at))));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Rewrites or rejects the character set and collation names in a DDL or SET statement, to match TiDB.
pub(super) fn rewrite_charset_names(sql: &mut Statement<'_>, state: &mut State) -> Result<(), SqlError> {
    let values = |words: &str| -> Vec<usize> {
        let behind = sql.positions(words).into_iter().map(|at| at + words.split(' ').count());
        behind.map(|at| at + usize::from(sql.is(at, "="))).collect()
    };
    let named = [values("COLLATE"), values("collation_server")].concat();
    for at in [values("CHARACTER SET"), values("CHARSET")].concat() {
        let mut charset = sql.name(at);
        if !CHARSETS.contains(&charset.as_str()) && state.applies(Switch::FewCollations) {
            return Err((1115, format!("Unknown character set: '{charset}'")));
        }
        let has_collation = (at..sql.item_end(at)).any(|at| sql.is_any(at, &["COLLATE", "BINARY"]));
        let mut default = default_collation(&charset);
        if charset == "latin1" && state.applies(Switch::RawLatin1) {
            (charset, default) = ("utf8mb4".to_owned(), LATIN1_MARKER_COLLATION.to_owned());
        }
        let in_cast = (at.saturating_sub(7)..at).any(|at| sql.is(at, "AS CHAR"));
        if !has_collation && !in_cast && state.applies(Switch::BinaryDefaults) {
            charset += &format!(" COLLATE {default}");
        }
        sql.replace(at, at, charset);
    }
    for at in named {
        let name = sql.name(at);
        if !supported_collations(state).any(|known| known == name) && state.applies(Switch::FewCollations) {
            return Err((1273, format!("Unsupported collation when new collation is enabled: '{name}'")));
        }
        if name == "latin1_bin" && state.has(Switch::RawLatin1) {
            sql.replace(at, at, LATIN1_MARKER_COLLATION);
        }
    }
    Ok(())
}

/// Replaces the character set and collation names in MySQL's output with those that TiDB would show.
pub(super) fn with_tidb_names(create: &str) -> String {
    let create = create.replace(LATIN1_MARKER_COLLATION, "latin1_bin").replace("utf8mb3", "utf8");
    create
        .replace("utf8mb4 COLLATE latin1_bin", "latin1")
        .replace("utf8mb4 COLLATE=latin1", "latin1 COLLATE=latin1")
}
