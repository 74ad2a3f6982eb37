//! Encodes a row as one string on the server, for checksums.

use super::{
    Side, TableComparison,
    column::{SelectedColumn, is_scalar, stored_charset},
};

impl TableComparison {
    /// Returns the arguments for `CONCAT_WS(',', salt, ...)` that give different strings for different rows. Returns
    /// `None` for all sides if equal rows would rarely give the same string, or if the worker must see the values.
    ///
    /// The salt must be a number or an ASCII literal. The string is NULL if it exceeds `max_allowed_packet`.
    pub fn checksum_fields(&self, side: Side) -> Option<String> {
        if !self.rules.iter().all(|rules| rules.prints_alike) || self.has_undecided_columns() {
            return None;
        }

        let columns = self.columns(side);
        let strings: Vec<_> = columns.iter().filter(|column| !is_scalar(column.kind())).collect();
        let has_one_collation = strings.iter().all(|column| concatenates_unchanged(column, strings[0]));

        let mut fields = Vec::new();
        for (column, rules) in columns.iter().zip(&self.rules) {
            let expression = &column.expression;
            // CONCAT_WS skips NULL, so a preceding field says whether the value is present.
            match (rules.needs_length, rules.nullable) {
                (true, true) => fields.push(format!("IFNULL(LENGTH({expression}),-1)")),
                (true, false) => fields.push(format!("LENGTH({expression})")),
                (false, true) => fields.push(format!("ISNULL({expression})")),
                (false, false) => {}
            }

            let is_plain = has_one_collation || is_scalar(column.kind());
            fields.push(if is_plain { expression.clone() } else { column.binary_expression() });
        }
        Some(fields.join(","))
    }
}

/// Returns whether the server concatenates two columns with numbers and commas without a conversion.
fn concatenates_unchanged(column: &SelectedColumn, other: &SelectedColumn) -> bool {
    let own = &column.definition;
    let other = &other.definition;
    own.ty.kind.has_charset()
        && column.expression == column.quoted
        && matches!(stored_charset(own), "utf8mb4" | "latin1")
        && own.charset == other.charset
        && own.collation == other.collation
}
