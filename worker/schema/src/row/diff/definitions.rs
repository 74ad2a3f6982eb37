//! Compares the definition of a target table with the translated definition of its source table.
//!
//! What the target lacks is a difference, and so is a cascade that only the target has. A compatible change is a note.
//! Different servers have printed the two definitions, so a spelling alone is never a difference.

use super::constraints::compare_constraints;
use crate::{
    Column, ColumnFit, Difference, ExtractedColumn, Generated, SqlMode, TableModel, TableOption, TypeKind,
    charset::is_wide_charset,
    lex::{TokenKind, tokenize_or_empty},
    model::{format_data_type, initial_value::InitialValue},
    quote_identifier,
};

/// The two definitions of a table.
#[derive(Debug, Clone, Copy)]
pub struct DefinitionPair<'a> {
    /// The model of `expected_sql`.
    pub expected: &'a TableModel,
    /// The source's definition, routed and translated for the target.
    pub expected_sql: &'a str,
    /// The model of `actual_sql`, with the properties of the target server.
    pub actual: &'a TableModel,
    /// The target's definition.
    pub actual_sql: &'a str,
    /// The columns that the route adds.
    pub extracted: &'a [ExtractedColumn],
    /// Whether the target table has several source tables.
    pub merged: bool,
}

impl DefinitionPair<'_> {
    /// Returns whether the target may need other keys and defaults in order to hold the rows of several tables.
    pub(super) fn is_shared(&self) -> bool {
        self.merged || !self.extracted.is_empty()
    }
}

/// The result of [`compare_definitions`], as sentences.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DefinitionReport {
    /// The parts of the definition that the target lacks, and the cascades that only the target has.
    pub differences: Vec<String>,
    /// The compatible changes.
    pub notes: Vec<String>,
}

impl DefinitionReport {
    /// Adds a sentence to the differences or, unless `is_difference` is set, to the notes.
    pub(super) fn add(&mut self, is_difference: bool, sentence: String) {
        if is_difference {
            self.differences.push(sentence);
        } else {
            self.notes.push(sentence);
        }
    }

    /// Reports the two values of a column's attribute, unless they are equal.
    fn add_change(&mut self, is_difference: bool, column: &Column, verb: &str, [source, target]: [&str; 2]) {
        if source != target {
            let name = quote_identifier(&column.name);
            self.add(
                is_difference,
                format!("Column {name} {verb} {source} on the source, but {target} on the target."),
            );
        }
    }
}

/// Compares the columns, indexes, constraints and partitioning of a table.
pub fn compare_definitions(pair: &DefinitionPair<'_>) -> DefinitionReport {
    let mut report = DefinitionReport::default();
    let missing = |name: &str| format!("The target lacks column {}.", quote_identifier(name));

    for difference in pair.expected.diff(pair.actual) {
        match difference {
            Difference::ColumnRemoved(column) => report.differences.push(missing(&column.name)),
            Difference::ColumnAdded(column) if !pair.extracted.iter().any(|e| column.is_named(&e.column)) => {
                report.notes.push(format!("Only the target has column {}.", quote_identifier(&column.name)));
            }
            Difference::OptionChanged(TableOption::SystemVersioned) => {
                let side = if pair.actual.system_versioned { "target" } else { "source" };
                report.notes.push(format!("Only the {side} has system versioning."));
            }
            _ => {}
        }
    }
    let unfilled = pair.extracted.iter().filter(|e| pair.actual.column(&e.column).is_none());
    report.differences.extend(unfilled.map(|e| missing(&e.column)));

    let mut positions = Vec::new();
    for expected in &pair.expected.columns {
        let Some(position) = pair.actual.column_index(&expected.name) else { continue };
        let columns = [expected, &pair.actual.columns[position]];
        compare_types(columns, &mut report);
        compare_nullability(pair, columns, &mut report);
        compare_attributes(pair, columns, &mut report);
        compare_defaults(pair, columns, &mut report);
        positions.push(position);
    }
    if !positions.is_sorted() {
        report.notes.push("The columns have a different order on the target.".to_owned());
    }

    compare_constraints(pair, &mut report);
    report
}

pub(super) fn compare_types(columns: [&Column; 2], report: &mut DefinitionReport) {
    // Nullability and generation are compared separately.
    let [expected, actual] =
        columns.map(|column| Column { nullable: true, generated: Generated::No, ..column.clone() });
    let types = columns.map(|column| match &column.charset {
        Some(charset) if column.ty.kind.has_charset() && expected.charset != actual.charset => {
            format!("{} CHARACTER SET {charset}", format_data_type(column))
        }
        _ => format_data_type(column).replace("GEOMCOLLECTION", "GEOMETRYCOLLECTION"),
    });
    let types = types.each_ref().map(String::as_str);

    match ColumnFit::between(&expected, &actual) {
        Err(_) => report.add_change(true, &expected, "is", types),
        Ok(_) if expected.ty.kind == TypeKind::Json => {}
        Ok(_) if expected.ty.kind == TypeKind::Geometry => {
            let [_, target_type] = types;
            report.add_change(target_type != "GEOMETRY", &expected, "is", types)
        }
        Ok(ColumnFit::Same) => {}
        Ok(_) => report.add_change(false, &expected, "is", types),
    }

    if expected.charset == actual.charset
        && let [Some(from), Some(to)] = columns.map(Column::effective_collation)
    {
        report.add_change(false, &expected, "has the collation", [from, to]);
    }
}

