//! Finds the parts of a target table's definition that can reject a row which the source accepts.
//!
//! Such a table can have equal rows today, so no comparison of rows reveals that the application's next write fails.

use std::collections::BTreeSet;

use super::{
    DefinitionPair, DefinitionReport,
    constraints::{Check, find_checks, occurrences, pair_checks, unmatched_foreign_keys},
    definitions::{compare_nullability, compare_types},
};
use crate::{
    Column, Key, KeyPart, SqlMode,
    lex::{Token, TokenKind, tokenize_or_empty},
    model::{format_foreign_key, format_key, same_name},
    quote_identifier,
    row::lookup::coarse_keys::SourceComparison,
};

/// Returns a sentence for each part of the target's definition that can reject a row which the source accepts.
///
/// MySQL and MariaDB rewrite expressions differently. Two CHECK constraints on the same columns are therefore compared
/// only if both servers are the `same_product`.
pub fn find_restrictions(pair: &DefinitionPair<'_>, same_product: bool) -> Vec<String> {
    let mut restrictions = column_restrictions(pair);
    restrictions.extend(pair.actual.unique_keys().filter_map(|key| key_restriction(pair, key)));
    for key in unmatched_foreign_keys(pair.actual, pair.expected) {
        restrictions.push(format!("Only the target has {}.", format_foreign_key(key)));
    }

    // Both definitions have been parsed, so they can also be tokenised.
    let expected = tokenize_or_empty(pair.expected_sql, SqlMode::default());
    let actual = tokenize_or_empty(pair.actual_sql, SqlMode::default());
    let checks = pair_checks(find_checks(&expected), find_checks(&actual));
    for check in checks.extra {
        restrictions.push(format!("Only the target has CHECK {}.", check.expression));
    }
    for (source, target) in checks.paired {
        if same_product && constants_and_comparisons(&source) != constants_and_comparisons(&target) {
            restrictions.push(format!(
                "The target has CHECK {} instead of {}.",
                target.expression, source.expression
            ));
        }
    }

    if !partitions_cover(&actual, &expected) {
        restrictions.push("The target has no partition for some values that the source accepts.".to_owned());
    }
    restrictions
}

/// Describes the columns that are narrower on the target, and those for which the application supplies no value.
fn column_restrictions(pair: &DefinitionPair<'_>) -> Vec<String> {
    let mut report = DefinitionReport::default();
    for column in &pair.actual.columns {
        if let Some(expected) = pair.expected.column(&column.name) {
            compare_types([expected, column], &mut report);
            compare_nullability(pair, [expected, column], &mut report);
            continue;
        }
        let has_value =
            column.nullable || column.default.is_some() || column.auto_increment || column.is_generated();
        let is_extracted = pair.extracted.iter().any(|extracted| column.is_named(&extracted.column));
        if !has_value && !is_extracted {
            let name = quote_identifier(&column.name);
            report.differences.push(format!("Only the target has column {name}, which needs a value."));
        }
    }
    report.differences
}

/// Describes a unique key of the target, unless a key of the source already guarantees its uniqueness.
fn key_restriction(pair: &DefinitionPair<'_>, key: &Key) -> Option<String> {
    let mut columns = key.parts.iter().filter_map(|part| pair.actual.column(part.column.as_deref()?));
    if columns.any(|column| pair.expected.column(&column.name).is_none() && never_collides(column)) {
        return None;
    }

    let is_in_key = |wanted: &KeyPart| key.parts.iter().any(|part| includes_part(part, wanted));
    let contained = Vec::from_iter(pair.expected.unique_keys().filter(|own| own.parts.iter().all(is_in_key)));
    if contained.is_empty() {
        return Some(format!("Only the target has {}.", format_key(key)));
    }

    let has_coarser_collation = |part: &KeyPart| {
        let name = part.column.as_deref().unwrap_or_default();
        let columns = pair.expected.column(name).zip(pair.actual.column(name));
        columns.is_some_and(|(source, target)| may_equate_more(source, target))
    };
    if contained.iter().all(|own| own.parts.iter().any(has_coarser_collation)) {
        return Some(format!(
            "The target's collation can treat more values as equal in {}.",
            format_key(key)
        ));
    }
    None
}

