//! Creates the new side's triggers, and keeps the idle side's triggers in `<task>_triggers` while rows are replicated
//! to it.
use std::collections::{BTreeMap, BTreeSet};

use dm_dial::error_number::{ER_BAD_DB_ERROR, ER_BAD_FIELD_ERROR};
use dm_schema::{TableName, quote_identifier, quote_string};
use dm_target::MetaTable;
use dm_worker_core::checkpoint::read_lookalikes;
use dm_worker_db::{
    catalog,
    connection::{BatchQuery, is_missing_object_code},
    failure::Failure,
};
use dm_worker_objects::{DdlScript, Trigger, read_triggers, verify_triggers};
use mysql_async::Error;

use super::{
    gate::{Gate, Link, use_sql},
    topology::Topology,
};
use crate::parallel_ddl::{NamedScript, run_in_order, run_in_parallel};

const SAVED_PER_REQUEST: usize = 16;

/// Creates and verifies triggers, those of different tables concurrently. A table's triggers fire in the order of their creation.
pub(crate) async fn create_triggers(gate: &Gate, triggers: &[Trigger]) -> Result<(), Failure> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for trigger in triggers {
        let action = format!("create trigger {}", qualified_name(trigger));
        let script =
            trigger.definition.script(&gate.info).map_err(|error| gate.main.failure(&action, error))?;
        groups.entry(&trigger.table).or_default().push(NamedScript { action, script });
    }
    run_in_parallel(gate, groups.into_values().collect(), &[]).await?;

    match find_changed_triggers(&gate.pool[0], triggers.to_vec()).await?.pop() {
        Some((name, difference)) => Err(gate.main.failure(&format!("create trigger {name}"), difference)),
        None => Ok(()),
    }
}

async fn find_changed_triggers(
    link: &Link,
    created: Vec<Trigger>,
) -> Result<Vec<(TableName, String)>, Failure> {
    link.call("verify the triggers", |conn| Box::pin(async move { verify_triggers(conn, &created).await }))
        .await
}

/// Drops those of the named triggers that exist.
pub(crate) async fn drop_triggers(link: &Link, names: Vec<TableName>) -> Result<(), Failure> {
    let script = |name: TableName| NamedScript {
        action: format!("drop trigger {name}"),
        script: DdlScript::new(&name.schema, [format!("DROP TRIGGER IF EXISTS {name}")]),
    };
    run_in_order(link, names.into_iter().map(script).collect(), &[ER_BAD_DB_ERROR]).await
}

pub(crate) fn qualified_name(trigger: &Trigger) -> TableName {
    TableName::new(&trigger.table.schema, &trigger.name)
}

/// Lists the tables that the cutover's tasks replicate from the server.
pub(crate) async fn list_migrated_tables(
    link: &Link,
    topology: &Topology,
) -> Result<Vec<TableName>, Failure> {
    let channels = topology.channels_from(&link.server.key);
    let mut tables = link.call("list the tables", |conn| Box::pin(catalog::list_user_tables(conn))).await?;
    for channel in &channels {
        read_lookalikes(&channel.rules, &channel.subtask, &tables).await?;
    }

    tables.retain(|table| {
        table.schema != topology.meta_schema() && channels.iter().any(|channel| channel.rules.migrates(table))
    });
    Ok(tables)
}

async fn read_triggers_of(link: &Link, tables: BTreeSet<TableName>) -> Result<Vec<Trigger>, Failure> {
    let schemas: BTreeSet<String> = tables.iter().map(|table| table.schema.clone()).collect();
    let mut triggers = link
        .call("read the triggers", |conn| Box::pin(async move { read_triggers(conn, &schemas).await }))
        .await?;
    triggers.retain(|trigger| tables.contains(&trigger.table));
    Ok(triggers)
}

/// The result of creating the saved triggers again.
#[derive(Default)]
pub(crate) struct RestoredTriggers {
    pub count: usize,
    /// The triggers that replicated DDL has left without their table or column, or that the server has stored with
    /// other clauses.
    pub obsolete: Vec<String>,
}

/// The triggers that one switch has removed from one server.
pub(crate) struct SavedTriggers<'a> {
    link: &'a Link,
    topology: &'a Topology,
    switch_id: u64,
    pub table: TableName,
}

impl<'a> SavedTriggers<'a> {
    pub(crate) fn new(link: &'a Link, topology: &'a Topology, switch_id: u64) -> Self {
        let table = TableName::new(topology.meta_schema(), MetaTable::Triggers.name(&topology.cutover.task));
        Self { link, topology, switch_id, table }
    }

