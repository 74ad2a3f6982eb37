//! The target's own record that a cutover has moved the application to its tables.
//!
//! Until `--finish` or `--remove-meta`, that record is the seal in a task's checkpoint. Afterwards it is in
//! `<task>_switched`, together with the earlier seals of that task name. A table leaves the record when a later load
//! finds it dropped or emptied.
use std::{collections::BTreeSet, time::Duration};

use dm_schema::{TableName, quote_string};
use dm_target::{MetaTable, SEAL_ROW, SealSql};
use dm_worker_db::{
    connection::{BatchQuery, QueryTimeout},
    failure::Failure,
};

use crate::context::SubtaskContext;

const KEEP_TIMEOUT: Duration = Duration::from_secs(60);

/// The tables that one source of a task has handed over to the application.
pub struct SwitchedTables {
    pub task: String,
    /// The quoted and folded names.
    tables: BTreeSet<String>,
    /// The quoted meta table and the condition that select the record.
    table: String,
    row: String,
    /// Whether the record is a seal, which ends only with its checkpoint.
    pub is_seal: bool,
}

impl SwitchedTables {
    /// Reads the records of all tasks in a meta schema.
    pub async fn read_all(target: &mut impl BatchQuery, meta_schema: &str) -> mysql_async::Result<Vec<Self>> {
        // Only raft-dm's own checkpoint tables, and their copies, have the column `windows`.
        let listing = format!(
            "SELECT TABLE_NAME FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = {} \
             AND (TABLE_NAME LIKE '{}' OR TABLE_NAME LIKE '{}') AND COLUMN_NAME = 'windows'",
            quote_string(meta_schema),
            MetaTable::Checkpoint.name("%"),
            MetaTable::Switched.name("%")
        );
        let mut tables: Vec<String> = target.query_rows(listing).await?;
        tables.retain(|name| {
            MetaTable::Checkpoint.task_of(name).or(MetaTable::Switched.task_of(name)).is_some()
        });

        let quoted = |name: &String| TableName::new(meta_schema, name).quoted();
        let select =
            |name| format!("SELECT `source_id`, `windows` FROM {} WHERE {}", quoted(name), seal_condition());
        let queries = Vec::from_iter(tables.iter().map(select));
        let results = target.query_each::<(String, String)>(&queries).await?;

        let mut records = Vec::new();
        for (name, rows) in tables.iter().zip(results) {
            let sealed = MetaTable::Checkpoint.task_of(name);
            let task = sealed.or(MetaTable::Switched.task_of(name)).unwrap_or_default();
            for (source_id, names) in rows {
                records.push(Self {
                    task: task.to_owned(),
                    tables: names.lines().map(str::to_lowercase).collect(),
                    table: quoted(name),
                    row: format!("`source_id` = {} AND {}", quote_string(&source_id), seal_condition()),
                    is_seal: sealed.is_some(),
                });
            }
        }
        Ok(records)
    }

    pub fn contains(&self, table: &TableName) -> bool {
        self.tables.contains(&table.folded().quoted())
    }

    /// Returns the statement that removes `tables` from the record, if it has any of them.
    pub fn release_sql(mut self, tables: &[&TableName]) -> Option<String> {
        let count = self.tables.len();
        for table in tables {
            self.tables.remove(&table.folded().quoted());
        }
        if self.tables.len() == count {
            return None;
        }

        let names = quote_string(&Vec::from_iter(self.tables).join("\n"));
        Some(format!("UPDATE {} SET `windows` = _utf8mb4{names} WHERE {}", self.table, self.row))
    }
}

fn seal_condition() -> String {
    format!("`stream` = {SEAL_ROW} AND `generation` = 1")
}

/// Returns the statements that keep a task's seals when its checkpoint is dropped. They can be repeated.
pub fn keep_seals(meta_schema: &str, task: &str) -> [String; 2] {
    let switched = MetaTable::Switched.quoted(meta_schema, task);
    let columns = "`source_id`, `stream`, `generation`, `windows`";
    [
        format!(
            "CREATE TABLE IF NOT EXISTS {switched} (`source_id` VARCHAR(191) NOT NULL, `stream` BIGINT NOT NULL, \
             `generation` BIGINT NOT NULL, `windows` LONGBLOB NOT NULL, PRIMARY KEY (`source_id`)) \
             ENGINE=InnoDB DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin"
        ),
        format!(
            "INSERT INTO {switched} ({columns}) SELECT {columns} FROM {} AS `seal` WHERE {} \
             ON DUPLICATE KEY UPDATE `windows` = CONCAT({switched}.`windows`, X'0A', `seal`.`windows`)",
            MetaTable::Checkpoint.quoted(meta_schema, task),
            seal_condition()
        ),
    ]
}

/// Keeps the seal that `--remove-meta` is about to delete. The new run may migrate other tables under the same task name.
pub async fn keep_removed_seal(context: &SubtaskContext) -> Result<(), Failure> {
    // A task that a cutover has started writes to the side that is not in charge, so a seal there is not kept.
    if context.switch_position().is_some() {
        return Ok(());
    }

    let schema = &context.subtask.meta_schema;
    let mut target = context.target_connection.clone();
    let keeping = async {
        let seal = SealSql::new(schema, &context.task, &context.source_id);
        if !target.query_rows::<u8>(seal.select).await?.is_empty() {
            target.query_batch(&keep_seals(schema, &context.task)).await?;
        }
        Ok(())
    };
    QueryTimeout::target(KEEP_TIMEOUT)
        .query("cannot keep the record of an earlier cutover on the target", keeping)
        .await
}
