//! Collations that a definition leaves to its server: another one has other defaults, under which other values are equal.
use std::borrow::Cow;

use crate::charset::{default_collation, normalise_charset};
use crate::lex::{Cursor, Token, TokenKind, tokenize, without_set_statement};
use crate::sql_mode::SqlMode;

const CHARSET: &str = "utf8mb4";

/// What a server takes where a statement does not say it; `None` where it is not known.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Unnamed<'c> {
    /// Collation of `CHARACTER SET utf8mb4`. Other character sets have the same default everywhere.
    pub utf8mb4: Option<&'c str>,
    /// Collation of a new database.
    pub database: Option<&'c str>,
}

impl Unnamed<'_> {
    /// The statement with these collations written out. One that can't be read stays as it is.
    pub fn write_into<'s>(self, sql: &'s str, mode: SqlMode) -> Cow<'s, str> {
        with_insertions(sql, self.insertions(sql, mode))
    }

    /// Returns the COLLATE clauses that [`Self::write_into`] adds, with their byte offsets in ascending order.
    pub fn insertions(self, sql: &str, mode: SqlMode) -> Vec<(usize, String)> {
        self.insertions_by(sql, mode, |charset| {
            self.utf8mb4.filter(|_| charset == CHARSET).map(str::to_owned)
        })
    }

    /// Writes out the collation that `default` gives for each character set.
    pub(crate) fn write_by<'s>(
        self,
        sql: &'s str,
        mode: SqlMode,
        default: impl Fn(&str) -> Option<String>,
    ) -> Cow<'s, str> {
        with_insertions(sql, self.insertions_by(sql, mode, default))
    }

    fn insertions_by(
        self,
        sql: &str,
        mode: SqlMode,
        default: impl Fn(&str) -> Option<String>,
    ) -> Vec<(usize, String)> {
        let Ok(tokens) = tokenize(sql, mode) else { return Vec::new() };
        let tokens = without_set_statement(&tokens);
        let mut c = Cursor::new(tokens);
        let creates = c.eat_word("CREATE");
        if !creates && !c.eat_word("ALTER") {
            return Vec::new();
        }
        c.eat_words(&["OR", "REPLACE"]);
        let database = c.is_any_word(&["DATABASE", "SCHEMA"]);
        if !database && !tokens.iter().take(5).any(|t| t.is_word("TABLE")) {
            return Vec::new();
        }
        let parts = parts(tokens, creates);
        let mut places = Vec::new();
        for part in &parts {
            let says = |words: &[&str]| part.iter().any(|t| words.iter().any(|w| t.is_word(w)));
            if says(&["COLLATE", "BINARY"]) {
                continue;
            }
            places.extend(part.iter().enumerate().filter_map(|(i, token)| {
                Some((token.end, default(&charset_name(part[..i].iter().copied(), token)?)?))
            }));
            if creates
                && database
                && !says(&["CHARSET", "CHARACTER", "CHAR"])
                && let (Some(collation), Some(last)) =
                    (self.database, part.iter().rfind(|t| !t.is_punct(';')))
            {
                places.push((last.end, collation.to_owned()));
            }
        }
        places.sort_unstable();
        places.into_iter().map(|(at, collation)| (at, format!(" COLLATE {collation}"))).collect()
    }
}

fn with_insertions(sql: &str, insertions: Vec<(usize, String)>) -> Cow<'_, str> {
    let mut out = Cow::Borrowed(sql);
    for (at, text) in insertions.into_iter().rev() {
        out.to_mut().insert_str(at, &text);
    }
    out
}

/// In MySQL 5.7, the CHARACTER SET option of a table or database resets an earlier COLLATE option. Returns the statement
/// with the collation that results, or `None` if it has no such options.
pub fn reset_early_collation(sql: &str, mode: SqlMode) -> Option<String> {
    let tokens = tokenize(sql, mode).ok()?;
    let creates = tokens.first()?.is_word("CREATE");
    let options = parts(&tokens, creates).swap_remove(0);
    let collate = options.iter().rposition(|token| token.is_word("COLLATE"))?;
    let name = options[collate + 1..].iter().find(|token| !token.is_punct('='))?;
    let charset =
        (collate..options.len()).find_map(|i| charset_name(options[..i].iter().copied(), options[i]))?;
    let converts = options.iter().any(|token| token.is_word("CONVERT"));
    let default = default_collation(&charset).filter(|_| !converts)?;
    Some(format!("{}{default}{}", &sql[..name.start], &sql[name.end..]))
}

