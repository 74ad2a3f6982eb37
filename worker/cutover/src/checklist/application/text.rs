//! Reads and rewrites the text of single statements, without parsing them.
use dm_schema::{
    TableName, is_system_schema,
    lex::{Cursor, Token, TokenKind},
};

const MAX_SHOWN_CHARS: usize = 200;
/// The first words of the statements that are tried.
const VERBS: [&str; 11] =
    ["SELECT", "WITH", "(", "INSERT", "REPLACE", "UPDATE", "DELETE", "CALL", "DO", "SET", "SHOW"];
/// A query with one of these words has an effect, or a result that depends on the time or on the server.
const VOLATILE_WORDS: &str = "INTO FOR LOCK PROCEDURE @ ? NOW SYSDATE CURDATE CURTIME CURRENT_DATE CURRENT_TIME \
    CURRENT_TIMESTAMP LOCALTIME LOCALTIMESTAMP UTC_DATE UTC_TIME UTC_TIMESTAMP CURRENT_USER CURRENT_ROLE RAND RANDOM_BYTES \
    UUID_SHORT SLEEP BENCHMARK GET_LOCK RELEASE_LOCK IS_FREE_LOCK IS_USED_LOCK LOAD_FILE NEXTVAL SETVAL LASTVAL \
    MASTER_POS_WAIT MASTER_GTID_WAIT INFORMATION_SCHEMA PERFORMANCE_SCHEMA MYSQL SYS";

pub(super) fn is_any(token: &Token<'_>, words: &[&str]) -> bool {
    words.iter().any(|word| token.text.eq_ignore_ascii_case(word))
}

