//! Type names that mean something else in the session of a statement than in others.

use std::borrow::Cow;

use super::definitions::definitions;
use crate::lex::{TokenKind, tokenize};
use crate::sql_mode::SqlMode;

/// The statement with the names that every session understands alike: `sql_mode=ORACLE` of MariaDB has types of its own and other
/// meanings for DATE and BLOB, MAXDB for TIMESTAMP, and MariaDB's `oracle_schema.date` says so itself.
pub fn plain_types(sql: &str, mode: SqlMode) -> Cow<'_, str> {
    let oracle = mode.is_mariadb() && mode.is_oracle();
    let upper = sql.to_ascii_uppercase();
    if !oracle && !mode.is_maxdb() && !["_SCHEMA", "SERIAL"].iter().any(|word| upper.contains(word)) {
        return Cow::Borrowed(sql);
    }
    let Ok(tokens) = tokenize(sql, mode) else { return Cow::Borrowed(sql) };
    let mut out = String::new();
    let mut copied = 0;
    for name in definitions(&tokens) {
        let Some(mut ty) = tokens.get(name + 1) else { continue };
        let start = ty.start;
        let mut after = name + 2;
        let mut meaning = (oracle, mode.is_maxdb());
        if let (Some(dot), Some(named)) = (tokens.get(after), tokens.get(after + 1))
            && dot.is_punct('.')
        {
            meaning = (ty.is_word("oracle_schema"), ty.is_word("maxdb_schema"));
            (ty, after) = (named, after + 2);
        }
        if oracle && !meaning.0 && ty.is_word("DATE") {
            // `mariadb_schema.date`: without its schema the target's session would take it for DATETIME too.
            continue;
        }
        let sized = tokens.get(after).is_some_and(|t| t.is_punct('('));
        let of_oracle = |word: &str| oracle && ty.is_word(word);
        let plain = if ty.kind != TokenKind::Word {
            continue;
        } else if ty.is_word("DATE") && meaning.0 || ty.is_word("TIMESTAMP") && meaning.1 {
            "DATETIME"
        } else if ty.is_word("SERIAL") && tokens.get(after).is_some_and(|t| t.is_word("NULL")) {
            // MariaDB takes no NULL after the short word.
            "BIGINT UNSIGNED AUTO_INCREMENT UNIQUE"
        } else if of_oracle("VARCHAR2") {
            "VARCHAR"
        } else if of_oracle("RAW") {
            "VARBINARY"
        } else if of_oracle("CLOB") {
            "LONGTEXT"
        } else if of_oracle("BLOB") && !sized {
            "LONGBLOB"
        } else if of_oracle("NUMBER") {
            if sized { "DECIMAL" } else { "DOUBLE" }
        } else {
            ty.text
        };
        out.push_str(&sql[copied..start]);
        out.push_str(plain);
        copied = ty.end;
    }
    if copied == 0 {
        return Cow::Borrowed(sql);
    }
    out.push_str(&sql[copied..]);
    Cow::Owned(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORACLE: u64 = SqlMode::ORACLE | SqlMode::ANSI_QUOTES;

    #[test]
    fn types_of_oracle_are_written_as_every_session_has_them() {
        let mode = SqlMode::from_bits(ORACLE).read_by(true);
        for (own, plain) in [
            (
                "CREATE TABLE t (date DATE, \"a b\" VARCHAR2(10) DEFAULT 'CLOB', c CLOB, d NUMBER, e NUMBER(10,2) NOT NULL, f RAW(16), g BLOB, \
                 h BLOB(9), KEY (date), i mariadb_schema.date, j DATE AS (CAST(c AS DATE)))",
                "CREATE TABLE t (date DATETIME, \"a b\" VARCHAR(10) DEFAULT 'CLOB', c LONGTEXT, d DOUBLE, e DECIMAL(10,2) NOT NULL, f VARBINARY(16), \
                 g LONGBLOB, h BLOB(9), KEY (date), i mariadb_schema.date, j DATETIME AS (CAST(c AS DATE)))",
            ),
            (
                "ALTER TABLE t ADD a DATE, ADD COLUMN (b NUMBER, c CLOB), MODIFY date DATE FIRST, CHANGE x date DATE, ADD KEY k (a), DROP clob",
                "ALTER TABLE t ADD a DATETIME, ADD COLUMN (b DOUBLE, c LONGTEXT), MODIFY date DATETIME FIRST, CHANGE x date DATETIME, \
                 ADD KEY k (a), DROP clob",
            ),
            ("DROP TABLE date", "DROP TABLE date"),
        ] {
            assert_eq!(plain_types(own, mode), plain);
            // MySQL 5.7 has the mode too, and no other types in it.
            if !own.contains("_schema") {
                assert_eq!(plain_types(own, mode.read_by(false)), own);
            }
        }
        let maxdb = SqlMode::from_bits(SqlMode::MAXDB);
        assert_eq!(plain_types("CREATE TABLE t (a TIMESTAMP)", maxdb), "CREATE TABLE t (a DATETIME)");
        let serial = "CREATE TABLE t (a SERIAL NULL, serial SERIAL)";
        let long = "CREATE TABLE t (a BIGINT UNSIGNED AUTO_INCREMENT UNIQUE NULL, serial SERIAL)";
        assert_eq!(plain_types(serial, SqlMode::default()), long);
        let said = "CREATE TABLE t (a oracle_schema.date, b DATE)";
        assert_eq!(plain_types(said, SqlMode::default()), "CREATE TABLE t (a DATETIME, b DATE)");
    }
}
