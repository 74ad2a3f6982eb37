//! TiDB's treatment of numbers that an UPDATE assigns to ENUM and SET columns.

use std::collections::BTreeSet;

use super::state::State;
use super::statement::Statement;
use super::switch::Switch;

/// Returns the ENUM and SET columns that a DDL statement defines.
pub(super) fn defined_columns(sql: &Statement<'_>) -> BTreeSet<String> {
    let types = [sql.positions("ENUM ("), sql.positions("SET (")].concat();
    types.into_iter().filter_map(|at| Some(sql.name(at.checked_sub(1)?))).collect()
}

/// Quotes the numbers that an UPDATE assigns to `columns`. MySQL then behaves like TiDB: it matches each
/// number against the labels first, and only then uses it as an index.
pub(super) fn quote_numbers(sql: &mut Statement<'_>, columns: &BTreeSet<String>, state: &mut State) {
    for (column, first, last) in sql.assignments() {
        if !columns.contains(&sql.name(column)) {
            continue;
        }
        for at in first..=last {
            let is_result = first == last || sql.is(at - 1, "THEN");
            if is_result
                && sql.token(at).iter().all(u8::is_ascii_digit)
                && state.applies(Switch::NumbersAsLabels)
            {
                sql.replace(at, at, format!("'{}'", sql.name(at)));
            }
        }
    }
}
