//! Reads and writes the ledger in `<task>_verification`.
//!
//! A paused or finished subtask has no attachment, so these writes cannot use a lane. Each is instead one
//! autocommit statement that takes effect only while the control row has this worker's epoch. No transaction stays
//! open, so a frozen worker cannot hold a lock that its successor needs.
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_proto::error::{Code, Scope};
use dm_schema::{TableName, quote_string};
use dm_table_state::{Ledger, TableRecord};
use dm_target::{MetaTable, OwnerSql};
use dm_worker_db::{
    connection::{BatchQuery, QueryTimeout, SharedConnection, StatementRows, convert_rows},
    failure::{Failure, RetryPolicy, from_mysql},
};
use tokio::time::Instant;
use tracing::info;

use super::{ALL_TABLES, DAMAGE_FINDING, DAMAGE_REASON};
use crate::{
    context::{SubtaskContext, target_spec},
    status::SubtaskStatus,
};

const TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(30));
const TAKEOVER_POLL_INTERVAL: Duration = Duration::from_millis(100);
const UNREADABLE_REASON: &str = "its stored verification state cannot be parsed";
const ROWS_PER_STATEMENT: usize = 100;
/// Keeps a request below the smallest usual `max_allowed_packet`.
const ROWS_PER_REQUEST: usize = 1000;

/// The stored ledger of one source, as seen by the owner of one epoch.
pub(super) struct LedgerStore {
    pub status: Arc<SubtaskStatus>,
    table: String,
    source: String,
    epoch: u64,
    owner: OwnerSql,
}

fn literal(value: &str) -> String {
    format!("_utf8mb4{}", quote_string(value))
}

impl LedgerStore {
    pub(super) fn new(context: &SubtaskContext) -> Self {
        let table = TableName::new(&context.subtask.meta_schema, MetaTable::Verification.name(&context.task));
        Self {
            status: Arc::clone(&context.status),
            table: table.quoted(),
            source: literal(&context.source_id),
            epoch: context.epoch,
            owner: OwnerSql::new(&target_spec(context)),
        }
    }

    /// Returns a scalar expression for the stored serial, which is NULL if the source's rows were removed.
    pub(super) fn serial_sql(&self) -> String {
        let Self { table, source, .. } = self;
        format!(
            "(SELECT `serial` FROM {table} WHERE `source_id` = {source} AND `schema_name` = '' AND `table_name` = '')"
        )
    }

    /// Reads the ledger, unless it has been read in this epoch.
    pub(super) async fn load(&self, target: &SharedConnection) -> Result<(), Failure> {
        let state = &self.status.verification;
        let _storage = state.storage_lock.lock().await;
        if state.read(|ledger| ledger.loaded_epoch == Some(self.epoch)) {
            return Ok(());
        }

        let rows: Vec<(String, String, u64, String)> =
            self.convert(self.read_after_takeover(target).await?)?;
        let serial = rows.iter().map(|(_, _, serial, _)| *serial).max();
        let mut records = BTreeMap::new();
        let mut unreadable = Vec::new();
        for (schema, table, _, json) in rows {
            let table = TableName::new(schema, table);
            match serde_json::from_str(&json) {
                Ok(record) => {
                    records.insert(table, record);
                }
                Err(_) => unreadable.push(table),
            }
        }

        state.update(|ledger| {
            ledger.restore(self.epoch, serial, records);
            for table in &unreadable {
                ledger.add_risk(table, UNREADABLE_REASON);
            }
        });
        self.status.notify_change();
        Ok(())
    }

    /// Returns the stored rows once this worker has taken over. Until then, the previous owner can still write.
    async fn read_after_takeover(&self, target: &SharedConnection) -> Result<StatementRows, Failure> {
        let Self { table, source, .. } = self;
        let select = format!(
            "SELECT `schema_name`, `table_name`, `serial`, `record` FROM {table} WHERE `source_id` = {source}"
        );
        let statements = [self.owner.epoch_query.clone(), select];

        let deadline = Instant::now() + TIMEOUT.duration();
        loop {
            let mut results = self.query(target, &statements).await?.into_iter();
            let found = self.convert::<u64>(results.next().flatten())?.pop();
            if found.is_none_or(|epoch| epoch >= self.epoch) || Instant::now() >= deadline {
                self.check_epoch(found)?;
                return Ok(results.next().flatten());
            }
            tokio::time::sleep(TAKEOVER_POLL_INTERVAL).await;
        }
    }

