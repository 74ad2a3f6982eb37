//! Replaces the target tables that cannot follow their source (docs/internals/decisions/032-healing.md).
//!
//! The stream skips the rows and the DDL of these *detached* tables. Once it has reached a position at which the source's
//! current definitions apply, the tables are created from those, and are copied like any other table.
use dm_binlog::BinlogPosition;
use dm_failpoints::{Failpoint, hold_task};
use dm_schema::TableName;
use dm_target::strip_auto_increment;
use dm_worker_core::{
    checkpoint::{PendingDdl, StoredTable},
    online_load::LoadStream,
    tables::NamedObjects,
};
use dm_worker_db::failure::Failure;
use dm_worker_scan::read_binlog_end;
use mysql_async::Conn;
use tracing::{debug, info};

use super::state::Rounds;
use crate::{
    attempt::Load,
    create_tables::create_tables,
    destroy::{drop_table, dropping_permits},
    errors::protected_table_error,
    manifest::ManifestTable,
    plan::{LoadPlan, plan_current_tables},
};

impl Rounds<'_> {
    /// Creates the detached tables again, and drops those that the source no longer has. Returns false if DDL on one
    /// of them follows the stream's `position`.
    pub(super) async fn rebuild_detached_tables(
        &self,
        stream: &mut dyn LoadStream,
        conn: &mut Conn,
        position: &BinlogPosition,
    ) -> Result<bool, Failure> {
        let Load { context, ledger, rules, .. } = *self.load;
        let entries = ledger.lock().detached_tables();
        if entries.is_empty() {
            return Ok(true);
        }

        hold_task(Failpoint::RebuildDefinitions).await;
        let names: Vec<TableName> = entries.iter().map(ManifestTable::source).collect();
        for name in &names {
            // A listing omits a table that the account may not read, or whose DDL is logged but has not ended. This
            // query fails or waits instead.
            stream.tables().source_catalog().read_definition(name).await?;
        }

        let planned = plan_current_tables(conn, rules, &names).await;
        let altered = NamedObjects::between(context, position, &read_binlog_end(conn).await?).await?;
        if names.iter().any(|name| altered.contains(name)) {
            debug!("the source has altered a detached table again");
            return Ok(false);
        }

        let plan = planned?;
        self.end_late_creation().await?;
        self.replace_target_tables(&entries, &plan).await?;
        hold_task(Failpoint::RebuildCreated).await;

        let after = plan
            .tables
            .iter()
            .map(|table| StoredTable::from_create(&table.source, table.definition.create.clone()));
        let gone = entries.iter().map(|entry| (entry.schema.clone(), entry.table.clone()));
        stream.tables().apply_ddl(PendingDdl {
            gone: gone.collect(),
            after: after.collect(),
            ..PendingDdl::default()
        });
        stream.commit().await?;

        for name in &names {
            ledger.remove(name);
        }
        for table in &plan.tables {
            info!(table = %table.source, "created the table again with the source's definition");
            ledger.insert(ManifestTable {
                create: table.definition.create.clone(),
                rows: table.rows_estimate,
                row_bytes: table.row_bytes,
                may_empty: true,
                ..ManifestTable::new(&table.source, &table.target)
            });
            self.describe(&table.source, &stream.tables().tracker)?;
        }

        ledger.store().await?;
        self.read_foreign_keys().await?;
        self.settle(&stream.tables().tracker).await?;
        Ok(true)
    }

    async fn replace_target_tables(&self, entries: &[ManifestTable], plan: &LoadPlan) -> Result<(), Failure> {
        let Load { context, attachment, ledger, rules, .. } = *self.load;
        // All tables are dropped first, because a foreign key must fit the tables that exist.
        for entry in entries {
            let planned = plan.tables.iter().find(|table| table.source == entry.source());
            let create = planned.map(|table| strip_auto_increment(&table.definition.create));
            // `entry.create` equals this definition if an earlier attempt has already dropped the table. Do not drop it
            // again: the target may have rejected the definition, and the user may have created the table by hand.
            if create.as_ref() != Some(&entry.create) {
                // The user may have altered the table since its rebuild was planned, so request a new permit.
                for permit in Box::pin(dropping_permits(context, std::slice::from_ref(entry), &[])).await? {
                    let permit =
                        permit.map_err(|obstacle| protected_table_error(entry, "DROP", &obstacle))?;
                    drop_table(context, attachment, &permit).await?;
                }
                ledger.lock().table_mut(&entry.source())?.entry.create = create.unwrap_or_default();
            }
        }

        ledger.store().await?;
        create_tables(context, attachment, plan, rules, drop).await
    }
}
