//! Replaces type names whose meaning depends on the session or the server.

use std::borrow::Cow;

use super::column_tokens::{ColumnTokens, defined_column_tokens};
use crate::{
    lex::{Cursor, Token, TokenKind, tokenize, without_set_statement},
    sql_mode::SqlMode,
};

/// Rewrites a statement with type names that mean the same in every session.
///
/// MariaDB's `sql_mode=ORACLE` adds types and redefines DATE and BLOB, as does a qualifier such as
/// `oracle_schema.date`. MAXDB redefines TIMESTAMP. MariaDB's JSON is an alias of LONGTEXT, whereas MySQL's
/// JSON type would rewrite the text of each value.
pub fn with_portable_types(sql: &str, mode: SqlMode) -> Cow<'_, str> {
    let oracle = mode.is_mariadb() && mode.is_oracle();
    let upper = sql.to_ascii_uppercase();
    if !oracle && !mode.is_maxdb() && !["_SCHEMA", "SERIAL", "JSON"].iter().any(|word| upper.contains(word)) {
        return Cow::Borrowed(sql);
    }

    let Ok(tokens) = tokenize(sql, mode) else { return Cow::Borrowed(sql) };
    let tokens = without_set_statement(&tokens);

    let mut out = String::new();
    let mut copied = 0;
    for ColumnTokens { name, .. } in defined_column_tokens(tokens) {
        let Some(mut ty) = tokens.get(name + 1) else { continue };
        let start = ty.start;
        let mut after = name + 2;

        // A qualifier overrides the session's mode for DATE and TIMESTAMP.
        let mut is_oracle_type = oracle;
        let mut is_maxdb_type = mode.is_maxdb();
        if let (Some(dot), Some(named)) = (tokens.get(after), tokens.get(after + 1))
            && dot.is_punct('.')
        {
            is_oracle_type = ty.is_word("oracle_schema");
            is_maxdb_type = ty.is_word("maxdb_schema");
            ty = named;
            after += 2;
        }

        if oracle && !is_oracle_type && ty.is_word("DATE") {
            // Keep the qualifier of `mariadb_schema.date`, or the target session would read the type as
            // DATETIME.
            continue;
        }
        if mode.is_mariadb() && ty.is_word("JSON") {
            out.push_str(&sql[copied..start]);
            copied = json_as_longtext(sql, tokens, name, after, &mut out);
            continue;
        }

        let sized = tokens.get(after).is_some_and(|t| t.is_punct('('));
        let of_oracle = |word: &str| oracle && ty.is_word(word);
        if ty.kind != TokenKind::Word {
            continue;
        }
        let portable = if (ty.is_word("DATE") && is_oracle_type) || (ty.is_word("TIMESTAMP") && is_maxdb_type)
        {
            "DATETIME"
        } else if ty.is_word("SERIAL") && tokens.get(after).is_some_and(|t| t.is_word("NULL")) {
            // MariaDB does not accept NULL after SERIAL, so the type is spelled out.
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
        out.push_str(portable);
        copied = ty.end;
    }

    if copied == 0 {
        return Cow::Borrowed(sql);
    }
    out.push_str(&sql[copied..]);
    Cow::Owned(out)
}

/// Appends the type and attributes of a MariaDB JSON column as the server stores them, and returns the offset in `sql`
/// up to which they are copied. `name` and `attributes` are token indexes.
fn json_as_longtext(
    sql: &str,
    tokens: &[Token<'_>],
    name: usize,
    attributes: usize,
    out: &mut String,
) -> usize {
    let mut c = Cursor::at(tokens, attributes);
    let type_end = c.end_of_last();
    if c.eat_word("COMPRESSED") && c.eat_punct('=') {
        c.take();
    }
    let charset_at = c.end_of_last();

    let mut has_collation = false;
    let mut has_check = false;
    let ends = |c: &Cursor<'_, '_>| {
        c.is_punct(',')
            || c.is_punct(')')
            || c.is_any_word(&["REFERENCES", "FIRST", "AFTER", "PARTITION", "REMOVE"])
    };
    while !c.at_end() && !ends(&c) && !c.is_punct(';') {
        has_collation |= c.is_word("COLLATE");
        has_check |= c.is_word("CHECK");
        c.skip_token_or_group();
    }

    out.extend(["LONGTEXT", &sql[type_end..charset_at]]);
    if !has_collation {
        out.push_str(" CHARACTER SET utf8mb4 COLLATE utf8mb4_bin");
    }
    out.push_str(&sql[charset_at..c.end_of_last()]);
    // The column's own constraint replaces the implicit one.
    if !has_check {
        out.extend([" CHECK (json_valid(", tokens[name].text, "))"]);
    }
    c.end_of_last()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORACLE: u64 = SqlMode::ORACLE | SqlMode::ANSI_QUOTES;

    #[test]
    fn json_of_mariadb_is_longtext() {
        const TEXT: &str = "CHARACTER SET utf8mb4 COLLATE utf8mb4_bin";
        let sql = "ALTER TABLE t ADD json JSON NOT NULL AFTER a, ADD (b JSON COMPRESSED CHECK (b <> '1'), c JSON COLLATE latin1_bin)";
        assert_eq!(
            with_portable_types(sql, SqlMode::default().with_mariadb(true)),
            format!(
                "ALTER TABLE t ADD json LONGTEXT {TEXT} NOT NULL CHECK (json_valid(json)) AFTER a, ADD (b LONGTEXT COMPRESSED {TEXT} \
                 CHECK (b <> '1'), c LONGTEXT COLLATE latin1_bin CHECK (json_valid(c)))"
            )
        );
        assert_eq!(with_portable_types(sql, SqlMode::default().with_mariadb(false)), sql);
    }

    #[test]
    fn oracle_types_become_portable_types() {
        let mode = SqlMode::from_bits(ORACLE).with_mariadb(true);
        for (original, portable) in [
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
            assert_eq!(with_portable_types(original, mode), portable);
            // MySQL 5.7 also has the ORACLE mode, but it does not affect types.
            if !original.contains("_schema") {
                assert_eq!(with_portable_types(original, mode.with_mariadb(false)), original);
            }
        }
        let maxdb = SqlMode::from_bits(SqlMode::MAXDB);
        assert_eq!(with_portable_types("CREATE TABLE t (a TIMESTAMP)", maxdb), "CREATE TABLE t (a DATETIME)");
        let serial = "CREATE TABLE t (a SERIAL NULL, serial SERIAL)";
        let long = "CREATE TABLE t (a BIGINT UNSIGNED AUTO_INCREMENT UNIQUE NULL, serial SERIAL)";
        assert_eq!(with_portable_types(serial, SqlMode::default()), long);
        let qualified = "CREATE TABLE t (a oracle_schema.date, b DATE)";
        assert_eq!(with_portable_types(qualified, SqlMode::default()), "CREATE TABLE t (a DATETIME, b DATE)");
    }
}