    /// Reads the records that `sources` have for `name`. An unreadable record counts as one with kept rows.
    pub(super) async fn read_records(
        &self,
        target: &SharedConnection,
        sources: &[&str],
        name: &TableName,
    ) -> Result<Vec<TableRecord>, Failure> {
        let sources: Vec<String> = sources.iter().copied().map(literal).collect();
        let select = format!(
            "SELECT `record` FROM {} WHERE `source_id` IN ({}) AND `schema_name` = {} AND `table_name` = {}",
            self.table,
            sources.join(", "),
            literal(&name.schema),
            literal(&name.table)
        );
        let records: Vec<String> = self.convert(self.query(target, &[select]).await?.pop().flatten())?;

        let parse = |json: &String| {
            serde_json::from_str(json).unwrap_or_else(|_| {
                let mut record = TableRecord::default();
                record.kept_rows = Some(UNREADABLE_REASON.to_owned());
                record
            })
        };
        Ok(records.iter().map(parse).collect())
    }

    /// Stores the changed records of the loaded ledger. Sends nothing if there are none.
    pub(super) async fn save(&self, target: &SharedConnection) -> Result<(), Failure> {
        let state = &self.status.verification;
        let _storage = state.storage_lock.lock().await;
        self.check_epoch(state.read(|ledger| ledger.loaded_epoch))?;

        if self.status.has_findings(DAMAGE_FINDING) && !state.read(Ledger::has_general_risk) {
            // A release without the ledger has recorded the damage, so the ledger lacks the matching risk.
            state.update(|ledger| ledger.add_risk(&ALL_TABLES, DAMAGE_REASON));
        }
        if state.read(Ledger::can_clear_general_risk) {
            self.clear_general_risk(target).await?;
        }

        let (serial, unsaved) = state.read(|ledger| (ledger.serial(), ledger.unsaved()));
        for records in unsaved.chunks(ROWS_PER_REQUEST) {
            let mut statements = Vec::new();
            if state.read(Ledger::stored_serial).is_none() {
                statements.push(self.create_sql());
            }
            for records in records.chunks(ROWS_PER_STATEMENT) {
                statements.extend(self.write_sql(serial, records));
            }

            self.write(target, statements).await?;
            state.update(|ledger| ledger.mark_saved(serial, records));
        }
        Ok(())
    }

    /// Clears the risk to all tables, together with the guards' record that rows may be wrong.
    async fn clear_general_risk(&self, target: &SharedConnection) -> Result<(), Failure> {
        let is_damaged = self.status.has_findings(DAMAGE_FINDING);
        if is_damaged {
            self.write(target, vec![self.owner.clear_damage.clone()]).await?;
        }

        // A guard may have found another hazard during the write, so the condition is checked again.
        let is_cleared = self.status.verification.update(|ledger| {
            let can_clear = ledger.can_clear_general_risk();
            if can_clear {
                ledger.clear_general_risk();
            }
            can_clear
        });
        if is_cleared && is_damaged {
            info!("a diff has found all tables equal; the task can report `synced` again");
            self.status.sync.set_synced_withheld(false);
            self.status.set_findings(DAMAGE_FINDING, &[]);
        }
        Ok(())
    }

