//! Finds the parts of a DDL statement whose result depends on the session's time zone.
use std::ops::Range;

use chrono::{DateTime, Datelike as _, NaiveDate};
use dm_schema::{
    Column, Generated, SqlMode, TableModel, TypeKind,
    alter_table::{AlterTable, Altered, Operation},
    ddl::{DefinedColumn, defined_columns},
    lex::{Cursor, Token, TokenKind, tokenize_or_empty},
};

use crate::ddl::tokens::is_any_keyword;

const CURRENT_TIME_FUNCTIONS: [&str; 8] = [
    "NOW",
    "CURRENT_TIMESTAMP",
    "LOCALTIME",
    "LOCALTIMESTAMP",
    "CURDATE",
    "CURRENT_DATE",
    "CURTIME",
    "CURRENT_TIME",
];

/// One way in which a statement depends on the time zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ZoneDependence {
    /// A local time that is converted to an instant, as seconds since 1970. `span` is the literal's text from the opening
    /// quote up to its fractional seconds.
    Literal { span: Range<usize>, local: i64 },
    /// A converted constant that cannot be parsed.
    Constant,
    /// Existing rows get the statement's time as a local time.
    Now,
    /// The values of this existing column are converted from or to local time.
    Column { name: String, is_timestamp: bool },
    /// Existing rows get values whose times are not known.
    Rows,
}

/// Returns the dependences of the definition itself: TIMESTAMP defaults and partition bounds. `before` is the table that
/// an ALTER TABLE changes.
pub(crate) fn literal_dependences(sql: &str, before: Option<&TableModel>) -> Vec<ZoneDependence> {
    let tokens = tokenize_or_empty(sql, SqlMode::default());
    let alter = AlterTable::from_tokens(&tokens).ok();
    let defined = defined_columns(sql);

    let is_timestamp_default = |at: usize| {
        let in_definition = |d: &DefinedColumn| is_timestamp(&d.column) && d.span.contains(&tokens[at].start);
        let altered = alter.as_ref().and_then(|alter| column_with_new_default(alter, at));
        let altered = altered.and_then(|name| {
            defined.iter().map(|d| &d.column).find(|c| c.is_named(&name)).or_else(|| before?.column(&name))
        });
        defined.iter().any(in_definition) || altered.is_some_and(is_timestamp)
    };

    let mut found = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        let mut c = Cursor::new(&tokens);
        c.seek(at + 1);
        let converts = token.is_word("UNIX_TIMESTAMP") && c.eat_punct('(');
        if converts || (token.is_word("DEFAULT") && is_timestamp_default(at)) {
            found.extend(parse_time_constant(&mut c));
        }
    }
    found
}

/// Reads the operand at the cursor, if it is a constant time.
fn parse_time_constant(c: &mut Cursor<'_, '_>) -> Option<ZoneDependence> {
    while c.eat_punct('(') {}
    let prefix = c
        .peek()
        .is_some_and(|t| t.kind == TokenKind::Introducer || is_any_keyword(t, &["TIMESTAMP", "DATE"]));
    if prefix {
        c.take();
    }

    let token = c.take()?;
    let is_literal = matches!(token.kind, TokenKind::Str { .. } | TokenKind::Number);
    if !is_literal || !token.text.contains(|digit| ('1'..='9').contains(&digit)) {
        return None;
    }

    let text = token.text.trim_matches(['\'', '"']);
    let (seconds, rest) = text.split_at_checked(text.len().min(19)).unwrap_or((text, ""));
    if rest.contains(['+', '-']) {
        // The literal has its own offset, so it does not depend on the session's zone.
        return None;
    }

    let is_operand = c.peek().is_some_and(|t| t.is_punct('+') || t.is_punct('-'));
    match parse_local_time(seconds) {
        Some(local) if !is_operand => {
            let start = token.start + 1;
            Some(ZoneDependence::Literal { span: start..start + seconds.len(), local })
        }
        _ => Some(ZoneDependence::Constant),
    }
}

/// Parses `YYYY-MM-DD` or `YYYY-MM-DD hh:mm:ss` as seconds since 1970, without a time zone.
fn parse_local_time(text: &str) -> Option<i64> {
    let (year, rest) = text.split_once('-').filter(|(year, _)| year.len() == 4)?;
    let fields =
        rest.split(['-', ' ', 'T', ':']).map(|field| field.parse().ok()).collect::<Option<Vec<u32>>>()?;
    let (month, day, [hour, minute, second]) = match fields[..] {
        [month, day] => (month, day, [0; 3]),
        [month, day, hour, minute, second] => (month, day, [hour, minute, second]),
        _ => return None,
    };
    let date = NaiveDate::from_ymd_opt(year.parse().ok()?, month, day)?;
    Some(date.and_hms_opt(hour, minute, second)?.and_utc().timestamp())
}

