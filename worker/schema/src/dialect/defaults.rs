//! Column defaults.
//!
//! MariaDB accepts any expression as the default of any type. MySQL 8.0 needs parentheses around an expression, and around
//! any default of a TEXT or BLOB column. MySQL 5.7 accepts only literals and CURRENT_TIMESTAMP.
use std::ops::Range;

use super::{
    edits::Edits,
    outline::ColumnClause,
    servers::{Servers, Syntax},
};
use crate::lex::{Token, TokenKind};

/// The default that MySQL gives a TIMESTAMP NOT NULL column's existing rows.
pub(super) const ZERO_TIMESTAMP: &str = "'0000-00-00 00:00:00'";

/// Keywords that begin the attribute after a default.
#[rustfmt::skip]
const ATTRIBUTES: [&str; 24] = [
    "NOT", "NULL", "ON", "DEFAULT", "AUTO_INCREMENT", "SERIAL", "UNIQUE", "PRIMARY", "KEY", "COMMENT", "COLLATE", "CHECK",
    "CONSTRAINT", "VISIBLE", "INVISIBLE", "COLUMN_FORMAT", "STORAGE", "SRID", "REF_SYSTEM_ID", "WITH", "WITHOUT",
    "COMPRESSED", "ENGINE_ATTRIBUTE", "SECONDARY_ENGINE_ATTRIBUTE",
];
#[rustfmt::skip]
const LARGE_OBJECTS: [&str; 19] = [
    "TINYTEXT", "TEXT", "MEDIUMTEXT", "LONGTEXT", "TINYBLOB", "BLOB", "MEDIUMBLOB", "LONGBLOB", "LONG", "JSON", "GEOMETRY",
    "POINT", "LINESTRING", "POLYGON", "MULTIPOINT", "MULTILINESTRING", "MULTIPOLYGON", "GEOMETRYCOLLECTION", "GEOMCOLLECTION",
];

/// Groups of column types that differ in the defaults that they accept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TypeClass {
    LargeObject,
    /// DATETIME or TIMESTAMP, with the number of fractional digits.
    DateTime(u64),
    Other,
}

impl TypeClass {
    pub(super) fn for_column(edits: &Edits<'_, '_>, column: &ColumnClause) -> Self {
        let ty = column.name + 1;
        if edits.is_any_word(ty, &LARGE_OBJECTS) {
            Self::LargeObject
        } else if edits.is_any_word(ty, &["DATETIME", "TIMESTAMP"]) {
            let mut c = edits.cursor(ty + 1);
            Self::DateTime(if c.eat_punct('(') { c.eat_number().unwrap_or(0) } else { 0 })
        } else {
            Self::Other
        }
    }
}

/// Returns the tokens of a column's default value, without the keyword DEFAULT.
pub(crate) fn default_value_range(edits: &Edits<'_, '_>, column: &ColumnClause) -> Option<Range<usize>> {
    const TAKE_DEFAULT: [&str; 4] = ["COLUMN_FORMAT", "STORAGE", "SERIAL", "COLLATE"];
    let is_keyword =
        |at: &usize| edits.is_words(*at, &["DEFAULT"]) && !edits.is_any_word(at - 1, &TAKE_DEFAULT);
    column
        .attributes
        .iter()
        .copied()
        .rfind(is_keyword)
        .map(|keyword| attribute_value_range(edits, column, keyword + 1))
}

/// Returns the tokens from `start` up to the next attribute of the column.
pub(crate) fn attribute_value_range(
    edits: &Edits<'_, '_>,
    column: &ColumnClause,
    start: usize,
) -> Range<usize> {
    let next =
        column.attributes.iter().copied().find(|at| *at > start && edits.is_any_word(*at, &ATTRIBUTES));
    start..next.unwrap_or(column.end).max(start)
}

