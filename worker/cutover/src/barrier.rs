//! The write barrier, which closes the migrated tables of a server to everybody except replication.
//!
//! Each table gets three triggers before the pause. They read two counters in `<task>_barrier`, and reject the write if the
//! barrier was closed more often than opened. Closing is thus one UPDATE for any number of tables. The triggers keep a shared
//! lock on the first counter, so that UPDATE waits for exactly the transactions that have written. Opening changes the second
//! counter, and waits for nobody. Decision 031 has the alternatives.
use std::collections::BTreeSet;

use dm_schema::{TableName, quote_identifier};
use dm_target::{MetaTable, WRITER_VARIABLE, writer_mark};
use dm_worker_db::{
    catalog::{BarrierTrigger, OWN_OBJECT_PREFIX, list_barrier_triggers},
    failure::Failure,
    server::Cluster,
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    gate::{Gate, Link, MISSING_TABLE, use_sql},
    sessions::{LOCK_CONFLICTS, try_blocking},
    topology::Topology,
    trigger_work::TriggerWork,
};

const EVENTS: [&str; 3] = ["INSERT", "UPDATE", "DELETE"];
/// Drivers and connection pools know error 1290 from read-only servers.
const REJECTION: &str = "SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1290, \
    MESSAGE_TEXT = 'The table is read-only, because dmctl cutover has moved it to another server'";

/// The barrier of one server. It is part of the stored plan.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Barrier {
    /// The database and the name of the table with the counters.
    table: (String, String),
    /// Tells this barrier's counters and triggers from those of other barriers on the server.
    id: u32,
    /// The databases that have its triggers.
    pub schemas: BTreeSet<String>,
}

impl Barrier {
    pub(crate) fn new(topology: &Topology, server_key: &str, schemas: &BTreeSet<String>) -> Self {
        let task = &topology.cutover.task;
        let identity = serde_json::json!([task, server_key, schemas]).to_string();
        Self {
            table: (topology.meta_schema().to_owned(), MetaTable::Barrier.name(task)),
            id: (xxh3_64(identity.as_bytes()) >> 32) as u32,
            schemas: schemas.clone(),
        }
    }

    /// Returns the database of the table with the counters.
    fn meta_schema(&self) -> &str {
        let (schema, _) = &self.table;
        schema
    }

    fn table(&self) -> String {
        let (schema, name) = &self.table;
        TableName::new(schema, name).quoted()
    }

    fn row(&self, action: &str) -> String {
        format!("WHERE `id` = {} AND `action` = '{action}'", self.id)
    }

    fn trigger_prefix(&self) -> String {
        format!("{OWN_OBJECT_PREFIX}{:08x}_", self.id)
    }

    fn trigger_body(&self, topology: &Topology) -> String {
        let marks = Vec::from_iter(topology.tasks().map(|task| writer_mark(task).to_string())).join(", ");
        format!(
            "BEGIN DECLARE closed, opened BIGINT DEFAULT 0; DECLARE CONTINUE HANDLER FOR NOT FOUND BEGIN END; \
             IF IFNULL({WRITER_VARIABLE}, -1) NOT IN ({marks}) THEN \
             SELECT `count` INTO closed FROM {table} {} LOCK IN SHARE MODE; \
             IF closed > 0 THEN SELECT `count` INTO opened FROM {table} {}; END IF; \
             IF closed > opened THEN {REJECTION}; END IF; END IF; END",
            self.row("close"),
            self.row("open"),
            table = self.table()
        )
    }

    async fn triggers(&self, link: &Link) -> Result<Vec<BarrierTrigger>, Failure> {
        let schemas = self.schemas.clone();
        let listing = link.call("list the triggers", |conn| {
            Box::pin(async move {
                list_barrier_triggers(conn, schemas.iter().map(String::as_str).collect()).await
            })
        });

        let prefix = self.trigger_prefix();
        Ok(listing.await?.into_iter().filter(|trigger| trigger.name.starts_with(&prefix)).collect())
    }

    /// Creates the counters. A new barrier is open.
    pub(crate) async fn create_counters(&self, link: &Link) -> Result<(), Failure> {
        let table = self.table();
        let create = format!(
            "CREATE TABLE IF NOT EXISTS {table} (`id` INT UNSIGNED NOT NULL, `action` ENUM('close', 'open') NOT NULL, \
             `count` BIGINT NOT NULL, PRIMARY KEY (`id`, `action`)) ENGINE=InnoDB CHARACTER SET utf8mb4"
        );
        let statements = [
            format!("CREATE DATABASE IF NOT EXISTS {}", quote_identifier(self.meta_schema())),
            use_sql(self.meta_schema()),
            create,
            format!("INSERT IGNORE INTO {table} VALUES ({0}, 'close', 0), ({0}, 'open', 0)", self.id),
        ];
        link.execute("create the write barrier", &statements).await
    }

