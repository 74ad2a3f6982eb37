//! The table that pt-online-schema-change alters on each source.
use anyhow::Result;
use mysql_async::{Conn, prelude::Queryable};

pub(super) const TABLE: &str = "products";
pub(super) const ROWS: u32 = 1000;
pub(super) const TOOL: &str = "pt-online-schema-change";

/// Creates the schema with its one table.
pub(super) async fn create_table(source: &mut Conn, schema: &str) -> Result<()> {
    let rows = Vec::from_iter((0..ROWS).map(|id| format!("({id}, 0)"))).join(", ");
    let sql = format!(
        "CREATE DATABASE {schema}; \
         CREATE TABLE {schema}.{TABLE} (id INT PRIMARY KEY, stock INT NOT NULL, added_0 INT NOT NULL DEFAULT 0); \
         INSERT INTO {schema}.{TABLE} (id, stock) VALUES {rows}"
    );
    Ok(source.query_drop(sql).await?)
}
