//! Makes default collations explicit. The target may have different defaults, under which different values
//! are equal.
use std::borrow::Cow;

use crate::alter_table::{AlterTable, Operation};
use crate::charset::{default_collation, normalise_charset};
use crate::lex::{Cursor, Token, TokenKind, tokenize, without_set_statement};
use crate::sql_mode::SqlMode;

const UTF8MB4: &str = "utf8mb4";

/// The collations that a server uses if a statement specifies none. A field is `None` if the default is
/// unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DefaultCollations<'c> {
    /// Collation of `CHARACTER SET utf8mb4`. Other character sets have the same default everywhere.
    pub utf8mb4: Option<&'c str>,
    /// Collation of a new database.
    pub database: Option<&'c str>,
}

impl DefaultCollations<'_> {
    /// Returns the statement with COLLATE clauses for these defaults. A statement that cannot be tokenised is
    /// returned unchanged.
    pub fn make_explicit<'s>(self, sql: &'s str, mode: SqlMode) -> Cow<'s, str> {
        with_insertions(sql, self.insertions(sql, mode))
    }

    /// Returns the COLLATE clauses that [`Self::make_explicit`] adds, with their byte offsets in ascending
    /// order.
    pub fn insertions(self, sql: &str, mode: SqlMode) -> Vec<(usize, String)> {
        self.insertions_by(
            sql,
            mode,
            |charset| {
                if charset == UTF8MB4 { self.utf8mb4.map(str::to_owned) } else { None }
            },
        )
    }

    /// Adds a COLLATE clause to each character set that has none, using the collation that `default` returns
    /// for it.
    pub(crate) fn make_explicit_with<'s>(
        self,
        sql: &'s str,
        mode: SqlMode,
        default: impl Fn(&str) -> Option<String>,
    ) -> Cow<'s, str> {
        with_insertions(sql, self.insertions_by(sql, mode, default))
    }

    /// Returns the COLLATE clauses that [`Self::make_explicit_with`] adds, with their byte offsets in
    /// ascending order.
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
        let is_database = c.is_any_word(&["DATABASE", "SCHEMA"]);
        let is_table = if creates {
            tokens.iter().take(5).any(|t| t.is_word("TABLE"))
        } else {
            AlterTable::from_tokens(tokens).is_ok()
        };
        if !is_database && !is_table {
            return Vec::new();
        }

        let mut offsets = Vec::new();
        for part in &collation_scopes(tokens) {
            let has_keyword = |words: &[&str]| part.iter().any(|t| words.iter().any(|w| t.is_word(w)));
            if has_keyword(&["COLLATE", "BINARY"]) {
                continue;
            }

            for (index, token) in part.iter().enumerate() {
                let charset = charset_name(part[..index].iter().copied(), token);
                if let Some(collation) = charset.and_then(|charset| default(&charset)) {
                    offsets.push((token.end, collation));
                }
            }

            if creates
                && is_database
                && !has_keyword(&["CHARSET", "CHARACTER", "CHAR"])
                && let Some(collation) = self.database
                && let Some(last) = part.iter().rfind(|t| !t.is_punct(';'))
            {
                offsets.push((last.end, collation.to_owned()));
            }
        }

        offsets.sort_unstable();
        offsets.into_iter().map(|(at, collation)| (at, format!(" COLLATE {collation}"))).collect()
    }
}

/// Inserts each text into `sql` at its byte offset. The offsets must be in ascending order.
fn with_insertions(sql: &str, insertions: Vec<(usize, String)>) -> Cow<'_, str> {
    let mut out = Cow::Borrowed(sql);
    for (at, text) in insertions.into_iter().rev() {
        out.to_mut().insert_str(at, &text);
    }
    out
}