/// Returns whether the target's collation may treat two values as equal that differ on the source.
fn may_equate_more(source: &Column, target: &Column) -> bool {
    // A conversion to utf8mb4 keeps the rules for the characters that utf8mb3 has, so a utf8mb3 collation counts as
    // equal to its utf8mb4 counterpart.
    let widened = source.effective_collation().map(|name| name.replace("utf8mb3_", "utf8mb4_"));
    widened.as_deref() != target.effective_collation()
        && SourceComparison::if_coarser(source, target).is_some()
}

/// Returns whether a column that no INSERT names gets a new number or NULL, neither of which can be a duplicate.
fn never_collides(column: &Column) -> bool {
    let defaults_to_null =
        column.nullable && column.default.as_deref().is_none_or(|text| text.eq_ignore_ascii_case("NULL"));
    column.auto_increment || (defaults_to_null && !column.is_generated())
}

/// Returns whether two values that differ in `wanted` also differ in `part`.
fn includes_part(part: &KeyPart, wanted: &KeyPart) -> bool {
    let is_same_column =
        same_name(part.column.as_deref().unwrap_or_default(), wanted.column.as_deref().unwrap_or_default());
    is_same_column && part.prefix.unwrap_or(u32::MAX) >= wanted.prefix.unwrap_or(u32::MAX)
}

/// Returns the parts of an expression that all versions of a product print alike.
fn constants_and_comparisons(check: &Check) -> Vec<String> {
    let tokens = tokenize_or_empty(&check.expression, SqlMode::default());
    let is_stable = |token: &&Token<'_>| match token.kind {
        TokenKind::Number | TokenKind::Str { .. } | TokenKind::Punct('<' | '=' | '>') => true,
        TokenKind::Word => ["AND", "OR", "NOT"].iter().any(|word| token.is_word(word)),
        _ => false,
    };
    // The spelling of non-ASCII characters depends on the session that has defined the constraint, so they are removed.
    tokens.iter().filter(is_stable).map(|token| token.text.replace(|c: char| !c.is_ascii(), "")).collect()
}

/// Returns whether the target's RANGE or LIST partitions accept every value that the source's accept.
fn partitions_cover(target: &[Token<'_>], source: &[Token<'_>]) -> bool {
    let ranges = partition_values(target, &["VALUES", "LESS", "THAN"]);
    if let Some(last) = ranges.last() {
        let has_no_limit = last.first().is_some_and(|value| value == "MAXVALUE");
        let source_ranges = partition_values(source, &["VALUES", "LESS", "THAN"]);
        return has_no_limit || source_ranges.last().is_some_and(|limit| ranges.contains(limit));
    }

    let listed =
        |tokens| BTreeSet::from_iter(partition_values(tokens, &["VALUES", "IN"]).into_iter().flatten());
    let on_target = listed(target);
    if on_target.is_empty() || has_default_partition(target) {
        return true;
    }
    let on_source = listed(source);
    !on_source.is_empty() && !has_default_partition(source) && on_source.is_subset(&on_target)
}

/// Returns the values that follow `keywords` in each partition, without their parentheses and character sets.
fn partition_values(tokens: &[Token<'_>], keywords: &[&str]) -> Vec<Vec<String>> {
    let mut partitions = Vec::new();
    for mut cursor in occurrences(tokens, keywords) {
        let start = cursor.index();
        cursor.skip_token_or_group();
        let values = tokens[start..cursor.index()].split(|token| token.is_punct(','));
        partitions.push(values.map(value_text).collect());
    }
    partitions
}

fn value_text(tokens: &[Token<'_>]) -> String {
    let is_decoration =
        |token: &Token<'_>| matches!(token.kind, TokenKind::Introducer | TokenKind::Punct('(' | ')'));
    tokens.iter().filter(|token| !is_decoration(token)).map(|token| token.text).collect()
}

/// Returns whether a table has MariaDB's `PARTITION name DEFAULT`, which takes all values that are not listed.
fn has_default_partition(tokens: &[Token<'_>]) -> bool {
    occurrences(tokens, &["PARTITION"])
        .any(|cursor| cursor.peek_at(1).is_some_and(|next| next.is_word("DEFAULT")))
}
