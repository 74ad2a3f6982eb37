//! Completes the definition that a server prints into the binlog for `CREATE TABLE ... SELECT`, and for `LIKE` a temporary
//! table. The source's present table is the only evidence of what the text lacks.
use std::ops::Range;

use dm_proto::error::Code;
use dm_schema::{
    SqlMode, TableModel, TableName, TypeKind,
    charset::default_collation,
    ddl::{DdlStatement, defined_columns},
    lex::{Cursor, Token, TokenKind, tokenize_or_empty},
};
use dm_worker_core::transaction::{PrintedDefinition, Statement};
use dm_worker_db::failure::Failure;

use crate::ddl::{
    facts::{Facts, RuleError},
    plan::ResultMismatch,
};

/// Restores what the server has omitted from a CREATE TABLE that it generated for the binlog. Rejects the
/// statement if the target table could store different values.
pub(crate) fn complete_printed_definition(
    facts: &Facts<'_>,
    statement: &mut Statement,
) -> Result<(), RuleError> {
    let (Some(printed), [part]) = (statement.printed, statement.statements.as_mut_slice()) else {
        return Ok(());
    };
    let Some(table) = part.subject().cloned() else { return Ok(()) };
    if facts.catalog.rules.target_of(&table)?.is_none() {
        return Ok(());
    }

    restore_literals(facts, part, &table)?;
    let mismatch = match printed {
        PrintedDefinition::Complete => None,
        PrintedDefinition::WithoutTableCharset => add_table_charset(facts, part, &table)?,
        PrintedDefinition::WithoutColumnAttributes => Some(ResultMismatch {
            reason: format!(
                "the session's sql_mode has removed column attributes from the logged definition of {table}"
            ),
            advice: format!(
                "Use binlog replace to replace the statement with the result of SHOW CREATE TABLE \
                 {table} on the source."
            ),
        }),
    };
    match mismatch {
        None => Ok(()),
        Some(ResultMismatch { reason, advice }) => {
            Err(Failure::new(Code::DdlContext, reason).workaround(advice).into())
        }
    }
}

/// Adds the source table's current character set to a CREATE TABLE that was logged without one. Returns a
/// mismatch instead if that character set differs from the database's, because a later statement may have converted
/// the table.
fn add_table_charset(
    facts: &Facts<'_>,
    part: &mut DdlStatement,
    table: &TableName,
) -> Result<Option<ResultMismatch>, RuleError> {
    let Some(TableModel { charset: Some(charset), collation, .. }) = facts.source_table(table)? else {
        return Ok(None);
    };

    let collation = collation.as_deref().or(default_collation(charset));
    let options = format!(
        " DEFAULT CHARSET={charset}{}",
        collation.map(|name| format!(" COLLATE={name}")).unwrap_or_default()
    );
    if facts.catalog.charset(&table.schema).is_some_and(|of_database| of_database != charset) {
        return Ok(Some(ResultMismatch {
            reason: format!("the source has logged the definition of {table} without its character set"),
            advice: format!(
                "The table now has{options} on the source. Unless a later statement has changed that, use \
                 binlog replace to replace the statement with itself and these options."
            ),
        }));
    }

    let tokens = tokenize_or_empty(part.canonical(), SqlMode::default());
    if let Some(columns) = tokens.iter().position(|token| token.is_punct('(')) {
        let mut c = Cursor::new(&tokens);
        c.seek(columns);
        c.skip_parens();
        let after_columns = c.end_of_last();
        part.insert_text(&[(after_columns, options)]);
    }
    Ok(None)
}

/// Restores the members and defaults that were printed with `?`, and the FLOAT defaults that were rounded.
fn restore_literals(facts: &Facts<'_>, part: &mut DdlStatement, table: &TableName) -> Result<(), RuleError> {
    let sql = part.canonical().to_owned();
    let mut suspects = defined_columns(&sql);
    suspects.retain(|d| sql[d.span.clone()].contains('?') || d.column.ty.kind == TypeKind::Float);
    if suspects.is_empty() {
        return Ok(());
    }

    let Some(exact) = facts.source_create_table(table)? else { return Ok(()) };
    let logged_tokens = tokenize_or_empty(&sql, SqlMode::default());
    let exact_tokens = tokenize_or_empty(exact, SqlMode::default());
    let exact_columns = defined_columns(exact);

    // Replace the last literal first, so that the positions of the others stay valid.
    for logged in suspects.iter().rev() {
        let Some(present) = exact_columns.iter().find(|d| d.column.is_named(&logged.column.name)) else {
            continue;
        };

        let is_printed_as =
            if logged.column.ty.kind == TypeKind::Float { is_rounded } else { has_lost_characters };
        let pairs = column_literals(&logged_tokens, &logged.span)
            .into_iter()
            .zip(column_literals(&exact_tokens, &present.span));
        for (lossy, literal) in pairs.rev().filter(|(lossy, literal)| is_printed_as(lossy, literal)) {
            part.remove_text(lossy.start..lossy.end);
            part.insert_text(&[(lossy.start, literal.text.to_owned())]);
        }
    }
    Ok(())
}

/// Returns the string and number tokens in `span`, without the numbers' signs.
fn column_literals<'a>(tokens: &[Token<'a>], span: &Range<usize>) -> Vec<Token<'a>> {
    let is_literal = |token: &&Token<'_>| matches!(token.kind, TokenKind::Str { .. } | TokenKind::Number);
    tokens.iter().filter(|token| span.contains(&token.start)).filter(is_literal).copied().collect()
}

/// Returns whether `logged` is the string `exact` with its four-byte characters replaced by `?`.
fn has_lost_characters(logged: &Token<'_>, exact: &Token<'_>) -> bool {
    let printable =
        |token: &Token<'_>| Some(token.string_value()?.replace(|c: char| c == '?' || c.len_utf8() == 4, ""));
    logged.text.contains('?') && printable(logged) == printable(exact)
}

/// Returns whether two numbers are equal in the six significant digits with which a FLOAT is printed.
fn is_rounded(logged: &Token<'_>, exact: &Token<'_>) -> bool {
    let six_digits =
        |token: &Token<'_>| token.text.trim_matches('\'').parse::<f64>().ok().map(|n| format!("{n:.5e}"));
    six_digits(logged).is_some() && six_digits(logged) == six_digits(exact)
}
