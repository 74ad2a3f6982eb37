//! TiDB's treatment of floating-point numbers.

use super::{state::State, statement::Statement, switch::Switch};

/// Replaces each DOUBLE(M,D) column of a DDL statement with a DECIMAL, which compares like the nearest double.
pub(super) fn store_nearest_doubles(sql: &mut Statement<'_>, state: &mut State) {
    for at in sql.positions("DOUBLE (") {
        if state.applies(Switch::NearestDoubles) {
            state.rounded_columns.insert(sql.name(at - 1));
            sql.replace(at, at, "DECIMAL");
        }
    }
}

/// Restores the type of these columns in the output of SHOW CREATE TABLE.
pub(super) fn with_double_columns(create: &str, state: &State) -> String {
    state.rounded_columns.iter().fold(create.to_owned(), |create, column| {
        create.replace(&format!("`{column}` decimal("), &format!("`{column}` double("))
    })
}

/// Removes the sign of each -0 that a statement writes.
pub(super) fn drop_signs_of_zeros(sql: &mut Statement<'_>, state: &mut State) {
    let end = sql.positions("WHERE").first().copied().unwrap_or(sql.token_count());
    for at in sql.positions("- 0e0").into_iter().filter(|at| *at < end) {
        if state.applies(Switch::UnsignedZeros) {
            sql.replace(at, at, "");
        }
    }
}