/// Translates the DEFAULT and ON UPDATE attributes of a column definition.
pub(super) fn adapt_column_default(edits: &mut Edits<'_, '_>, servers: &Servers, column: &ColumnClause) {
    let class = TypeClass::for_column(edits, column);
    let default = default_value_range(edits, column).filter(|value| !value.is_empty());

    if let Some(value) = default.clone() {
        match (class, current_timestamp_precision(edits, &value)) {
            // MariaDB uses the column's precision if the default has none or a higher one, so that precision is
            // written explicitly for MySQL.
            (TypeClass::DateTime(own), Some(digits))
                if servers.is_to_mysql() && (digits == 0 || digits >= own) =>
            {
                if digits != own || is_parenthesized(edits, &value) {
                    edits.replace(value, current_timestamp(own));
                }
            }
            (TypeClass::DateTime(own), Some(digits))
                if digits == own && !servers.target.supports(Syntax::ExpressionDefaults) =>
            {
                if is_parenthesized(edits, &value) {
                    edits.replace(value, current_timestamp(own));
                }
            }
            _ if servers.is_to_mariadb() && is_blob(edits, column) => string_as_bytes(edits, value),
            _ => adapt_parentheses(edits, servers, class, value),
        }
    }

    if let (Some(update), TypeClass::DateTime(own)) = (column.find_attribute(edits, &["UPDATE"]), class) {
        let value = attribute_value_range(edits, column, update + 1);
        if servers.is_to_mysql()
            && current_timestamp_precision(edits, &value).is_some_and(|digits| digits != own)
        {
            edits.replace(value, current_timestamp(own));
        }
    }

    // Without a default, the target would add DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP, so the column gets
    // the zero date as its default.
    let is_nullable = column.nullability(edits).is_some() && !column.is_not_null(edits);
    let is_plain_timestamp = edits.is_words(column.name + 1, &["TIMESTAMP"]) && !column.is_generated(edits);
    if servers.implicit_timestamps && is_plain_timestamp && !is_nullable && default.is_none() {
        let type_end = edits.after_parens(column.name + 2);
        edits.insert_after(type_end - 1, &format!(" DEFAULT {ZERO_TIMESTAMP}"));
    }
}

/// Translates the value of `ALTER COLUMN ... SET DEFAULT`.
pub(super) fn adapt_set_default(
    edits: &mut Edits<'_, '_>,
    servers: &Servers,
    class: TypeClass,
    value: Range<usize>,
) {
    let wraps = servers.is_to_mysql() && servers.target.supports(Syntax::ExpressionDefaults);
    if wraps && class == TypeClass::LargeObject && is_literal(edits, &value) && !is_null(edits, &value) {
        // In this clause MySQL rejects a literal even in parentheses, so CONCAT turns the literal into an expression.
        edits.insert_before(value.start, "(CONCAT(");
        edits.insert_after(value.end - 1, "))");
    } else {
        adapt_parentheses(edits, servers, class, value);
    }
}

/// When ALTER COLUMN changes the default of a `DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP` column, MariaDB
/// also removes ON UPDATE, and MySQL keeps it. Between the families, this returns the definition that gives the target's
/// `column` the source's result. `new_default` is empty for DROP DEFAULT.
pub(super) fn redefine_auto_updated_column(
    edits: &Edits<'_, '_>,
    servers: &Servers,
    table: &Edits<'_, '_>,
    column: &ColumnClause,
    new_default: Range<usize>,
) -> Option<String> {
    let is_constant =
        new_default.is_empty() || is_literal(edits, &new_default) || is_null(edits, &new_default);
    if servers.source.flavor() == servers.target.flavor() || !is_constant {
        return None;
    }

    let default = default_value_range(table, column)
        .filter(|value| current_timestamp_precision(table, value).is_some())?;
    let update = column.find_attribute(table, &["UPDATE"])?;

    let mut definition = Edits::new(table.sql, table.tokens);
    if !new_default.is_empty() {
        definition.replace(default, edits.text(new_default));
    } else if servers.implicit_timestamps
        && table.is_words(column.name + 1, &["TIMESTAMP"])
        && column.is_not_null(table)
    {
        definition.replace(default, ZERO_TIMESTAMP);
    } else {
        definition.remove(default.start - 1..default.end);
    }
    if servers.is_to_mysql() {
        definition.remove(update - 1..attribute_value_range(table, column, update + 1).end);
    }

    // The text must include the end of an executable comment, such as the one around INVISIBLE, so it extends to the
    // token after the definition, which is itself removed.
    let end = column.clause.range.end;
    definition.remove(end..end + 1);
    Some(definition.text(column.name..end + 1))
}

