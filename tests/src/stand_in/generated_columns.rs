//! TiDB's treatment of DEFAULT as the value of a generated column.

use std::collections::BTreeSet;

use super::{
    state::{SqlError, State},
    statement::Statement,
    switch::Switch,
};

/// Returns the stored generated columns of a CREATE TABLE that are NOT NULL.
pub(super) fn required_columns(sql: &Statement<'_>) -> BTreeSet<String> {
    let required = sql.positions("STORED NOT NULL");
    let mut columns = BTreeSet::new();
    let Some(mut separator) = sql.positions("(").first().copied() else { return columns };
    while sql.is_any(separator, &["(", ","]) {
        let item = separator + 1..sql.item_end(separator + 1);
        if required.iter().any(|at| item.contains(at)) {
            columns.insert(sql.name(item.start));
        }
        separator = item.end;
    }
    columns
}

/// Rejects an UPDATE that assigns DEFAULT to one of `columns`.
pub(super) fn reject_default(
    sql: &Statement<'_>,
    columns: &BTreeSet<String>,
    state: &mut State,
) -> Result<(), SqlError> {
    for (column, value, _) in sql.assignments() {
        let name = sql.name(column);
        if columns.contains(&name) && sql.is(value, "DEFAULT") && state.applies(Switch::RequiredDefaults) {
            return Err((1364, format!("Field '{name}' doesn't have a default value")));
        }
    }
    Ok(())
}
