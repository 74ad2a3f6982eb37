//! The foreign keys of a server.
use std::collections::{BTreeMap, HashSet};

use dm_dial::error_number::{ER_NO_SUCH_TABLE, ER_TABLEACCESS_DENIED_ERROR};
use dm_schema::{ForeignKey, SqlMode, TableDefaults, TableModel, TableName, lex::tokenize};
use mysql_async::Conn;

use super::{definition_from_result, show_create_table_sql, tables::is_user_database};
use crate::connection::BatchQuery;

const FOREIGN_KEYS_SQL: &str = "SELECT CONSTRAINT_SCHEMA, TABLE_NAME, UNIQUE_CONSTRAINT_SCHEMA, REFERENCED_TABLE_NAME, \
     NOT (DELETE_RULE IN ('RESTRICT', 'NO ACTION') AND UPDATE_RULE IN ('RESTRICT', 'NO ACTION')) \
     FROM information_schema.REFERENTIAL_CONSTRAINTS";

const RULES_SQL: &str = "SELECT CONSTRAINT_SCHEMA, TABLE_NAME, UNIQUE_CONSTRAINT_SCHEMA, REFERENCED_TABLE_NAME, \
     UPDATE_RULE, DELETE_RULE FROM information_schema.REFERENTIAL_CONSTRAINTS";

/// Child and parent tables. SELECT is enough to see these rows, but they lack the referential actions.
const REFERENCES_SQL: &str = "SELECT DISTINCT TABLE_SCHEMA, TABLE_NAME, REFERENCED_TABLE_SCHEMA, REFERENCED_TABLE_NAME \
     FROM information_schema.KEY_COLUMN_USAGE WHERE REFERENCED_TABLE_NAME IS NOT NULL";

/// A foreign key, as an edge of the graph of tables.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ForeignKeyEdge {
    pub child: TableName,
    pub parent: TableName,
    /// Whether a referential action changes the child's rows.
    pub cascades: bool,
}

/// Lists foreign keys with one query. MariaDB omits the tables on which the account has only SELECT.
pub async fn list_referential_constraints(
    server: &mut impl BatchQuery,
) -> mysql_async::Result<Vec<ForeignKeyEdge>> {
    let rows: Vec<(String, String, String, String, bool)> = server
        .query_rows(format!("{FOREIGN_KEYS_SQL} WHERE {}", is_user_database("CONSTRAINT_SCHEMA")))
        .await?;
    let keys =
        rows.into_iter().map(|(schema, table, parent_schema, parent_table, cascades)| ForeignKeyEdge {
            child: TableName::new(schema, table),
            parent: TableName::new(parent_schema, parent_table),
            cascades,
        });
    Ok(keys.collect())
}

/// What a foreign key does to child rows when the parent row changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReferentialAction {
    /// RESTRICT or NO ACTION.
    Restrict,
    Cascade,
    SetNull,
    /// The definition cannot be read. This counts as a cascade, because a missed cascade leaves wrong rows.
    Unknown,
}

impl ReferentialAction {
    /// Parses an `UPDATE_RULE` or `DELETE_RULE` of `information_schema`. InnoDB treats SET DEFAULT as
    /// RESTRICT.
    fn from_rule(rule: &str) -> Self {
        match rule {
            "CASCADE" => Self::Cascade,
            "SET NULL" => Self::SetNull,
            _ => Self::Restrict,
        }
    }

    /// Reads the action that follows `ON <change>` in a foreign key's definition, where `change` is `DELETE`
    /// or `UPDATE`. Returns `Restrict` without that clause, and `Unknown` if `text` cannot be tokenised.
    fn from_definition(text: &str, change: &str) -> Self {
        let Ok(tokens) = tokenize(text, SqlMode::default()) else { return Self::Unknown };
        let clause = tokens.windows(2).position(|pair| pair[0].is_word("ON") && pair[1].is_word(change));
        match clause.map(|at| &tokens[at + 2..]) {
            Some([action, ..]) if action.is_word("CASCADE") => Self::Cascade,
            Some([set, null, ..]) if set.is_word("SET") && null.is_word("NULL") => Self::SetNull,
            _ => Self::Restrict,
        }
    }
}

/// A foreign key with its referential actions.
#[derive(Debug, Clone)]
pub struct ForeignKeyRules {
    pub child: TableName,
    pub parent: TableName,
    pub on_update: ReferentialAction,
    pub on_delete: ReferentialAction,
}

impl ForeignKeyRules {
    /// Returns the parent and the actions of a key in the definition of `child`.
    pub fn of_key(child: &TableName, key: &ForeignKey) -> Self {
        let action = |change| ReferentialAction::from_definition(&key.reference_tail.0, change);
        Self {
            child: child.clone(),
            parent: TableName::new(key.parent_schema.as_ref().unwrap_or(&child.schema), &key.parent_table),
            on_update: action("UPDATE"),
            on_delete: action("DELETE"),
        }
    }

