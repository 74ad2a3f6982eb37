//! Finds typing errors in a statement without knowing the definition of its table.

use super::{
    alter::UNKNOWN_CLAUSE,
    column_parser::parse_column,
    error::ModelError,
    key_parser::{parse_key_parts, parse_table_element},
    parse_helpers::{expect_punct, parse_identifier, syntax_error},
};
use crate::{
    alter_table::{AlterClause, AlterTable, Altered, Dropped, Operation},
    lex::{Cursor, TokenKind, tokenize, without_set_statement},
    sql_mode::SqlMode,
};

/// The keywords of valid column definitions at which the column parser fails.
const UNMODELLED_KEYWORDS: &str = "VALUE AUTO_RANDOM CLUSTERED NONCLUSTERED GLOBAL LOCAL BINARY ENABLE WHEN \
    CLOB RAW SQL_TSI_YEAR";

/// Checks the clauses, column definitions and index definitions of a DDL statement that a task can execute.
/// Expressions, table options and partitions are not checked.
pub fn check_ddl_syntax(sql: &str, mode: SqlMode) -> Result<(), ModelError> {
    let tokens = tokenize(sql, mode)?;
    let tokens = without_set_statement(&tokens);
    if let Ok(alter) = AlterTable::from_tokens(tokens) {
        // Legacy names are not checked, here as in definitions.
        return if alter.header.has_leading_dot { Ok(()) } else { check_clauses(sql, &alter, mode) };
    }

    let c = &mut Cursor::new(tokens);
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

fn check_clauses(sql: &str, alter: &AlterTable<'_>, mode: SqlMode) -> Result<(), ModelError> {
    for clause in &alter.clauses {
        check_clause(sql, clause, mode)?;
    }

    let end = alter.clauses.last().map_or(alter.header.end, |clause| clause.range.end);
    let mut rest = Cursor::at(alter.tokens(), end);
    if rest.eat_punct(',') && rest.at_end() {
        return Err(syntax_error(&rest, "expected a clause after the comma"));
    }
    if rest.is_punct(';') {
        return Err(syntax_error(&rest, UNKNOWN_CLAUSE));
    }
    Ok(())
}

fn check_clause(sql: &str, clause: &AlterClause<'_>, mode: SqlMode) -> Result<(), ModelError> {
    match clause.operation {
        Operation::Unknown => return Err(syntax_error(&clause.start(), UNKNOWN_CLAUSE)),
        Operation::Add(_)
        | Operation::AddList
        | Operation::Modify
        | Operation::Change
        | Operation::Drop(_)
        | Operation::Alter(Altered::Column) => {}
        // The operands of these clauses are not checked.
        Operation::Alter(_)
        | Operation::Rename(_)
        | Operation::ConvertCharset
        | Operation::Algorithm
        | Operation::Lock
        | Operation::OrderBy
        | Operation::Union
        | Operation::DiscardTablespace
        | Operation::ImportTablespace
        | Operation::TableOptions
        | Operation::Partition(_) => return Ok(()),
    }

    let verb_object = clause.after_verb();
    if verb_object.is_words(&["SYSTEM", "VERSIONING"]) || verb_object.is_word("PERIOD") {
        return Ok(());
    }

    // The definition of an index or constraint includes its keywords.
    let defines_key = matches!(clause.operation, Operation::Add(_)) && !verb_object.is_word("COLUMN");
    let c = &mut if defines_key { verb_object } else { clause.operands() };
    // A condition of the wrong kind is left for the target to reject.
    c.eat_words(&["IF", "NOT", "EXISTS"]);
    c.eat_words(&["IF", "EXISTS"]);

    match clause.operation {
        Operation::AddList => check_definition_list(sql, c, mode),
        Operation::Drop(dropped) => check_drop(c, dropped),
        Operation::Alter(_) => check_alter_column(c),
        Operation::Change => {
            skip_name(c)?;
            check_definition(sql, c, mode)
        }
        _ => check_definition(sql, c, mode),
    }
}

fn check_alter_column(c: &mut Cursor<'_, '_>) -> Result<(), ModelError> {
    skip_name(c)?;
    if c.is_any_word(&["SET", "DROP"]) { Ok(()) } else { Err(syntax_error(c, "expected SET or DROP")) }
}

fn check_drop(c: &mut Cursor<'_, '_>, dropped: Dropped) -> Result<(), ModelError> {
    if dropped != Dropped::PrimaryKey {
        // A FOREIGN that lacks its KEY is left for the target to reject.
        c.eat_word("FOREIGN");
        skip_name(c)?;
        c.eat_any_word(&["RESTRICT", "CASCADE"]);
    }

    if c.at_end() || c.is_punct(',') || c.is_any_word(&["PARTITION", "REMOVE"]) {
        Ok(())
    } else {
        Err(syntax_error(c, "expected the end of the DROP clause"))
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

    // The parser also fails at some valid literals and operators, as in `DEFAULT DATE '2000-01-01'`, so a failure is
    // reported only at a word, a name or the end of the definition.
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
