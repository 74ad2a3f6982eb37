//! Rewrites the type, character set and default in the definition of one column.

use std::ops::Range;

use super::{
    CharsetRule, ReshapeError,
    charset::{has_utf8_bytes, option_value},
    types,
};
use crate::{
    Column, TableModel, TypeKind,
    dialect::{
        ColumnClause, Edits, attribute_value_range, current_timestamp, current_timestamp_precision,
        default_value_range,
    },
    lex::TokenKind,
    model::format_data_type,
    quote_identifier,
};

/// The type names that imply utf8mb3.
const NATIONAL_TYPES: [&str; 3] = ["NATIONAL", "NCHAR", "NVARCHAR"];
/// The words that continue the name of a type, as in `NATIONAL CHARACTER VARYING`.
const TYPE_WORDS: [&str; 7] =
    ["CHAR", "CHARACTER", "VARCHAR", "VARCHARACTER", "VARBINARY", "VARYING", "PRECISION"];

/// A column on the source, and its result on the target.
#[derive(Clone, Copy)]
pub(super) struct ColumnPair<'t> {
    pub source: &'t Column,
    pub target: &'t Column,
}

/// Returns the index of the token after a column's data type, which includes its length and sign.
pub(super) fn type_end(edits: &Edits<'_, '_>, column: &ColumnClause) -> usize {
    let mut at = column.name + 2;
    // MariaDB's types can have a qualifier.
    if edits.is_punct(at, '.') {
        at += 2;
    }
    while edits.is_any_word(at, &TYPE_WORDS) && !edits.is_words(at + 1, &["SET"]) {
        at += 1;
    }

    at = edits.after_parens(at);
    while edits.is_any_word(at, &["UNSIGNED", "SIGNED", "ZEROFILL"]) {
        at += 1;
    }
    at
}

/// Edits a definition so that it defines the target's column in `table`, the target's table.
pub(super) fn rewrite_column(
    edits: &mut Edits<'_, '_>,
    column: &ColumnClause,
    pair: ColumnPair<'_>,
    table: &TableModel,
) -> Result<(), ReshapeError> {
    let ColumnPair { source, target } = pair;
    if source.ty == target.ty && source.charset == target.charset && source.collation == target.collation {
        return Ok(());
    }

    let data_type = column.name + 1..type_end(edits, column);
    let is_national = edits.is_any_word(data_type.start, &NATIONAL_TYPES);
    if source.ty != target.ty || is_national {
        let is_zerofill = data_type.clone().any(|at| edits.is_words(at, &["ZEROFILL"]));
        let text = if is_zerofill { zerofill_type(pair)? } else { format_data_type(target) };
        edits.replace(data_type.clone(), text);
    }

    // A member has no introducer, so its bytes would be read as UTF-8.
    let has_encoded_member = edits.tokens[data_type.clone()].iter().any(|token| is_encoded(token.kind));
    if has_encoded_member && changes_bytes(pair) {
        let name = quote_identifier(&source.name);
        return Err(ReshapeError::Unproven(format!(
            "column {name} has a member in hexadecimal or binary notation"
        )));
    }

    if target.charset.is_some() {
        rewrite_charset(edits, column, target, table);
    }
    if let Some(value) = default_value_range(edits, column) {
        rewrite_default(edits, value, pair)?;
    }
    if let Some(update) = column.find_attribute(edits, &["UPDATE"]) {
        rewrite_default(edits, attribute_value_range(edits, column, update + 1), pair)?;
    }
    Ok(())
}

/// Formats the target's type for a ZEROFILL column. An integer keeps its display width, and thus its leading zeros.
fn zerofill_type(ColumnPair { source, target }: ColumnPair<'_>) -> Result<String, ReshapeError> {
    if !target.ty.unsigned {
        return Err(ReshapeError::ForbiddenChange(format!(
            "column {} is ZEROFILL, so its wider type must be an UNSIGNED number",
            quote_identifier(&source.name)
        )));
    }

    let mut padded = target.clone();
    if target.ty.kind.is_integer() {
        let default_width = match source.ty.kind {
            TypeKind::TinyInt => 3,
            TypeKind::SmallInt => 5,
            TypeKind::MediumInt => 8,
            TypeKind::Int => 10,
            _ => 20,
        };
        padded.ty.length = Some(source.ty.length.unwrap_or(default_width));
    }
    Ok(format!("{} ZEROFILL", format_data_type(&padded)))
}

/// Replaces the attributes that select a character set or collation. A column that inherits them on the source also
/// inherits them on the target, because the model may not know the collation that it inherits.
fn rewrite_charset(edits: &mut Edits<'_, '_>, column: &ColumnClause, target: &Column, table: &TableModel) {
    let type_end = type_end(edits, column);
    let default = default_value_range(edits, column).unwrap_or_default();

    let mut stated: Vec<Range<usize>> = Vec::new();
    for &at in column.attributes.iter().filter(|at| **at >= type_end && !default.contains(at)) {
        if stated.last().is_some_and(|last| last.contains(&at)) {
            continue;
        }
        if let Some(value) = option_value(edits, at) {
            stated.push(at..value + 1);
        } else if edits.is_any_word(at, &["BINARY", "ASCII", "UNICODE"]) {
            stated.push(at..at + 1);
        }
    }

    let is_inherited = stated.is_empty() && !edits.is_any_word(column.name + 1, &NATIONAL_TYPES);
    if is_inherited && target.charset == table.charset && target.collation == table.collation {
        return;
    }

    let mut attributes = String::new();
    target.push_charset(&mut attributes);
    for range in &stated {
        edits.remove(range.clone());
    }
    // COLLATE can follow other attributes, but CHARACTER SET cannot.
    match stated.first().filter(|first| !edits.is_words(first.start, &["COLLATE"])) {
        Some(first) => edits.replace(first.clone(), attributes.trim_start()),
        None => edits.insert_after(type_end - 1, &attributes),
    }
}

