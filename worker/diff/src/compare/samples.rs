//! Describes differing rows for users.
use dm_proto::pb::{DiffColumn, DiffRow, DiffRowKind, DiffTable, DiffValue};
use dm_schema::{diff::TableComparison, quote_identifier};
use dm_worker_core::tables::latin1_choice_advice;

use super::{Difference, DifferenceKind, suspects::SuspectRow};
use crate::{findings::MAX_SAMPLES, plan::TablePlan};

/// A longer value is shortened.
const MAX_VALUE_BYTES: usize = 160;
/// The bytes that are shown before the first difference in a long value.
const CONTEXT_BYTES: usize = 40;

/// Counts a difference in `report`, and adds it to the samples if there is room.
pub(super) fn report_difference(report: &mut DiffTable, plan: &TablePlan, difference: &Difference<'_>) {
    let comparison = &plan.comparison;
    let (kind, counter, source, target, differing) = match &difference.kind {
        DifferenceKind::Missing { source, .. } => {
            (DiffRowKind::DiffRowMissing, &mut report.missing, Some(*source), None, &[][..])
        }
        DifferenceKind::Extra { target } => {
            (DiffRowKind::DiffRowExtra, &mut report.extra, None, Some(*target), &[][..])
        }
        DifferenceKind::Changed { source, target, columns, .. } => (
            DiffRowKind::DiffRowDifferent,
            &mut report.different,
            Some(*source),
            Some(*target),
            columns.as_slice(),
        ),
    };

    *counter += difference.count;

    // Both sides may show the same text for such a row, so the report explains why it counts as different.
    if let Some(row) = source
        && let Some(column) = comparison.suspect_column(&row.values)
    {
        let table = plan.table(row.side);
        report.reason = format!(
            "a value in the latin1 column {} of {table} looks like UTF-8, which the conversion garbles, so its row is \
             neither equal nor repaired. {}",
            quote_identifier(column),
            latin1_choice_advice(table, column)
        );
    }

    if report.samples.len() >= MAX_SAMPLES {
        return;
    }

    let columns = comparison.column_names().iter().enumerate().map(|(index, name)| {
        let [source, target] = [source, target].map(|row| row.map(|row| full_value(comparison, row, index)));
        let differs = differing.contains(&index);
        let focus = match (&source, &target) {
            (Some(source), Some(target)) if differs => common_prefix_len(&source.text, &target.text),
            _ => 0,
        };
        let [source, target] = [source, target].map(|value| value.map(|value| shorten(value, focus)));

        DiffColumn {
            name: name.clone(),
            key: comparison.key_columns().contains(&index),
            differs,
            source,
            target,
        }
    });
    report.samples.push(DiffRow { kind: kind.into(), count: difference.count, columns: columns.collect() });
}

fn common_prefix_len(a: &str, b: &str) -> usize {
    a.bytes().zip(b.bytes()).take_while(|(a, b)| a == b).count()
}

fn full_value(comparison: &TableComparison, row: &SuspectRow, column: usize) -> DiffValue {
    let Some(bytes) = &row.values[column] else { return DiffValue { null: true, ..DiffValue::default() } };
    let text = comparison.display(row.side, column, bytes);
    let digits = || {
        bytes
            .iter()
            .flat_map(|byte| [byte >> 4, byte & 15])
            .filter_map(|digit| char::from_digit(digit.into(), 16))
            .collect()
    };
    DiffValue { hex: text.is_none(), text: text.unwrap_or_else(digits), ..DiffValue::default() }
}

/// Keeps the part of a long value around the offset `focus` of its text.
fn shorten(value: DiffValue, focus: usize) -> DiffValue {
    let text = &value.text;
    let unit = if value.hex { 2 } else { 1 };
    let boundary = |at: usize| {
        (0..=at.min(text.len())).rfind(|at| at % unit == 0 && text.is_char_boundary(*at)).unwrap_or(0)
    };

    let start = if focus + CONTEXT_BYTES < MAX_VALUE_BYTES { 0 } else { boundary(focus - CONTEXT_BYTES) };
    let end = boundary(start + MAX_VALUE_BYTES);

    let omitted_before = (start / unit) as u64;
    let omitted_after = ((text.len() - end) / unit) as u64;
    DiffValue { text: text[start..end].to_owned(), omitted_before, omitted_after, ..value }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_value_is_shown_around_its_first_difference() {
        let text = format!("{}X{}", "語".repeat(1000), "語".repeat(1000));
        let shown = shorten(DiffValue { text, ..DiffValue::default() }, 3000);
        assert!(shown.text.contains("語X語") && shown.text.len() <= MAX_VALUE_BYTES);
        assert_eq!(shown.omitted_before + shown.text.len() as u64 + shown.omitted_after, 6001);
    }
}