/// Replaces a COLLATE option that precedes the CHARACTER SET option of a table or database with the default
/// collation, as MySQL 5.7 does. Returns `None` if the statement has no such options, uses CONVERT TO, or the
/// default is unknown.
pub fn reset_early_collation(sql: &str, mode: SqlMode) -> Option<String> {
    let tokens = tokenize(sql, mode).ok()?;
    let options = collation_scopes(&tokens).swap_remove(0);

    let collate = options.iter().rposition(|token| token.is_word("COLLATE"))?;
    let name = options[collate + 1..].iter().find(|token| !token.is_punct('='))?;
    let charset =
        (collate..options.len()).find_map(|i| charset_name(options[..i].iter().copied(), options[i]))?;
    if options.iter().any(|token| token.is_word("CONVERT")) {
        return None;
    }

    let default = default_collation(&charset)?;
    Some(format!("{}{default}{}", &sql[..name.start], &sql[name.end..]))
}

/// Groups the tokens by the object that a COLLATE clause applies to: first the table or database options,
/// then each column definition. Tokens in other parentheses, such as expressions, are omitted.
fn collation_scopes<'t, 'a>(tokens: &'t [Token<'a>]) -> Vec<Vec<&'t Token<'a>>> {
    let tokens = without_set_statement(tokens);
    let mut options = Vec::new();
    let mut definitions = Vec::new();

    match AlterTable::from_tokens(tokens) {
        Ok(alter) => {
            for clause in &alter.clauses {
                let own = outside_parentheses(&tokens[clause.range.clone()]);
                match clause.operation {
                    Operation::AddList => definitions.extend(
                        clause.items.iter().map(|item| outside_parentheses(&tokens[item.range.clone()])),
                    ),
                    operation if operation.has_definitions() => definitions.push(own),
                    // Every other clause, even an unknown one, counts as options of the table.
                    _ => options.extend(own),
                }
            }
        }
        Err(_) => {
            options = outside_parentheses(tokens);
            definitions = listed_definitions(tokens);
        }
    }

    definitions.insert(0, options);
    definitions
}

/// Returns the tokens of each definition in the first parentheses of a CREATE TABLE, without inner parentheses.
fn listed_definitions<'t, 'a>(tokens: &'t [Token<'a>]) -> Vec<Vec<&'t Token<'a>>> {
    let Some(open) = tokens.iter().position(|token| token.is_punct('(')) else { return Vec::new() };
    let mut c = Cursor::at(tokens, open + 1);
    let mut definitions = Vec::new();
    loop {
        let start = c.index();
        c.skip_item();
        definitions.push(outside_parentheses(&tokens[start..c.index()]));
        if !c.eat_punct(',') {
            return definitions;
        }
    }
}

/// Returns the tokens outside parentheses, without commas.
fn outside_parentheses<'t, 'a>(tokens: &'t [Token<'a>]) -> Vec<&'t Token<'a>> {
    let mut c = Cursor::new(tokens);
    let mut found = Vec::new();
    while let Some(token) = c.peek() {
        if !matches!(token.kind, TokenKind::Punct('(' | ')' | ',')) {
            found.push(token);
        }
        c.skip_token_or_group();
    }
    found
}

/// Returns the canonical character set name in `token` if it follows `CHARACTER SET` or `CHARSET`.
pub(crate) fn charset_name<'t>(
    before: impl DoubleEndedIterator<Item = &'t Token<'t>>,
    token: &Token<'_>,
) -> Option<String> {
    let name = match token.kind {
        TokenKind::Str { .. } => token.string_value(),
        _ => token.identifier(),
    };

    let mut before = before.rev().skip_while(|t| t.is_punct('='));
    let keyword = before.next()?;
    let follows_keyword = keyword.is_word("CHARSET")
        || (keyword.is_word("SET")
            && before.next().is_some_and(|t| t.is_word("CHARACTER") || t.is_word("CHAR")));
    if follows_keyword { Some(normalise_charset(&name?)) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_charset_without_a_collation_gets_the_default() {
        let unnamed = DefaultCollations { utf8mb4: Some("x"), database: Some("y") };
        // `~` marks where a collation is expected.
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
            assert_eq!(unnamed.make_explicit(&plain, SqlMode::default()), sql.replace('~', " COLLATE x"));
            assert_eq!(DefaultCollations::default().make_explicit(&plain, SqlMode::default()), plain);
        }
        let database = unnamed.make_explicit("CREATE SCHEMA IF NOT EXISTS d;", SqlMode::default());
        assert_eq!(database, "CREATE SCHEMA IF NOT EXISTS d COLLATE y;");
    }
}
