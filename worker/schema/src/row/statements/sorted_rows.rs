//! Sorts the rows of a statement by a number, so that the server finds each row's values with few comparisons.

use crate::{
    model::TypeKind,
    row::columns::plan::{ColumnPlan, StringEncoding},
};

/// Parses an integer literal.
pub(crate) fn parse_integer(literal: &[u8]) -> Option<i128> {
    std::str::from_utf8(literal).ok()?.parse().ok()
}

/// Appends an integer literal.
pub(crate) fn push_integer(out: &mut Vec<u8>, number: i128) {
    let mut buffer = itoa::Buffer::new();
    let text = match i64::try_from(number) {
        Ok(short) => buffer.format(short),
        Err(_) => buffer.format(number),
    };
    out.extend_from_slice(text.as_bytes());
}

/// Appends several pieces of SQL text.
pub(crate) fn push_all(out: &mut Vec<u8>, parts: &[&[u8]]) {
    for part in parts {
        out.extend_from_slice(part);
    }
}

/// Appends the text of each item, with `separator` between them.
pub(crate) fn push_list<T>(
    out: &mut Vec<u8>,
    separator: &[u8],
    items: impl IntoIterator<Item = T>,
    mut push: impl FnMut(&mut Vec<u8>, T),
) {
    for (n, item) in items.into_iter().enumerate() {
        if n > 0 {
            out.extend_from_slice(separator);
        }
        push(out, item);
    }
}

/// Returns whether a column stores the same value after `ELT` has converted its literal to a string. That is not
/// true of BIT, ENUM, SET and floating-point numbers, for example.
pub(crate) fn supports_elt(plan: &ColumnPlan) -> bool {
    use TypeKind::{Date, DateTime, Decimal, Json, Timestamp};
    match (plan.source_kind, plan.target_kind) {
        (Decimal, Decimal) | (Date, Date) | (DateTime, DateTime) | (Timestamp, Timestamp) => plan.offset == 0,
        (Json, Json) => true,
        (source, target) if source.is_text() && target.is_text() => plan.encoding == StringEncoding::Same,
        (source, target) => source.is_integer() && target.is_integer(),
    }
}

/// Rows in the order of a number that the server can compute from each of them.
pub(crate) struct SortedRows<'a, T> {
    /// The SQL expression for the number.
    pub operand: &'a [u8],
    /// Each row with its number.
    pub rows: Vec<(i128, &'a T)>,
}

impl<'a, T> SortedRows<'a, T> {
    /// Sorts numbered rows. Returns `None` if there are none, or if two have the same number.
    pub(crate) fn new(operand: &'a [u8], mut rows: Vec<(i128, &'a T)>) -> Option<Self> {
        rows.sort_unstable_by_key(|(number, _)| *number);
        let are_distinct = rows.windows(2).all(|pair| pair[0].0 != pair[1].0);
        (are_distinct && !rows.is_empty()).then_some(Self { operand, rows })
    }

    /// Appends the numbers, separated by commas.
    pub(crate) fn push_numbers(&self, out: &mut Vec<u8>) {
        push_list(out, b",", &self.rows, |out, (number, _)| push_integer(out, *number));
    }

    /// Appends `CASE WHEN n<=10 THEN CASE n WHEN 1 THEN .. END WHEN n<=20 THEN .. END`, which keeps the type of the
    /// values. The server evaluates `first_operand` once, before all other operands.
    pub(crate) fn push_case(
        &self,
        out: &mut Vec<u8>,
        first_operand: &[u8],
        is_null: impl Fn(&T) -> bool,
        push_value: impl Fn(&mut Vec<u8>, &T),
    ) {
        out.extend_from_slice(b"CASE");
        let mut operand = first_operand;
        for group in self.rows.chunks((2 * self.rows.len()).isqrt()) {
            let (last_number, _) = group[group.len() - 1];
            push_all(out, &[b" WHEN ", operand, b"<="]);
            push_integer(out, last_number);
            operand = self.operand;

            // On MySQL 5.7, a CASE of only NULLs is a string, and would turn the other groups' numbers into strings, so
            // such a group is a plain NULL.
            if group.iter().all(|(_, row)| is_null(row)) {
                out.extend_from_slice(b" THEN NULL");
                continue;
            }

            push_all(out, &[b" THEN CASE ", self.operand]);
            for (number, row) in group {
                out.extend_from_slice(b" WHEN ");
                push_integer(out, *number);
                out.extend_from_slice(b" THEN ");
                push_value(out, row);
            }
            out.extend_from_slice(b" END");
        }
        out.extend_from_slice(b" END");
    }

    /// Appends `ELT(position,a,b,..)`, which evaluates only the row's own value, and returns it as a string. The
    /// position is a subtraction for consecutive numbers, and otherwise the binary search of `INTERVAL`.
    pub(crate) fn push_elt(&self, out: &mut Vec<u8>, operand: &[u8], push_value: impl Fn(&mut Vec<u8>, &T)) {
        let (first, _) = self.bounds();
        if first >= 0 && self.is_consecutive() {
            push_all(out, &[b"ELT(", operand, format!("-{first}+1,").as_bytes()]);
        } else {
            push_all(out, &[b"ELT(INTERVAL(", operand, b","]);
            self.push_numbers(out);
            out.extend_from_slice(b"),");
        }
        push_list(out, b",", &self.rows, |out, (_, row)| push_value(out, row));
        out.push(b')');
    }

    /// Appends an expression that evaluates each row's own condition. An empty condition is true.
    pub(crate) fn push_conditions<'c>(&self, out: &mut Vec<u8>, condition: impl Fn(&T) -> &'c [u8]) {
        self.push_elt(out, self.operand, |out, row| match condition(row) {
            [] => out.push(b'1'),
            text => out.extend_from_slice(text),
        });
    }

    /// Returns the first and the last number.
    pub(crate) fn bounds(&self) -> (i128, i128) {
        let (first, _) = self.rows[0];
        let (last, _) = self.rows[self.rows.len() - 1];
        (first, last)
    }

    pub(crate) fn is_consecutive(&self) -> bool {
        let (first, last) = self.bounds();
        last - first + 1 == self.rows.len() as i128
    }
}