fn is_blob(edits: &Edits<'_, '_>, column: &ColumnClause) -> bool {
    edits.is_any_word(column.name + 1, &["TINYBLOB", "BLOB", "MEDIUMBLOB", "LONGBLOB"])
}

/// Rewrites the string default of a BLOB as a hexadecimal literal, because MariaDB would convert the string
/// to the table's character set.
fn string_as_bytes(edits: &mut Edits<'_, '_>, value: Range<usize>) {
    let text = match without_parens(edits, &value).as_slice() {
        [string] => string.string_value(),
        [introducer, string] if introducer.text.starts_with("_utf8") => string.string_value(),
        _ => None,
    };
    if let Some(text) = text.filter(|text| !text.is_empty()) {
        edits.replace(
            value,
            format!("(X'{}')", text.bytes().map(|byte| format!("{byte:02X}")).collect::<String>()),
        );
    }
}

/// Adds or removes the parentheses around a default value, as the target requires.
fn adapt_parentheses(edits: &mut Edits<'_, '_>, servers: &Servers, class: TypeClass, value: Range<usize>) {
    let is_plain = is_null(edits, &value) || (is_literal(edits, &value) && class != TypeClass::LargeObject);
    if !servers.target.supports(Syntax::ExpressionDefaults) {
        for at in value {
            if is_plain && is_paren(&edits.tokens[at]) {
                edits.remove(at..at + 1);
            }
        }
    } else if servers.is_to_mysql() && !is_plain && !is_parenthesized(edits, &value) {
        edits.insert_before(value.start, "(");
        edits.insert_after(value.end - 1, ")");
    }
}

pub(crate) fn current_timestamp(digits: u64) -> String {
    if digits == 0 { "CURRENT_TIMESTAMP".to_owned() } else { format!("CURRENT_TIMESTAMP({digits})") }
}

fn is_paren(token: &Token<'_>) -> bool {
    token.is_punct('(') || token.is_punct(')')
}

fn is_parenthesized(edits: &Edits<'_, '_>, value: &Range<usize>) -> bool {
    edits.is_punct(value.start, '(') && edits.after_parens(value.start) == value.end
}

fn without_parens<'t, 'a>(edits: &Edits<'t, 'a>, value: &Range<usize>) -> Vec<&'t Token<'a>> {
    edits.tokens.get(value.clone()).unwrap_or_default().iter().filter(|token| !is_paren(token)).collect()
}

pub(super) fn is_null(edits: &Edits<'_, '_>, value: &Range<usize>) -> bool {
    matches!(without_parens(edits, value).as_slice(), [word] if word.is_word("NULL"))
}

fn is_literal(edits: &Edits<'_, '_>, value: &Range<usize>) -> bool {
    use TokenKind::{Bit, Hex, Introducer, Number, Punct, Str};
    let tokens = without_parens(edits, value);
    let kinds: Vec<TokenKind> = tokens.iter().map(|token| token.kind).collect();
    match kinds.strip_prefix(&[Introducer]).unwrap_or(&kinds) {
        [Number | Hex | Bit] | [Punct('-' | '+'), Number] => true,
        [TokenKind::Word] => tokens.iter().any(|word| word.is_word("TRUE") || word.is_word("FALSE")),
        strings => !strings.is_empty() && strings.iter().all(|kind| matches!(kind, Str { .. })),
    }
}

/// Returns the fractional digits of a value that is CURRENT_TIMESTAMP or a synonym, and `None` for any other
/// value.
pub(crate) fn current_timestamp_precision(edits: &Edits<'_, '_>, value: &Range<usize>) -> Option<u64> {
    const NOW: [&str; 4] = ["CURRENT_TIMESTAMP", "NOW", "LOCALTIME", "LOCALTIMESTAMP"];
    let tokens = without_parens(edits, value);
    let (function, arguments) = tokens.split_first()?;
    if !NOW.iter().any(|word| function.is_word(word)) {
        return None;
    }

    match arguments {
        [] => Some(0),
        [digits] => digits.text.parse().ok(),
        _ => None,
    }
}
