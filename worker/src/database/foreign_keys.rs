//! The foreign keys of a server.
use std::collections::HashSet;

use dm_schema::{SqlMode, TableDefaults, TableModel, TableName};
use mysql_async::{Conn, Row, prelude::Queryable};

/// The query whose rows [`foreign_key`] converts. On MariaDB it omits tables on which the account has only SELECT.
pub const FOREIGN_KEYS: &str = "SELECT CONSTRAINT_SCHEMA, TABLE_NAME, UNIQUE_CONSTRAINT_SCHEMA, REFERENCED_TABLE_NAME, \
     NOT (DELETE_RULE IN ('RESTRICT', 'NO ACTION') AND UPDATE_RULE IN ('RESTRICT', 'NO ACTION')) \
     FROM information_schema.REFERENTIAL_CONSTRAINTS";

/// Child and parent tables. SELECT is enough to see these rows, but they lack the referential actions.
const REFERENCES: &str = "SELECT DISTINCT TABLE_SCHEMA, TABLE_NAME, REFERENCED_TABLE_SCHEMA, REFERENCED_TABLE_NAME \
     FROM information_schema.KEY_COLUMN_USAGE WHERE REFERENCED_TABLE_NAME IS NOT NULL";

/// Returns the child table, the parent table, and whether a referential action changes the child's rows.
pub fn foreign_key(
    (cs, ct, ps, pt, rule): (String, String, String, String, bool),
) -> (TableName, TableName, bool) {
    (TableName::new(cs, ct), TableName::new(ps, pt), rule)
}

/// Returns the foreign keys of every table that the account can read.
pub async fn foreign_keys(conn: &mut Conn) -> mysql_async::Result<Vec<(TableName, TableName, bool)>> {
    let mut keys = conn.query_map(FOREIGN_KEYS, foreign_key).await?;
    let listed: HashSet<TableName> = keys.iter().map(|(child, ..)| child.clone()).collect();
    let references: Vec<(String, String, String, String)> = conn.query(REFERENCES).await?;
    for (schema, table, parent_schema, parent_table) in references {
        let (child, parent) = (TableName::new(schema, table), TableName::new(parent_schema, parent_table));
        if !listed.contains(&child) {
            // An action that cannot be read counts as a cascade: a missed cascade leaves wrong rows on the target.
            let cascades = read_definition(conn, &child).await?.is_none_or(|table| {
                table
                    .foreign_keys
                    .iter()
                    .any(|key| key.cascades && key.parent_table.eq_ignore_ascii_case(&parent.table))
            });
            keys.push((child, parent, cascades));
        }
    }
    Ok(keys)
}

/// Returns `None` if the table was dropped, the account may read only some of its columns, or the text does not parse.
async fn read_definition(conn: &mut Conn, name: &TableName) -> mysql_async::Result<Option<TableModel>> {
    const TABLE_ACCESS_DENIED: u16 = 1142;
    const NO_SUCH_TABLE: u16 = 1146;
    let row: Option<Row> = match conn.query_first(format!("SHOW CREATE TABLE {}", name.quoted())).await {
        Err(mysql_async::Error::Server(e)) if matches!(e.code, TABLE_ACCESS_DENIED | NO_SUCH_TABLE) => None,
        row => row?,
    };
    Ok(row.and_then(|row| row.get::<Vec<u8>, _>(1)).and_then(|create| {
        let create = String::from_utf8_lossy(&create);
        TableModel::parse_create(&create, SqlMode::default(), &name.schema, &TableDefaults::default()).ok()
    }))
}

#[cfg(test)]
mod tests {
    use dm_tests::{Database, DatabaseOptions, Server};

    use super::*;
    use crate::database::{open, source_of};

    #[tokio::test]
    async fn an_account_with_only_select_sees_every_foreign_key() -> anyhow::Result<()> {
        for server in [Server::MariaDb, Server::MySql57, Server::MySql80] {
            let source = Database::start(server, DatabaseOptions::default()).await?;
            source
                .run(&[
                    "CREATE DATABASE d",
                    "CREATE TABLE d.p (id INT PRIMARY KEY)",
                    "CREATE TABLE d.q (id INT PRIMARY KEY)",
                    "CREATE TABLE d.c (p INT, q INT, FOREIGN KEY (p) REFERENCES d.p (id) ON DELETE SET NULL, \
                     FOREIGN KEY (q) REFERENCES d.q (id))",
                ])
                .await?;
            let mut keys = foreign_keys(&mut open(&source_of(&source).from).await?).await?;
            keys.sort();
            let table = |name| TableName::new("d", name);
            assert_eq!(keys, [(table("c"), table("p"), true), (table("c"), table("q"), false)], "{server}");
        }
        Ok(())
    }
}