    /// Returns whether the server has this barrier's counters. Without them, a trigger would fail every write.
    pub(crate) async fn has_counters(&self, link: &Link) -> Result<bool, Failure> {
        let sql = format!("SELECT 1 FROM {} {}", self.table(), self.row("close"));
        Ok(!link.rows_unless::<u8>("read the write barrier", sql, &MISSING_TABLE).await?.is_empty())
    }

    /// Returns the work that adds the triggers which `tables` lack.
    pub(crate) async fn missing_triggers(
        &self,
        link: &Link,
        topology: &Topology,
        tables: &[TableName],
    ) -> Result<TriggerWork, Failure> {
        let triggers = self.triggers(link).await?;
        let existing =
            BTreeSet::from_iter(triggers.iter().map(|trigger| (&trigger.table, trigger.event.as_str())));

        let body = self.trigger_body(topology);
        let mut work = TriggerWork::default();
        for table in BTreeSet::from_iter(tables) {
            for event in EVENTS.into_iter().filter(|event| !existing.contains(&(table, event))) {
                // A renamed table keeps its triggers. A name derived from the table's name could therefore be in use
                // already, so the name is random.
                let name = format!("{}{:016x}", self.trigger_prefix(), rand::random::<u64>());
                work.add(
                    table,
                    format!("CREATE TRIGGER {name} BEFORE {event} ON {} FOR EACH ROW {body}", table.quoted()),
                );
            }
        }
        Ok(work)
    }

    pub(crate) fn close_sql(&self) -> String {
        format!("UPDATE {} SET `count` = `count` + 1 {}", self.table(), self.row("close"))
    }

    /// Waits for the transactions that have written, and rejects all later writes. The caller must apply a timeout.
    /// `commit` ends the transaction.
    pub(crate) async fn close(&self, gate: &Gate, commit: &[String]) -> Result<(), Failure> {
        let action = "close the write barrier";
        let link = &gate.pool[0];
        let mut statements = vec!["SET SESSION innodb_lock_wait_timeout = 1".to_owned()];
        if gate.info.cluster() == Some(Cluster::MultiPrimaryGroup) && gate.info.is_mysql_since([8, 0, 14]) {
            statements.push("SET SESSION group_replication_consistency = 'BEFORE_AND_AFTER'".to_owned());
        }
        link.execute(action, &statements).await?;

        // With autocommit, an abandoned UPDATE could still close the barrier after an undo. In an explicit transaction,
        // the UPDATE is rolled back when its connection closes.
        let update = ["BEGIN".to_owned(), self.close_sql()];
        while !link.execute_tolerating(action, &update, &LOCK_CONFLICTS).await? {
            // The UPDATE has waited a second for an open writer, and tries again.
        }
        link.execute(action, commit).await?;

        if gate.info.cluster() == Some(Cluster::Galera) && gate.info.has_writable_peers() {
            // A transaction on another node may have read the counter while the barrier was open. DDL on the database
            // makes that transaction fail certification, so a harmless statement runs on each database.
            let conflict =
                |schema: &String| format!("CREATE DATABASE IF NOT EXISTS {}", quote_identifier(schema));
            link.execute(action, &Vec::from_iter(self.schemas.iter().map(conflict))).await?;
        }
        Ok(())
    }

    /// Returns the statements that let everybody write again.
    pub(crate) fn open_sql(&self) -> [String; 2] {
        let table = self.table();
        [
            format!(
                "SELECT `count` INTO @raft_dm_closed FROM {table} {} LOCK IN SHARE MODE",
                self.row("close")
            ),
            format!("UPDATE {table} SET `count` = @raft_dm_closed {}", self.row("open")),
        ]
    }

    /// Returns the work that drops the triggers.
    pub(crate) async fn removal(&self, link: &Link) -> Result<TriggerWork, Failure> {
        let mut work = TriggerWork::default();
        for trigger in self.triggers(link).await? {
            work.add(&trigger.table, format!("DROP TRIGGER IF EXISTS {}", quote_identifier(&trigger.name)));
        }
        Ok(work)
    }

    /// Removes an open barrier, and returns the tables that were too busy. Their triggers still need the counters.
    pub(crate) async fn remove(&self, gate: &Gate) -> Result<Vec<TableName>, Failure> {
        let mut work = self.removal(&gate.main).await?;
        work.run_when_free(gate).await?;
        work.run_waiting(gate).await?;

        if work.is_done() {
            let action = "remove the write barrier";
            let table = self.table();
            let delete = [format!("DELETE FROM {table} WHERE `id` = {}", self.id)];
            let exists = gate.main.execute_tolerating(action, &delete, &MISSING_TABLE).await?;

            // The table is dropped with its last barrier.
            if exists && gate.main.rows::<u32>(action, format!("SELECT `id` FROM {table}")).await?.is_empty()
            {
                let drop = vec![use_sql(self.meta_schema()), format!("DROP TABLE IF EXISTS {table}")];
                try_blocking(&gate.main, action, drop).await?;
            }
        }
        Ok(work.tables())
    }
}
