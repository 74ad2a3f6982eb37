//! The SET clause of an UPDATE that gives each of its rows different values.

use super::sorted_rows::{SortedRows, parse_integer, push_all, push_list, supports_elt};
use crate::{
    model::TypeKind,
    row::{
        columns::plan::ColumnPlan,
        values::json_numbers::is_json_expression,
        writer::{
            fragments::{EncodedChange, SqlFragments, has_bit},
            row_writer::RowWriter,
        },
    },
};

/// Selects each row's value by the row's number.
#[derive(Clone, Copy)]
pub(crate) struct Selector<'a> {
    pub sorted: &'a SortedRows<'a, EncodedChange>,
    /// The expression that replaces the first occurrence of the rows' operand.
    pub first_operand: &'a [u8],
}

/// A column to which the rows of a statement assign different values.
#[derive(Clone, Copy)]
struct VaryingColumn<'a> {
    plan: &'a ColumnPlan,
    /// The position of the column among the values of a change.
    value_index: usize,
}

impl RowWriter {
    /// Appends ` SET ` and the columns that any of the changes modifies. Without a `selector`, each row is compared
    /// with all keys. Returns whether any value depends on the row.
    pub(crate) fn push_set_clause(
        &self,
        out: &mut Vec<u8>,
        fragments: &SqlFragments,
        changes: &[EncodedChange],
        mut selector: Option<Selector<'_>>,
    ) -> bool {
        let is_changed = |i: usize| changes.iter().any(|change| has_bit(fragments.get(change.changed), i));
        // The source may log an update that changes nothing. Its rows must still be matched, so the statement then
        // sets all written columns.
        let nothing_changed = changes.iter().all(|change| change.changed_count == 0);

        // A column with the same value in all rows needs no expression that selects it.
        let mut varying = Vec::new();
        let mut constant = Vec::new();
        let first_change = &changes[0];
        let mut written = self.written_columns(fragments, first_change).peekable();
        for (i, plan) in self.columns.iter().enumerate().filter(|(_, plan)| !plan.generated) {
            match written.next_if(|(column, _)| *column == i) {
                Some((_, fragment)) if nothing_changed || is_changed(i) || plan.on_update_now => {
                    let value_index = fragment - first_change.values;
                    let first_value = fragments.get(fragment);
                    if changes.iter().all(|change| fragments.get(change.values + value_index) == first_value)
                    {
                        constant.push((plan, first_value));
                    } else {
                        varying.push(VaryingColumn { plan, value_index });
                    }
                }
                None if plan.on_update_now => constant.push((plan, &plan.quoted)),
                _ => {}
            }
        }

        out.extend_from_slice(b" SET ");
        // An assignment sees the results of the previous ones, so only the first can identify a row by its values.
        push_list(out, b",", &varying, |out, &column| {
            push_all(out, &[&column.plan.quoted, b"="]);
            self.push_selection(out, fragments, changes, selector, column);
            if let Some(selector) = &mut selector {
                selector.first_operand = selector.sorted.operand;
            }
        });
        if !varying.is_empty() && !constant.is_empty() {
            out.push(b',');
        }
        push_list(out, b",", &constant, |out, (plan, value)| push_all(out, &[&plan.quoted, b"=", value]));
        self.push_auto_datetimes(out, !varying.is_empty() || !constant.is_empty());

        !varying.is_empty()
    }

    /// Appends an expression that selects each row's value of `column`.
    fn push_selection(
        &self,
        out: &mut Vec<u8>,
        fragments: &SqlFragments,
        changes: &[EncodedChange],
        selector: Option<Selector<'_>>,
        column: VaryingColumn<'_>,
    ) {
        let plan = column.plan;
        let value = |change: &EncodedChange| fragments.get(change.values + column.value_index);

        // A CASE of documents and strings is a string, whose numbers the JSON parser would round. MySQL 5.7 also
        // stores the text of a CASE of documents, so JSON_EXTRACT wraps it. A CAST would not store NULL there.
        let needs_documents = changes.iter().any(|change| is_json_expression(value(change)));
        let push_value = |out: &mut Vec<u8>, change: &EncodedChange| {
            if needs_documents {
                push_all(out, &[b"CAST(", value(change), b" AS JSON)"]);
            } else {
                out.extend_from_slice(value(change));
            }
        };

        // A CASE of signed and unsigned numbers is a DECIMAL, which a SET column would round to a DOUBLE, so the result
        // is cast to UNSIGNED.
        let needs_unsigned = plan.target_kind == TypeKind::Set
            && changes.iter().any(|change| parse_integer(value(change)) > Some(i64::MAX.into()));

        if needs_unsigned {
            out.extend_from_slice(b"CAST(");
        } else if needs_documents {
            out.extend_from_slice(b"JSON_EXTRACT(");
        }
        match selector {
            Some(Selector { sorted, first_operand }) if supports_elt(plan) && !needs_documents => {
                sorted.push_elt(out, first_operand, push_value)
            }
            Some(Selector { sorted, first_operand }) => {
                let is_null = |change: &EncodedChange| !needs_documents && value(change) == b"NULL";
                sorted.push_case(out, first_operand, is_null, push_value);
            }
            None => {
                out.extend_from_slice(b"CASE");
                if let Some(key) = self.integer_key() {
                    push_all(out, &[b" ", key]);
                }
                for change in changes {
                    push_all(out, &[b" WHEN ", self.key_operand(fragments, change), b" THEN "]);
                    push_value(out, change);
                }
                out.extend_from_slice(b" END");
            }
        }
        if needs_unsigned {
            out.extend_from_slice(b" AS UNSIGNED)");
        } else if needs_documents {
            out.extend_from_slice(b",_utf8mb4'$')");
        }
    }
}