    /// Returns whether an update or a delete of the parent row changes child rows.
    pub fn cascades(&self) -> bool {
        self.on_update != ReferentialAction::Restrict || self.on_delete != ReferentialAction::Restrict
    }
}

/// Lists the foreign keys of every table that the account can read.
pub async fn list_foreign_keys(conn: &mut Conn) -> mysql_async::Result<Vec<ForeignKeyEdge>> {
    let keys = list_foreign_key_rules(conn).await?;
    let edges = keys.into_iter().map(|key| ForeignKeyEdge {
        cascades: key.cascades(),
        child: key.child,
        parent: key.parent,
    });
    Ok(edges.collect())
}

/// Returns the keys in `REFERENTIAL_CONSTRAINTS`. The list is complete for an account that may write to the tables.
pub async fn list_visible_foreign_key_rules(
    conn: &mut impl BatchQuery,
) -> mysql_async::Result<Vec<ForeignKeyRules>> {
    let rows: Vec<(String, String, String, String, String, String)> =
        conn.query_rows(format!("{RULES_SQL} WHERE {}", is_user_database("CONSTRAINT_SCHEMA"))).await?;
    let keys = rows.into_iter().map(|(schema, table, parent_schema, parent_table, on_update, on_delete)| {
        ForeignKeyRules {
            child: TableName::new(schema, table),
            parent: TableName::new(parent_schema, parent_table),
            on_update: ReferentialAction::from_rule(&on_update),
            on_delete: ReferentialAction::from_rule(&on_delete),
        }
    });
    Ok(keys.collect())
}

/// Returns the foreign keys of every table that the account can read, with their actions.
pub async fn list_foreign_key_rules(conn: &mut Conn) -> mysql_async::Result<Vec<ForeignKeyRules>> {
    let references: Vec<(String, String, String, String)> =
        conn.query_rows(format!("{REFERENCES_SQL} AND {}", is_user_database("TABLE_SCHEMA"))).await?;
    // MariaDB and MySQL 5.7 open every table for each of the two queries, so the second is skipped if there is no key.
    if references.is_empty() {
        return Ok(Vec::new());
    }

    let mut keys = list_visible_foreign_key_rules(conn).await?;
    let listed: HashSet<TableName> = keys.iter().map(|key| key.child.clone()).collect();
    let mut unlisted: BTreeMap<TableName, Vec<TableName>> = BTreeMap::new();
    for (schema, table, parent_schema, parent_table) in references {
        let child = TableName::new(schema, table);
        if !listed.contains(&child) {
            unlisted.entry(child).or_default().push(TableName::new(parent_schema, parent_table));
        }
    }

    // The actions of the unlisted keys are only in the definitions of their tables.
    let definitions = read_definitions(conn, &unlisted.keys().collect::<Vec<_>>()).await?;
    for ((child, parents), definition) in unlisted.into_iter().zip(definitions) {
        let Some(table) = definition else {
            for parent in parents {
                let unknown = ReferentialAction::Unknown;
                keys.push(ForeignKeyRules {
                    child: child.clone(),
                    parent,
                    on_update: unknown,
                    on_delete: unknown,
                });
            }
            continue;
        };

        keys.extend(table.foreign_keys.iter().map(|key| ForeignKeyRules::of_key(&child, key)));
    }

    Ok(keys)
}

/// Reads and parses the definition of each table. An entry is `None` if the table was dropped, if the account
/// may read only some of its columns, or if its definition does not parse.
pub async fn read_definitions(
    conn: &mut Conn,
    names: &[&TableName],
) -> mysql_async::Result<Vec<Option<TableModel>>> {
    const STATEMENTS_PER_REQUEST: usize = 200;
    let mut models = Vec::with_capacity(names.len());
    // A request ends at its first error, so the next one starts with the first table that has no result.
    while let Some(batch) = names[models.len()..].chunks(STATEMENTS_PER_REQUEST).next() {
        let statements: Vec<String> = batch.iter().copied().map(show_create_table_sql).collect();
        for (name, reply) in batch.iter().zip(dm_dial::query_until_error(conn, &statements).await?) {
            let rows = match reply {
                Err(e) if matches!(e.code, ER_TABLEACCESS_DENIED_ERROR | ER_NO_SUCH_TABLE) => Vec::new(),
                reply => reply?,
            };
            models.push(definition_from_result(Some(rows)).and_then(|create| {
                TableModel::parse_create(&create, SqlMode::default(), &name.schema, &TableDefaults::default())
                    .ok()
            }));
        }
    }
    Ok(models)
}

#[cfg(test)]
mod tests {
    use dm_tests::{Database, DatabaseOptions, Server};

    use super::*;
    use crate::connection::open;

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
            let mut keys = list_foreign_keys(&mut open(&source.source_config()?.from).await?).await?;
            keys.sort();
            let table = |name| TableName::new("d", name);
            let key =
                |parent, cascades| ForeignKeyEdge { child: table("c"), parent: table(parent), cascades };
            assert_eq!(keys, [key("p", true), key("q", false)], "{server}");
        }
        Ok(())
    }
}
