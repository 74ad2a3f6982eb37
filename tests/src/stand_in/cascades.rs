//! The `ON UPDATE CURRENT_TIMESTAMP` columns that TiDB's referential actions set and InnoDB's do not. Only the direct
//! children of the changed table are modelled.

use super::statement::{Statement, hex_literal};

/// Returns the query for the affected children of the table that an UPDATE or DELETE changes. Each row has the child,
/// its timestamp column, its key columns and the parent's key columns.
pub(super) fn children_query(sql: &Statement<'_>) -> Option<String> {
    let (dot, rule) = match () {
        () if sql.is(0, "UPDATE") && sql.is(2, ".") => (2, "UPDATE_RULE IN ('CASCADE', 'SET NULL')"),
        () if sql.is(0, "DELETE FROM") && sql.is(3, ".") => (3, "DELETE_RULE = 'SET NULL'"),
        () => return None,
    };
    let [schema, table] = [dot - 1, dot + 1].map(|at| hex_literal(sql.unquoted(at).as_bytes()));
    Some(format!(
        "SELECT CONCAT('`', k.TABLE_SCHEMA, '`.`', k.TABLE_NAME, '`'), c.COLUMN_NAME, \
         GROUP_CONCAT('`', k.COLUMN_NAME, '`' ORDER BY k.ORDINAL_POSITION), \
         GROUP_CONCAT('`', k.REFERENCED_COLUMN_NAME, '`' ORDER BY k.ORDINAL_POSITION) \
         FROM information_schema.KEY_COLUMN_USAGE k \
         JOIN information_schema.REFERENTIAL_CONSTRAINTS r USING (CONSTRAINT_SCHEMA, CONSTRAINT_NAME) \
         JOIN information_schema.COLUMNS c ON c.TABLE_SCHEMA = k.TABLE_SCHEMA AND c.TABLE_NAME = k.TABLE_NAME \
         WHERE k.REFERENCED_TABLE_SCHEMA = {schema} AND k.REFERENCED_TABLE_NAME = {table} AND r.{rule} \
         AND c.EXTRA LIKE _utf8mb4'%on update%' \
         GROUP BY k.TABLE_SCHEMA, k.TABLE_NAME, k.CONSTRAINT_NAME, c.COLUMN_NAME"
    ))
}

/// Returns the statement that sets the timestamp in the child rows which `sql` is about to change.
pub(super) fn timestamp_update(sql: &Statement<'_>, child: &[String]) -> Option<Vec<u8>> {
    let [child, timestamp, columns, referenced] = child else { return None };
    let parent = if sql.is(0, "UPDATE") { sql.between(1, 3) } else { sql.between(2, 4) };
    let condition = sql.between(sql.positions("WHERE").first()? + 1, sql.token_count());
    let mut changes = if sql.is(0, "UPDATE") { b"FALSE".to_vec() } else { b"TRUE".to_vec() };
    for (column, first, last) in sql.assignments() {
        if referenced.contains(&format!("`{}`", sql.unquoted(column))) {
            changes.extend([b" OR NOT ", sql.token(column), b" <=> ", sql.between(first, last)].concat());
        }
    }
    let head = format!(
        "UPDATE {child} SET `{timestamp}` = NOW() WHERE ({columns}) IN (SELECT * FROM (SELECT DISTINCT {referenced} FROM "
    );
    Some([head.as_bytes(), parent, b" WHERE (", &changes, b") AND ", condition, b") changed)"].concat())
}