    /// Runs conditional writes. Epochs only grow, so the writes took effect if the epoch is unchanged afterwards.
    async fn write(&self, target: &SharedConnection, mut statements: Vec<String>) -> Result<(), Failure> {
        statements.push(self.owner.epoch_query.clone());
        let mut results = self.query(target, &statements).await?;

        // A statement on a missing table has no result.
        let is_complete = results.iter().all(Option::is_some);
        let epoch = self.convert::<u64>(results.pop().flatten())?.pop();
        let checked = self.check_epoch(if is_complete { epoch } else { None });
        if checked.is_err() {
            self.status.verification.update(|ledger| ledger.loaded_epoch = None);
        }
        checked
    }

    fn check_epoch(&self, found: Option<u64>) -> Result<(), Failure> {
        let (cause, policy) = match found {
            Some(epoch) if epoch == self.epoch => return Ok(()),
            Some(epoch) if epoch > self.epoch => {
                ("another worker has taken over the source", RetryPolicy::Fenced(epoch))
            }
            Some(_) => ("this worker has not taken over the target yet", RetryPolicy::Retry),
            None => ("the task's meta rows are missing or belong to another cluster", RetryPolicy::Retry),
        };
        Err(Failure::new(Code::DatabaseQuery, self.error_message())
            .scope(Scope::Downstream)
            .cause(cause)
            .workaround("If the error persists, check the state of the task with `query-status`.")
            .retry_policy(policy))
    }

    async fn query(
        &self,
        target: &SharedConnection,
        statements: &[String],
    ) -> Result<Vec<StatementRows>, Failure> {
        TIMEOUT.query(&self.error_message(), Box::pin(target.clone().query_batch(statements))).await
    }

    fn convert<T: mysql_async::prelude::FromRow>(&self, rows: StatementRows) -> Result<Vec<T>, Failure> {
        convert_rows(rows.unwrap_or_default())
            .map_err(|e| from_mysql(&e, Scope::Downstream, self.error_message()))
    }

    fn error_message(&self) -> String {
        format!("cannot access the verification state in {} on the target", self.table)
    }

    fn create_sql(&self) -> String {
        format!(
            "CREATE TABLE IF NOT EXISTS {} (`source_id` VARCHAR(191) NOT NULL, `schema_name` VARCHAR(64) NOT NULL, \
             `table_name` VARCHAR(64) NOT NULL, `serial` BIGINT UNSIGNED NOT NULL, `record` TEXT NOT NULL, \
             PRIMARY KEY (`source_id`, `schema_name`, `table_name`)) \
             ENGINE=InnoDB DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin",
            self.table
        )
    }

    /// Returns the statements that store or delete `records`. They skip rows with a later serial, because a request
    /// that has timed out can still arrive after its successors.
    fn write_sql(&self, serial: u64, records: &[(TableName, Option<TableRecord>)]) -> Vec<String> {
        let Self { table, source, .. } = self;
        let is_owner = &self.owner.condition;

        let mut stored = Vec::new();
        let mut deleted = Vec::new();
        for (name, record) in records {
            let schema = literal(&name.schema);
            let name = literal(&name.table);
            match record.as_ref().map(|record| literal(&serde_json::json!(record).to_string())) {
                Some(json) => stored.push(format!("SELECT {schema} AS `s`, {name} AS `t`, {json} AS `r`")),
                None => deleted.push(format!("(`schema_name` = {schema} AND `table_name` = {name})")),
            }
        }

        let mut statements = Vec::new();
        if !stored.is_empty() {
            statements.push(format!(
                "INSERT INTO {table} (`source_id`, `schema_name`, `table_name`, `serial`, `record`) \
                 SELECT {source}, `s`, `t`, {serial}, `r` FROM ({}) AS `changed` WHERE {is_owner} \
                 ON DUPLICATE KEY UPDATE `record` = IF(`serial` <= {serial}, VALUES(`record`), `record`), \
                 `serial` = GREATEST(`serial`, {serial})",
                stored.join(" UNION ALL ")
            ));
        }
        if !deleted.is_empty() {
            statements.push(format!(
                "DELETE FROM {table} WHERE `source_id` = {source} AND `serial` <= {serial} AND ({}) AND {is_owner}",
                deleted.join(" OR ")
            ));
        }
        statements
    }
}

#[cfg(test)]
mod tests;
