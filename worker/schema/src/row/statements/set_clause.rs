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

/// Sorted changes, and the expression that replaces the first occurrence of their operand.
type Selector<'a> = (&'a SortedRows<'a, EncodedChange>, &'a [u8]);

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
        // The source may log an update that changes nothing. Its rows must still be matched.
        let nothing_changed = changes.iter().all(|change| change.changed_count == 0);
        let mut varying = Vec::new();
        let mut constant = Vec::new();
        let mut written = self.written_columns(fragments, &changes[0]).enumerate().peekable();
        for (i, plan) in self.columns.iter().enumerate().filter(|(_, plan)| !plan.generated) {
            match written.next_if(|(_, (column, _))| *column == i) {
                Some((n, (_, first))) if nothing_changed || is_changed(i) || plan.on_update_now => {
                    let first = fragments.get(first);
                    match changes.iter().all(|change| fragments.get(change.values + n) == first) {
                        true => constant.push((plan, first)),
                        false => varying.push((plan, n)),
                    }
                }
                None if plan.on_update_now => constant.push((plan, &plan.quoted)),
                _ => {}
            }
        }
        out.extend_from_slice(b" SET ");
        // An assignment sees the results of the previous ones, so only the first can identify a row by its values.
        push_list(out, b",", &varying, |out, &(plan, n)| {
            push_all(out, &[&plan.quoted, b"="]);
            self.push_selection(out, fragments, changes, selector, (plan, n));
            selector = selector.map(|(sorted, _)| (sorted, sorted.operand));
        });
        if !varying.is_empty() && !constant.is_empty() {
            out.push(b',');
        }
        push_list(out, b",", &constant, |out, (plan, value)| push_all(out, &[&plan.quoted, b"=", value]));
        self.push_auto_datetimes(out, !varying.is_empty() || !constant.is_empty());
        !varying.is_empty()
    }

    /// Appends an expression that selects the value with index `n` of each row's change.
    fn push_selection(
        &self,
        out: &mut Vec<u8>,
        fragments: &SqlFragments,
        changes: &[EncodedChange],
        selector: Option<Selector<'_>>,
        (plan, n): (&ColumnPlan, usize),
    ) {
        let value = |change: &EncodedChange| fragments.get(change.values + n);
        // A CASE of documents and strings is a string, whose numbers the JSON parser would round. MySQL 5.7 also
        // stores the text of a CASE of documents, so JSON_EXTRACT wraps it. A CAST would not store NULL there.
        let needs_documents = changes.iter().any(|change| is_json_expression(value(change)));
        let push_value = |out: &mut Vec<u8>, change: &EncodedChange| match needs_documents {
            true => push_all(out, &[b"CAST(", value(change), b" AS JSON)"]),
            false => out.extend_from_slice(value(change)),
        };
        // A CASE of signed and unsigned numbers is a DECIMAL, which a SET would round to a DOUBLE.
        let needs_unsigned = plan.target_kind == TypeKind::Set
            && changes.iter().any(|change| parse_integer(value(change)) > Some(i64::MAX.into()));
        if needs_unsigned {
            out.extend_from_slice(b"CAST(");
        } else if needs_documents {
            out.extend_from_slice(b"JSON_EXTRACT(");
        }
        match selector {
            Some((sorted, operand)) if supports_elt(plan) && !needs_documents => {
                sorted.push_elt(out, operand, push_value)
            }
            Some((sorted, operand)) => {
                sorted.push_case(
                    out,
                    operand,
                    |change| !needs_documents && value(change) == b"NULL",
                    push_value,
                );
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