pub(super) fn compare_nullability(
    pair: &DefinitionPair<'_>,
    columns: [&Column; 2],
    report: &mut DefinitionReport,
) {
    let [expected, actual] = columns;
    let is_difference = expected.nullable && !actual.is_generated() && !is_shared_key(pair, actual);
    let words = columns.map(|column| if column.nullable { "nullable" } else { "NOT NULL" });
    report.add_change(is_difference, expected, "is", words);
}

fn compare_attributes(pair: &DefinitionPair<'_>, columns: [&Column; 2], report: &mut DefinitionReport) {
    let [expected, actual] = columns;
    let words = |has: fn(&Column) -> bool, yes, no| columns.map(|column| if has(column) { yes } else { no });
    report.add_change(
        actual.is_generated(),
        expected,
        "is",
        words(Column::is_generated, "generated", "not generated"),
    );
    report.add_change(false, expected, "is", words(|c| c.invisible, "invisible", "visible"));

    // On TiDB, AUTO_RANDOM commonly replaces AUTO_INCREMENT, so that replacement is only a note.
    let needs_counter = expected.auto_increment
        && !pair.is_shared()
        && !(pair.actual.utf8_only && pair.actual_sql.contains("AUTO_RANDOM"));
    report.add_change(
        needs_counter,
        expected,
        "has",
        words(|c| c.auto_increment, "AUTO_INCREMENT", "no AUTO_INCREMENT"),
    );

    let on_update = words(|c| c.on_update_now, "ON UPDATE CURRENT_TIMESTAMP", "no ON UPDATE clause");
    report.add_change(expected.on_update_now && !pair.is_shared(), expected, "has", on_update);
}

/// Returns whether the primary key of a merged table makes the column NOT NULL.
fn is_shared_key(pair: &DefinitionPair<'_>, column: &Column) -> bool {
    let parts = pair.actual.primary_key().into_iter().flat_map(|key| &key.parts);
    pair.is_shared() && parts.filter_map(|part| part.column.as_deref()).any(|name| column.is_named(name))
}

fn compare_defaults(pair: &DefinitionPair<'_>, columns: [&Column; 2], report: &mut DefinitionReport) {
    if columns.iter().any(|column| column.is_generated()) {
        return;
    }

    let [expected, actual] = columns;
    let is_expression = |column: &Column| column.default.as_deref().is_some_and(|text| text.starts_with('('));
    let is_difference = match columns.map(default_value) {
        [from, to] if from == to => return,
        [InitialValue::Null, _] => false,
        [_, InitialValue::Null] => true,
        [InitialValue::Unknown, _] | [_, InitialValue::Unknown] => false,
        // MariaDB converts a constant in parentheses to the column's type, and MySQL prints it as it was written, so
        // the values are comparable only if both defaults or neither have parentheses.
        _ => is_expression(expected) == is_expression(actual),
    };

    let texts = columns.map(|column| {
        column.default.as_ref().map_or("no default".to_owned(), |text| format!("the default {text}"))
    });
    report.add_change(
        is_difference && !pair.is_shared(),
        expected,
        "has",
        texts.each_ref().map(String::as_str),
    );
}

/// Returns a column's default, which is NULL if it has none, and unknown if servers print it differently.
fn default_value(column: &Column) -> InitialValue {
    let Some(mut text) = column.default.as_deref() else { return InitialValue::Null };
    while let Some(inner) = text.strip_prefix('(').and_then(|text| text.strip_suffix(')')) {
        text = inner;
    }

    let kind = column.ty.kind;
    let tokens = tokenize_or_empty(text, SqlMode::default());
    let is_encoded = tokens.iter().any(|token| matches!(token.kind, TokenKind::Hex | TokenKind::Bit));
    let is_string = kind.has_charset() || kind.is_binary();
    // The default of a large object is an expression, whose strings are printed in their own character set.
    let may_be_garbled =
        kind.is_binary() || kind.is_text_or_blob() || column.charset.as_deref().is_some_and(is_wide_charset);
    let is_lossy = |c: char| {
        matches!(c, '?' | char::REPLACEMENT_CHARACTER)
            || c.len_utf16() > 1
            || (may_be_garbled && !c.is_ascii())
    };

    match InitialValue::for_column(&Column { default: Some(text.to_owned()), ..column.clone() }) {
        InitialValue::Value(value) if (is_string && is_encoded) || value.contains(is_lossy) => {
            InitialValue::Unknown
        }
        // MariaDB does not print the sign of zero, so -0 counts as 0.
        InitialValue::Value(value) if kind.is_float() && value.parse() == Ok(0.0) => {
            InitialValue::Value("0".to_owned())
        }
        value => value,
    }
}
