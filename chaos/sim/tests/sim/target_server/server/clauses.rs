//! Parsers for individual clauses of a statement.
use crate::target_server::{
    SqlError,
    sql::{Condition, Reader, Token, Value},
    tables::Tables,
};

pub fn lock_name(reader: &mut Reader<'_>) -> Result<String, SqlError> {
    match reader.literal()? {
        Value::Text(name) => Ok(String::from_utf8_lossy(&name).into_owned()),
        _ => Err(SqlError::syntax("expected a lock name")),
    }
}

pub fn require_table(tables: &Tables, table: String) -> Result<String, SqlError> {
    match tables.exists(&table) {
        true => Ok(table),
        false => Err(SqlError { code: 1146, message: format!("Table '{table}' doesn't exist") }),
    }
}

pub fn parse_final_condition(reader: &mut Reader<'_>) -> Result<Condition, SqlError> {
    let condition = reader.condition()?;
    expect_end(reader)?;
    Ok(condition)
}

/// Fails if the statement has unparsed tokens.
pub fn expect_end(reader: &Reader<'_>) -> Result<(), SqlError> {
    if reader.is_empty() { Ok(()) } else { Err(SqlError::syntax("expected the end of the statement")) }
}

/// Returns the columns in the `PRIMARY KEY (...)` clause of a CREATE TABLE.
pub fn primary_key_columns(tokens: &[Token]) -> Vec<String> {
    for at in 0..tokens.len() {
        let mut reader = Reader::new(&tokens[at..]);
        if reader.take("PRIMARY KEY") && reader.take_symbol(b'(') {
            return reader.names().unwrap_or_default();
        }
    }
    Vec::new()
}