/// The tokens by what a COLLATE among them is about: first the options of the table or database, then each column's definition.
/// What stands in other parentheses, such as expressions, is left out.
fn parts<'t, 'a>(tokens: &'t [Token<'a>], creates: bool) -> Vec<Vec<&'t Token<'a>>> {
    let mut parts = vec![Vec::new()];
    // Of the tokens outside of parentheses.
    let mut outer = 0;
    let (mut depth, mut columns) = (0u32, false);
    for (i, token) in tokens.iter().enumerate() {
        match token.kind {
            TokenKind::Punct('(') => {
                depth += 1;
                if depth == 1 {
                    columns = match creates {
                        true => !tokens[..i].iter().any(|t| t.is_punct('(')),
                        false => lists_columns(&tokens[..i]),
                    };
                    parts.push(Vec::new());
                }
            }
            TokenKind::Punct(')') => depth = depth.saturating_sub(1),
            TokenKind::Punct(',') if depth == 0 => outer = 0,
            TokenKind::Punct(',') if depth == 1 => parts.push(Vec::new()),
            _ if depth == 0 => {
                if !creates && ["ADD", "MODIFY", "CHANGE"].iter().any(|w| token.is_word(w)) {
                    outer = parts.len();
                    parts.push(Vec::new());
                }
                parts[outer].push(token);
            }
            _ if depth == 1 && columns => {
                if let Some(part) = parts.last_mut() {
                    part.push(token);
                }
            }
            _ => {}
        }
    }
    parts
}

/// `ADD (..)` of an ALTER TABLE.
fn lists_columns(before: &[Token<'_>]) -> bool {
    let mut before = before.iter().rev();
    let optional = ["EXISTS", "NOT", "IF", "COLUMN"];
    before.find(|t| !optional.iter().any(|w| t.is_word(w))).is_some_and(|t| t.is_word("ADD"))
}

/// The character set that the token names, after `CHARACTER SET` or `CHARSET`.
pub(crate) fn charset_name<'t>(
    before: impl DoubleEndedIterator<Item = &'t Token<'t>>,
    token: &Token<'_>,
) -> Option<String> {
    let name = match token.kind {
        TokenKind::Str { .. } => token.string_value(),
        _ => token.identifier(),
    };
    let mut before = before.rev().skip_while(|t| t.is_punct('='));
    let said = before.next().is_some_and(|t| {
        t.is_word("CHARSET")
            || (t.is_word("SET")
                && before.next().is_some_and(|t| t.is_word("CHARACTER") || t.is_word("CHAR")))
    });
    name.filter(|_| said).map(|name| normalise_charset(&name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn collations_are_written_where_a_character_set_stands_alone() {
        let unnamed = Unnamed { utf8mb4: Some("x"), database: Some("y") };
        // Where `~` stands, a collation is written.
        for sql in [
            "CREATE TABLE t (a CHAR(9) CHARACTER SET utf8mb4~ NOT NULL, b TEXT CHARSET latin1) DEFAULT CHARSET=utf8mb4~ COMMENT 'charset utf8mb4'",
            "CREATE TABLE t (a CHAR(9) CHARACTER SET utf8mb4 NOT NULL COLLATE z, b TEXT CHARSET 'utf8mb4'~) COLLATE z, CHARSET=utf8mb4",
            "CREATE TABLE t (a CHAR(9) AS (CAST(b AS CHAR CHARSET utf8mb4)) STORED, b TEXT CHARACTER SET utf8mb4 BINARY)",
            "ALTER TABLE t ADD a TEXT CHARACTER SET utf8mb4~, MODIFY b TEXT COLLATE z, DEFAULT CHARACTER SET = utf8mb4~",
            "ALTER TABLE t ADD COLUMN (a TEXT CHARACTER SET utf8mb4~, b TEXT COLLATE z), CHARSET utf8mb4, COLLATE z",
            "ALTER TABLE t CONVERT TO CHARACTER SET utf8mb4~",
            "ALTER DATABASE d CHARACTER SET utf8mb4~",
            "CREATE DATABASE d /*!40100 DEFAULT CHARACTER SET utf8mb4~ */ /*!80016 DEFAULT ENCRYPTION='N' */",
            "CREATE DATABASE d CHARSET latin1",
            "ALTER DATABASE d READ ONLY = 1",
            "CREATE PROCEDURE p (a CHAR(9) CHARACTER SET utf8mb4) SELECT 1",
            "GRANT ALL ON t TO u",
            "CREATE TABLE t (a INT",
        ] {
            let plain = sql.replace('~', "");
            assert_eq!(unnamed.write_into(&plain, SqlMode::default()), sql.replace('~', " COLLATE x"));
            assert_eq!(Unnamed::default().write_into(&plain, SqlMode::default()), plain);
        }
        let database = unnamed.write_into("CREATE SCHEMA IF NOT EXISTS d;", SqlMode::default());
        assert_eq!(database, "CREATE SCHEMA IF NOT EXISTS d COLLATE y;");
    }
}