pub(super) fn is_tried(tokens: &[Token<'_>]) -> bool {
    tokens.first().is_some_and(|first| is_any(first, &VERBS))
}

/// Joins tokens with a space wherever the text had a gap. `replace` can substitute the token at an index.
pub(super) fn join(tokens: &[Token<'_>], replace: impl Fn(usize) -> Option<&'static str>) -> String {
    let mut text = String::new();
    for (at, token) in tokens.iter().enumerate() {
        if at > 0 && tokens[at - 1].end < token.start {
            text.push(' ');
        }
        text.push_str(replace(at).unwrap_or(token.text));
    }
    text
}

/// Returns a statement without its literals and comments, which can hold secrets.
pub(super) fn without_literals(tokens: &[Token<'_>]) -> String {
    use TokenKind::{Bit, Hex, Number, Str};
    // The statement's session may not have had ANSI_QUOTES, so text in double quotes counts as a literal too.
    let is_literal = |token: &Token<'_>| {
        matches!(token.kind, Str { .. } | Number | Hex | Bit) || token.text.starts_with('"')
    };
    join(tokens, |at| is_literal(&tokens[at]).then_some("?"))
}

/// Returns the start of [`without_literals`].
pub(super) fn redact(tokens: &[Token<'_>]) -> String {
    let text = without_literals(tokens);
    match text.char_indices().nth(MAX_SHOWN_CHARS) {
        Some((end, _)) => format!("{} ...", &text[..end]),
        None => text,
    }
}

/// The part of a query's result on which an application can rely.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DefinedResult {
    RowCount,
    Rows,
    RowsAndOrder,
}

/// Classifies a query for a server that `sorts_groups`, as MySQL 5.7 and MariaDB do, or for one that does not.
pub(super) fn defined_result(tokens: &[Token<'_>], sorts_groups: bool) -> DefinedResult {
    let has = |words: &[&str]| find_outside(tokens, words).is_some();
    if has(&["ORDER"]) {
        // Rows with equal sort keys can come in any order, so even ORDER BY does not define the order completely.
        DefinedResult::Rows
    } else if sorts_groups && has(&["GROUP"]) && !has(&["UNION", "EXCEPT", "INTERSECT", "OVER"]) {
        DefinedResult::RowsAndOrder
    } else if has(&["LIMIT"]) {
        DefinedResult::RowCount
    } else {
        DefinedResult::Rows
    }
}

/// Returns the index of the first of `words` that is outside parentheses and CASE expressions.
pub(super) fn find_outside(tokens: &[Token<'_>], words: &[&str]) -> Option<usize> {
    let mut depth = 0;
    let mut cases = 0;
    tokens.iter().position(|token| {
        let is_found = depth == 0 && cases == 0 && is_any(token, words);
        depth += i32::from(token.is_punct('(')) - i32::from(token.is_punct(')'));
        cases += i32::from(token.is_word("CASE")) - i32::from(cases > 0 && token.is_word("END"));
        is_found
    })
}

/// Returns the names that appear to be tables. Aliases and common table expressions can be among them.
pub(super) fn named_tables(tokens: &[Token<'_>], default_schema: &str) -> Vec<TableName> {
    let mut tables = Vec::new();
    let mut c = Cursor::new(tokens);
    // Whether each open parenthesis has a query. FROM also occurs in functions such as EXTRACT.
    let mut has_query = vec![true];
    while let Some(token) = c.take() {
        if token.is_punct('(') {
            has_query.push(c.is_any_word(&["SELECT", "WITH"]));
        } else if token.is_punct(')') {
            has_query.pop();
        }

        let is_target = c.index() == 1 && is_any(token, &["INSERT", "REPLACE", "UPDATE"]);
        if is_target || token.is_word("JOIN") || (token.is_word("FROM") && has_query.last() == Some(&true)) {
            while c.eat_any_word(&["LOW_PRIORITY", "HIGH_PRIORITY", "DELAYED", "IGNORE", "INTO"]) {}
            tables.extend(take_tables(&mut c, default_schema));
        }
    }
    tables
}

/// Takes a table, and those that follow it after commas.
fn take_tables(c: &mut Cursor<'_, '_>, default_schema: &str) -> Vec<TableName> {
    let mut tables = Vec::new();
    while let Some(first) = c.eat_identifier() {
        if c.eat_punct('.') {
            tables.extend(c.eat_identifier().map(|table| TableName::new(first, table)));
        } else {
            tables.push(TableName::new(default_schema, first));
        }

        // The word after a table is its alias only if a comma follows. Otherwise it may be JOIN, which must remain.
        let mut ahead = c.clone();
        ahead.eat_word("AS");
        ahead.eat_identifier();
        let has_comma = ahead.eat_punct(',');
        let is_table_function = ahead.peek_at(1).is_some_and(|next| next.is_punct('('));
        if !has_comma || is_table_function {
            break;
        }
        *c = ahead;
    }
    tables
}

/// Returns whether a statement only sets up its session, or reads variables or the catalog. Drivers send such
/// statements, and so does a task around its DDL.
pub(super) fn is_housekeeping(tokens: &[Token<'_>]) -> bool {
    let Some(verb) = tokens.first() else { return false };
    let tables = named_tables(tokens, "");
    if is_any(verb, &["SET", "SHOW"]) {
        return true;
    }
    if tables.is_empty() {
        let is_about_session = |token: &Token<'_>| {
            token.text.starts_with('@')
                || is_any(token, &["DATABASE", "SCHEMA", "SCHEMAS", "VERSION", "`VERSION`"])
        };
        let is_ping = tokens.len() <= 2;
        return !verb.is_word("CALL") && (is_ping || tokens.iter().any(is_about_session));
    }
    tables.iter().all(|table| is_system_schema(&table.schema))
}

/// Replaces each placeholder by a string, which can use the index of a numeric column too.
pub(super) fn fill_placeholders(tokens: &[Token<'_>]) -> String {
    join(tokens, |at| tokens[at].is_punct('?').then_some("'1'"))
}

/// Returns a SELECT that finds the statement's rows in the same way, with a value for each placeholder. EXPLAIN of an
/// UPDATE or DELETE would need a session that can write. Returns `None` for other statements, such as an INSERT.
pub(super) fn lookup_query(tokens: &[Token<'_>]) -> Option<String> {
    let fill = fill_placeholders;
    let verb = tokens.first()?;
    if verb.is_word("UPDATE") {
        let tables = tokens.get(1..find_outside(tokens, &["SET"])?)?;
        let condition = &tokens[find_outside(tokens, &["WHERE"])?..];
        Some(format!("SELECT * FROM {} {}", fill(tables), fill(condition)))
    } else if verb.is_word("DELETE") {
        Some(format!("SELECT * {}", fill(&tokens[find_outside(tokens, &["FROM"])?..])))
    } else if is_query(tokens) {
        let locking_clause = find_outside(tokens, &["FOR", "LOCK"]).unwrap_or(tokens.len());
        Some(fill(&tokens[..locking_clause]))
    } else {
        None
    }
}

fn is_query(tokens: &[Token<'_>]) -> bool {
    tokens.first().is_some_and(|first| is_any(first, &VERBS[..3]))
        && find_outside(tokens, &["UPDATE", "DELETE"]).is_none_or(|at| tokens[at - 1].is_word("FOR"))
        && !tokens.iter().any(|token| token.is_word("INTO"))
}

/// Returns whether a statement is a query that has no side effect, and returns the same result for equal data.
pub(super) fn is_repeatable_query(sql: &str, tokens: &[Token<'_>]) -> bool {
    let is_volatile = |token: &Token<'_>| {
        VOLATILE_WORDS.split(' ').any(|word| token.text.trim_matches('`').eq_ignore_ascii_case(word))
    };
    // A function without arguments, such as UUID() or VERSION(), does not depend on the data.
    let is_nullary = |run: &[Token<'_>]| {
        run[0].is_punct('(') && run[1].is_punct(')') && !run.get(2).is_some_and(|next| next.is_word("OVER"))
    };
    // A read-only session can still write a file. The target may disagree with the lexer about where a string ends, so
    // the whole text is searched for these words, including its strings.
    let may_write_file = ["OUTFILE", "DUMPFILE"].iter().any(|word| sql.to_ascii_uppercase().contains(word));

    is_query(tokens)
        && !may_write_file
        && !tokens.iter().any(is_volatile)
        && !(1..tokens.len()).any(|at| is_nullary(&tokens[at - 1..]))
}

#[cfg(test)]
mod tests {
    use dm_schema::{SqlMode, lex::tokenize};

    use super::*;

    fn tokens(sql: &str) -> Vec<Token<'_>> {
        tokenize(sql, SqlMode::default()).unwrap()
    }

    #[test]
    fn only_an_implicit_sort_defines_the_order() {
        use DefinedResult::{RowCount, Rows, RowsAndOrder};
        for (sql, expected) in [
            ("SELECT a FROM t GROUP BY a", [RowsAndOrder, Rows]),
            ("SELECT a FROM t GROUP BY a LIMIT 3", [RowsAndOrder, RowCount]),
            ("SELECT a FROM t GROUP BY a ORDER BY NULL", [Rows, Rows]),
            ("SELECT 1 UNION SELECT a FROM t GROUP BY a", [Rows, Rows]),
            ("SELECT * FROM (SELECT a FROM t GROUP BY a) d LIMIT 3", [RowCount, RowCount]),
        ] {
            assert_eq!(
                [true, false].map(|sorts_groups| defined_result(&tokens(sql), sorts_groups)),
                expected,
                "{sql}"
            );
        }
    }

    #[test]
    fn only_queries_without_effects_are_executed() {
        let is_repeatable = |sql| is_repeatable_query(sql, &tokens(sql));
        assert!(is_repeatable("(SELECT user, 'now' FROM t) UNION SELECT RANK() OVER (ORDER BY 1), 2"));
        for sql in [
            "SELECT 1 /*!50000 INTO @a */",
            "SELECT 1 FOR UPDATE",
            "SELECT uuid()",
            "WITH c AS (SELECT 1) DELETE FROM t",
            "CALL p(1)",
        ] {
            assert!(!is_repeatable(sql), "{sql}");
        }
    }

    #[test]
    fn tables_after_commas_are_found() {
        let query = tokens("SELECT a, b FROM t x, o.u AS y, v JOIN w ORDER BY a, b");
        let expected = [("d", "t"), ("o", "u"), ("d", "v"), ("d", "w")];
        assert_eq!(named_tables(&query, "d"), expected.map(|(d, t)| TableName::new(d, t)));
    }

    #[test]
    fn housekeeping_uses_no_data() {
        for sql in [
            "SET NAMES utf8",
            "SHOW TABLES",
            "SELECT 1",
            "SELECT @@port",
            "SELECT 1 FROM information_schema.tables",
        ] {
            assert!(is_housekeeping(&tokens(sql)), "{sql}");
        }
        for sql in ["CALL p", "SELECT f(1)", "SELECT @@port FROM t", "DELETE FROM t"] {
            assert!(!is_housekeeping(&tokens(sql)), "{sql}");
        }
    }

    #[test]
    fn tables_and_lookups_are_found_and_literals_removed() {
        let update = tokens(
            "UPDATE a.t JOIN u SET d = EXTRACT(DAY FROM t.d) /* x */ WHERE k IN (SELECT \"x\" FROM v) OR k = ?",
        );
        assert_eq!(
            named_tables(&update, "d"),
            [("a", "t"), ("d", "u"), ("d", "v")].map(|(d, t)| TableName::new(d, t))
        );
        assert_eq!(
            lookup_query(&update).unwrap(),
            "SELECT * FROM a.t JOIN u WHERE k IN (SELECT \"x\" FROM v) OR k = '1'"
        );
        assert!(!redact(&update).contains('x'));
    }
}