    /// Returns the saved triggers in the order of their creation.
    pub(crate) async fn read(&self) -> Result<Vec<Trigger>, Failure> {
        let action = format!("read the saved triggers from {}", self.table);
        let sql = format!(
            "SELECT `definition` FROM {} WHERE `source_id` = {} AND `switch_id` = {} ORDER BY `ordinal`",
            self.table.quoted(),
            quote_string(&self.link.server.key),
            self.switch_id
        );
        let rows: Vec<String> = self.link.call(&action, |conn| Box::pin(conn.query_rows(sql))).await?;
        rows.iter()
            .map(|json| serde_json::from_str(json).map_err(|error| self.link.failure(&action, error)))
            .collect()
    }

    /// Saves and then drops the triggers of the migrated tables, and returns their number. `durably` wraps the commit.
    pub(crate) async fn save_and_drop(
        &self,
        durably: impl FnOnce(Vec<String>) -> Vec<String>,
    ) -> Result<usize, Failure> {
        let tables = list_migrated_tables(self.link, self.topology).await?;
        let existing = read_triggers_of(self.link, BTreeSet::from_iter(tables)).await?;

        // An earlier attempt may have dropped some triggers already, so the triggers that it has saved are kept.
        let mut triggers = self.read().await?;
        let saved: BTreeSet<TableName> = triggers.iter().map(qualified_name).collect();
        triggers.extend(existing.iter().filter(|trigger| !saved.contains(&qualified_name(trigger))).cloned());

        if !existing.is_empty() {
            let action = format!("save the triggers in {}", self.table);
            for statements in self.save_sql(&triggers).chunks(SAVED_PER_REQUEST) {
                self.link.execute(&action, statements).await?;
            }
            self.link.execute(&action, &durably(vec!["COMMIT".to_owned()])).await?;
            // The triggers are dropped in reverse order. After an interruption, the missing triggers are then the last
            // ones in the firing order, so creating them again restores that order.
            drop_triggers(self.link, existing.iter().rev().map(qualified_name).collect()).await?;
        }
        Ok(triggers.len())
    }

    /// Returns the statements that replace the saved triggers, without the COMMIT.
    fn save_sql(&self, triggers: &[Trigger]) -> Vec<String> {
        let table = self.table.quoted();
        let source = quote_string(&self.link.server.key);

        let mut statements = vec![
            // The DDL below would commit the incomplete transaction of a failed attempt, so that is rolled back first.
            "ROLLBACK".to_owned(),
            format!("CREATE DATABASE IF NOT EXISTS {}", quote_identifier(&self.table.schema)),
            use_sql(&self.table.schema),
            format!(
                "CREATE TABLE IF NOT EXISTS {table} (`source_id` VARCHAR(64) NOT NULL, `switch_id` BIGINT UNSIGNED NOT NULL, \
                 `ordinal` INT UNSIGNED NOT NULL, `definition` LONGTEXT NOT NULL, \
                 PRIMARY KEY (`source_id`, `switch_id`, `ordinal`)) ENGINE=InnoDB CHARACTER SET utf8mb4 COLLATE utf8mb4_bin"
            ),
            "BEGIN".to_owned(),
        ];

        statements.extend(triggers.iter().enumerate().map(|(ordinal, trigger)| {
            let json = quote_string(&serde_json::json!(trigger).to_string());
            format!("REPLACE INTO {table} VALUES ({source}, {}, {ordinal}, {json})", self.switch_id)
        }));
        statements
    }

    /// Returns those of the `saved` triggers that the server lacks.
    pub(crate) async fn find_missing(&self, saved: &[Trigger]) -> Result<Vec<Trigger>, Failure> {
        let tables = saved.iter().map(|trigger| trigger.table.clone()).collect();
        let existing = read_triggers_of(self.link, tables).await?;
        let existing = BTreeSet::from_iter(existing.iter().map(qualified_name));
        Ok(saved.iter().filter(|trigger| !existing.contains(&qualified_name(trigger))).cloned().collect())
    }

    /// Creates the saved triggers again.
    pub(crate) async fn restore(&self) -> Result<RestoredTriggers, Failure> {
        let triggers = self.read().await?;
        let mut obsolete = Vec::new();
        let count = triggers.len();

        // A repeated attempt may find the application running, so no trigger may be missing even for a moment. The
        // triggers that exist are therefore left as they are.
        for trigger in self.find_missing(&triggers).await? {
            let name = qualified_name(&trigger);
            let action = format!("restore trigger {name}");
            let created = self.link.call(&action, |conn| {
                Box::pin(async move {
                    match trigger.create(conn).await {
                        Err(Error::Server(e))
                            if is_missing_object_code(e.code) || e.code == ER_BAD_FIELD_ERROR =>
                        {
                            Ok(false)
                        }
                        result => result.map(|()| true),
                    }
                })
            });
            if !created.await? {
                obsolete.push(name.to_string());
            }
        }

        for (name, difference) in find_changed_triggers(self.link, triggers).await? {
            obsolete.push(format!("{name} ({difference})"));
        }
        Ok(RestoredTriggers { count: count - obsolete.len(), obsolete })
    }
}
