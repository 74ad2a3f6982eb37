//! Finds typing errors in a statement without knowing the definition of its table.

use super::{
    alter::{IGNORED_CLAUSES, skip_alter_header, starts_trailing_clause},
    column_parser::parse_column,
    error::ModelError,
    key_parser::{parse_key_parts, parse_table_element},
    parse_helpers::{expect_punct, parse_identifier, syntax_error},
};
use crate::{
    lex::{Cursor, TokenKind, tokenize, without_set_statement},
    sql_mode::SqlMode,
};

/// The first keywords of further ALTER TABLE clauses, including TiDB's, whose operands are not checked.
const UNCHECKED_CLAUSES: &str = "RENAME CONVERT DEFAULT CHARACTER CHAR CHARSET COLLATE ENGINE DISCARD IMPORT \
    UPGRADE SEQUENCE TABLE_CHECKSUM SET CACHE NOCACHE COMPACT ATTRIBUTES PLACEMENT SHARD_ROW_ID_BITS \
    AUTO_ID_CACHE AUTO_RANDOM_BASE TTL TTL_ENABLE TTL_JOB_INTERVAL";
/// The keywords of valid column definitions at which the column parser fails.
const UNMODELLED_KEYWORDS: &str = "VALUE AUTO_RANDOM CLUSTERED NONCLUSTERED GLOBAL LOCAL BINARY ENABLE WHEN \
    CLOB RAW SQL_TSI_YEAR";

/// Checks the clauses, column definitions and index definitions of a DDL statement that a task can execute.
/// Expressions, table options and partitions are not checked.
pub fn check_ddl_syntax(sql: &str, mode: SqlMode) -> Result<(), ModelError> {
    let tokens = tokenize(sql, mode)?;
    let tokens = without_set_statement(&tokens);
    let c = &mut Cursor::new(tokens);
    if skip_alter_header(c).is_ok() {
        return check_clauses(sql, c, mode);
    }
    let Some(list) = tokens.iter().position(|token| token.is_punct('(')) else { return Ok(()) };
    let creates = |object| {
        tokens[0].is_word("CREATE") && tokens[..list].iter().take(5).any(|token| token.is_word(object))
    };
    c.seek(list);
    if creates("TABLE") && !c.peek_at(1).is_some_and(|token| token.is_word("LIKE")) {
        check_definition_list(sql, c, mode)
    } else if creates("INDEX") {
        parse_key_parts(c).map(drop)
    } else {
        Ok(())
    }
}

fn check_clauses(sql: &str, c: &mut Cursor<'_, '_>, mode: SqlMode) -> Result<(), ModelError> {
    while !c.at_end() && !starts_trailing_clause(c) {
        check_clause(sql, &mut c.clone(), mode)?;
        c.skip_item();
        if !c.eat_punct(',') {
            break;
        }
        if c.at_end() {
            return Err(syntax_error(c, "expected a clause after the comma"));
        }
    }
    Ok(())
}

fn check_clause(sql: &str, c: &mut Cursor<'_, '_>, mode: SqlMode) -> Result<(), ModelError> {
    let verb = ["ADD", "MODIFY", "CHANGE", "DROP", "ALTER"].into_iter().find(|verb| c.eat_word(verb));
    let Some(verb) = verb else {
        let is_known = c.is_any_word(&IGNORED_CLAUSES)
            || is_listed(c, UNCHECKED_CLAUSES)
            || c.peek_at(1).is_some_and(|token| token.is_punct('='));
        return if is_known { Ok(()) } else { Err(syntax_error(c, "unknown ALTER TABLE clause")) };
    };
    if c.is_words(&["SYSTEM", "VERSIONING"]) || c.is_word("PERIOD") {
        return Ok(());
    }
    c.eat_word("COLUMN");
    c.eat_words(&["IF", "NOT", "EXISTS"]);
    c.eat_words(&["IF", "EXISTS"]);
    match verb {
        "ADD" if c.is_punct('(') => check_definition_list(sql, c, mode),
        "DROP" => check_drop(c),
        "ALTER" if c.is_any_word(&["INDEX", "KEY", "CHECK", "CONSTRAINT"]) => Ok(()),
        "ALTER" => {
            skip_name(c)?;
            if c.is_any_word(&["SET", "DROP"]) {
                Ok(())
            } else {
                Err(syntax_error(c, "expected SET or DROP"))
            }
        }
        "CHANGE" => skip_name(c).and_then(|()| check_definition(sql, c, mode)),
        _ => check_definition(sql, c, mode),
    }
}

fn check_drop(c: &mut Cursor<'_, '_>) -> Result<(), ModelError> {
    if !c.eat_words(&["PRIMARY", "KEY"]) {
        c.eat_word("FOREIGN");
        c.eat_any_word(&["INDEX", "KEY", "CHECK", "CONSTRAINT"]);
        c.eat_words(&["IF", "EXISTS"]);
        skip_name(c)?;
        c.eat_any_word(&["RESTRICT", "CASCADE"]);
    }
    match c.at_end() || c.is_punct(',') || c.is_any_word(&["PARTITION", "REMOVE"]) {
        true => Ok(()),
        false => Err(syntax_error(c, "expected the end of the DROP clause")),
    }
}

fn check_definition_list(sql: &str, c: &mut Cursor<'_, '_>, mode: SqlMode) -> Result<(), ModelError> {
    expect_punct(c, '(')?;
    loop {
        check_definition(sql, &mut c.clone(), mode)?;
        c.skip_item();
        if !c.eat_punct(',') {
            return expect_punct(c, ')');
        }
    }
}

/// Checks the definition of a column, an index or a constraint.
fn check_definition(sql: &str, c: &mut Cursor<'_, '_>, mode: SqlMode) -> Result<(), ModelError> {
    if has_legacy_name(c) || parse_table_element(c)?.is_some() {
        return Ok(());
    }
    let Err(error) = parse_column(sql, c, mode) else { return Ok(()) };
    // The parser also fails at some valid literals and operators, as in `DEFAULT DATE '2000-01-01'`.
    let is_certain = c.peek().is_none_or(|token| {
        matches!(token.kind, TokenKind::Word | TokenKind::QuotedIdent | TokenKind::Punct(',' | ')'))
    });
    if is_certain && !is_listed(c, UNMODELLED_KEYWORDS) { Err(error) } else { Ok(()) }
}

/// Returns whether a definition qualifies its column, or has a parent in the form `.table`, as MySQL 5.7 allows.
fn has_legacy_name(c: &Cursor<'_, '_>) -> bool {
    let mut end = c.clone();
    end.skip_item();
    let is_dot = |ahead| c.peek_at(ahead).is_some_and(|token| token.is_punct('.'));
    let is_parent = |ahead| c.peek_at(ahead).is_some_and(|token| token.is_word("REFERENCES"));
    is_dot(0) || is_dot(1) || (0..end.index() - c.index()).any(|ahead| is_parent(ahead) && is_dot(ahead + 1))
}

/// Skips a name, which may be qualified.
fn skip_name(c: &mut Cursor<'_, '_>) -> Result<(), ModelError> {
    c.eat_punct('.');
    loop {
        parse_identifier(c)?;
        if !c.eat_punct('.') {
            return Ok(());
        }
    }
}

fn is_listed(c: &Cursor<'_, '_>, keywords: &str) -> bool {
    keywords.split(' ').any(|keyword| c.is_word(keyword))
}