/// Formats a local time as `YYYY-MM-DD hh:mm:ss`.
pub(crate) fn format_local_time(local: i64) -> Option<String> {
    let at = DateTime::from_timestamp(local, 0).filter(|at| at.year() <= 9999)?;
    Some(at.naive_utc().to_string())
}

/// Returns the existing columns that an ALTER TABLE changes to a type with a date. A TIME value gets the current date then.
pub(crate) fn columns_changed_to_dates(sql: &str) -> Vec<String> {
    let has_date =
        |kind| matches!(kind, TypeKind::Date | TypeKind::DateTime | TypeKind::Timestamp | TypeKind::Year);
    defined_columns(sql)
        .into_iter()
        .filter(|d| has_date(d.column.ty.kind))
        .filter_map(|d| d.previous)
        .collect()
}

/// Returns the dependences of the values that an ALTER TABLE gives to the existing rows of `before`.
pub(crate) fn row_dependences(sql: &str, before: &TableModel) -> Vec<ZoneDependence> {
    let defined = defined_columns(sql);
    let mut found = Vec::new();
    for DefinedColumn { column, previous, .. } in &defined {
        let old = previous.as_ref().and_then(|name| before.column(name));
        match (column.generated, old) {
            (Generated::Stored, _) => {
                add_expression_dependences(&column.expression.0, column, before, &defined, &mut found)
            }
            (Generated::No, Some(old)) if is_timestamp(old) != is_timestamp(column) => {
                found.push(column_dependence(old))
            }
            (Generated::No, None) if previous.is_none() => {
                let default = column.default.as_deref().unwrap_or_default();
                add_expression_dependences(default, column, before, &defined, &mut found);
            }
            _ => {}
        }
    }

    // A rebuild computes the existing stored columns again, so their expressions count too.
    for column in before.columns.iter().filter(|column| column.generated == Generated::Stored) {
        add_expression_dependences(&column.expression.0, column, before, &defined, &mut found);
    }
    found
}

/// Returns whether the value of a generated column of `table` depends on the session's time zone.
pub(crate) fn depends_on_zone(column: &Column, table: &TableModel) -> bool {
    let mut found = Vec::new();
    add_expression_dependences(&column.expression.0, column, table, &[], &mut found);
    !found.is_empty()
}

/// Adds the dependences of an expression whose result is stored in `result`.
fn add_expression_dependences(
    expression: &str,
    result: &Column,
    before: &TableModel,
    defined: &[DefinedColumn],
    found: &mut Vec<ZoneDependence>,
) {
    let tokens = tokenize_or_empty(expression, SqlMode::default());
    let has = |words: &[&str]| tokens.iter().any(|token| is_any_keyword(token, words));
    let is_bare_now = tokens.first().is_some_and(|token| is_any_keyword(token, &CURRENT_TIME_FUNCTIONS))
        && tokens.len() <= 4;
    if has(&CURRENT_TIME_FUNCTIONS) && !(is_timestamp(result) && is_bare_now) {
        found.push(ZoneDependence::Now);
    }

    let names: Vec<_> = tokens.iter().filter_map(Token::identifier).collect();
    let inputs: Vec<&Column> = names.iter().filter_map(|name| before.column(name)).collect();
    let is_new_timestamp = |name: &str| {
        !before.column(name).is_some_and(is_timestamp)
            && defined.iter().any(|d| is_timestamp(&d.column) && d.column.is_named(name))
    };
    if has(&["FROM_UNIXTIME", "CONVERT_TZ"]) || names.iter().any(|name| is_new_timestamp(name)) {
        found.push(ZoneDependence::Rows);
    } else if is_timestamp(result) && has(&["INTERVAL"]) {
        // The result may lie beyond a transition that no input reaches, so the inputs do not show which times matter.
        found.push(ZoneDependence::Rows);
    } else {
        let converts_local = is_timestamp(result) || has(&["UNIX_TIMESTAMP"]);
        found.extend(
            inputs.into_iter().filter(|input| converts_local != is_timestamp(input)).map(column_dependence),
        );
    }
}

/// Returns the column of the `ALTER COLUMN name SET DEFAULT` whose DEFAULT is the token at `index`.
fn column_with_new_default(alter: &AlterTable<'_>, index: usize) -> Option<String> {
    let clause =
        alter.clauses_with(Operation::Alter(Altered::Column)).find(|clause| clause.range.contains(&index))?;
    // MySQL 5.7 accepts a qualified name, whose last part is the column.
    match &alter.tokens()[clause.range.start..index] {
        [.., name, set] if set.is_word("SET") => Some(name.identifier()?.into_owned()),
        _ => None,
    }
}

/// Returns the time zone dependence of converting a column's existing values.
fn column_dependence(column: &Column) -> ZoneDependence {
    ZoneDependence::Column { name: column.name.clone(), is_timestamp: is_timestamp(column) }
}

fn is_timestamp(column: &Column) -> bool {
    column.ty.kind == TypeKind::Timestamp
}