/// Edits the value of DEFAULT or ON UPDATE so that the target's type accepts it with the same meaning.
pub(super) fn rewrite_default(
    edits: &mut Edits<'_, '_>,
    value: Range<usize>,
    pair: ColumnPair<'_>,
) -> Result<(), ReshapeError> {
    let ColumnPair { source, target } = pair;
    if value.is_empty() || edits.is_words(value.start, &["NULL"]) {
        return Ok(());
    }

    let is_rounded = edits.tokens[value.clone()].iter().any(|token| is_rounded_by(source, token.text));
    if is_rounded && !types::keeps_representation(source, target) {
        let name = quote_identifier(&source.name);
        return Err(ReshapeError::Unproven(format!("only the source rounds the default of column {name}")));
    }

    let is_timestamp = matches!(target.ty.kind, TypeKind::DateTime | TypeKind::Timestamp);
    if is_timestamp
        && !types::has_same_type(source, target)
        && current_timestamp_precision(edits, &value).is_some()
    {
        edits.replace(value, current_timestamp(target.ty.length.map_or(0, u64::from)));
        return Ok(());
    }

    // MySQL accepts the default of a TEXT or BLOB column only as an expression.
    if target.ty.kind.is_text_or_blob()
        && !source.ty.kind.is_text_or_blob()
        && !edits.is_punct(value.start, '(')
    {
        edits.insert_before(value.start, "(");
        edits.insert_after(value.end - 1, ")");
    }

    // The bytes of a binary literal are in the character set of the source's column.
    if changes_bytes(pair)
        && let Some(charset) = &source.charset
    {
        let first = edits.tokens[value.start];
        if is_encoded(first.kind) {
            edits.insert_before(value.start, &format!("_{charset} "));
        } else if first.text.eq_ignore_ascii_case("_binary") {
            edits.replace(value.start..value.start + 1, format!("_{charset}"));
        }
    }
    Ok(())
}

/// Returns whether a literal has more fractional digits than a column stores.
fn is_rounded_by(column: &Column, literal: &str) -> bool {
    let scale = match column.ty.kind {
        TypeKind::DateTime | TypeKind::Timestamp | TypeKind::Time => column.ty.length,
        kind if kind.is_integer() || kind == TypeKind::Decimal => column.ty.decimals,
        _ => return false,
    };
    let Some((_, fraction)) = literal.split_once('.') else { return false };
    fraction.trim_end_matches(['\'', '"', '0']).len() > scale.unwrap_or(0) as usize
}

/// Converts the collations in expressions, whose columns are no longer in the character set of those collations.
pub(super) fn convert_expression_collations(edits: &mut Edits<'_, '_>, rule: &CharsetRule) {
    let tokens = edits.tokens;
    let mut at = 1;
    while at < tokens.len() {
        // A key part that is an expression follows a parenthesis or a comma.
        let follows_keyword = edits.is_any_word(at - 1, &["AS", "CHECK", "DEFAULT"]);
        let is_key_part = edits.is_punct(at - 1, '(') || edits.is_punct(at - 1, ',');
        if !edits.is_punct(at, '(') || !(follows_keyword || is_key_part) {
            at += 1;
            continue;
        }

        let expression = at..edits.after_parens(at);
        let names_charset =
            expression.clone().any(|word| edits.is_any_word(word, &["USING", "CHARSET", "CHARACTER"]));
        for collate in expression.clone() {
            let name = edits.name(collate + 1);
            if !edits.is_words(collate, &["COLLATE"]) || name.eq_ignore_ascii_case("binary") {
                continue;
            }

            // A literal and the result of CONVERT or CAST keep their character set.
            let operand = tokens[collate - 1];
            if operand.identifier().is_some() || (operand.is_punct(')') && !names_charset) {
                edits.replace(
                    collate + 1..collate + 2,
                    rule.collation_for(None, Some(&name.to_ascii_lowercase())),
                );
            }
        }
        at = expression.end;
    }
}

fn is_encoded(kind: TokenKind) -> bool {
    matches!(kind, TokenKind::Hex | TokenKind::Bit)
}

/// Returns whether the same text has other bytes on the target.
pub(super) fn changes_bytes(ColumnPair { source, target }: ColumnPair<'_>) -> bool {
    let has_same_bytes =
        has_utf8_bytes(source.charset.as_deref()) && has_utf8_bytes(target.charset.as_deref());
    source.ty.kind.has_charset() && source.charset != target.charset && !has_same_bytes
}
