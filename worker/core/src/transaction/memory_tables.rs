//! Recognises the statement with which MySQL reports that a restart has emptied a MEMORY table.
//!
//! Current servers log a TRUNCATE TABLE. Earlier releases of 5.7 and 8.0 log a DELETE, whatever `binlog_format` is. They
//! do so when a session first opens the table, which can be in the middle of that session's transaction.
use dm_binlog::QueryEvent;
use dm_schema::{
    SqlMode, TableName,
    lex::{Cursor, tokenize},
};

/// Returns the TRUNCATE TABLE that is equivalent to the server's own DELETE, or `None` for any other event. `sql` is the
/// event's decoded text.
pub(super) fn truncate_after_restart(query: &QueryEvent<'_>, sql: &str, is_mariadb: bool) -> Option<String> {
    // A client can send the same text. Its DELETE fires triggers and cascades, so it must not become a TRUNCATE.
    if is_mariadb || query.vars.lists_updated_databases || !sql.starts_with("DELETE FROM ") {
        return None;
    }

    // The server quotes the names as the session would, so the text is tokenized in the session's `sql_mode`.
    let tokens = tokenize(sql, SqlMode::from_bits(query.vars.sql_mode?)).ok()?;
    let mut c = Cursor::new(&tokens);
    c.eat_words(&["DELETE", "FROM"]);
    let schema = c.eat_identifier()?;
    if !c.eat_punct('.') {
        return None;
    }
    let table = c.eat_identifier()?;
    if !c.at_end() {
        return None;
    }

    Some(format!("TRUNCATE TABLE {}", TableName::new(schema, table).quoted()))
}
