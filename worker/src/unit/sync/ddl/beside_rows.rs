//! DDL that is executed while rows of other tables go on.
use dm_schema::{TableName, ddl::DdlKind};
use dm_target::{DdlBeside, TxnId};

use super::plan::Plan;
use crate::{
    failure::Failure,
    rules::{Online, Rules},
    transaction::{
        assembler::{Statement, Transaction},
        recent::OpenDdl,
    },
    unit::sync::{
        applier::Applier,
        tables::{
            names::{lower, table_number},
            stored::{PendingDdl, StoredTable},
        },
    },
};

impl Applier<'_> {
    /// The tables of the target, in lower case, that a DDL has to do with, where it may be executed while rows of all others
    /// go on; `None`: everything waits for it.
    pub(super) async fn only_these(
        &mut self,
        plan: &Plan,
        rows_follow: bool,
    ) -> Result<Option<Vec<TableName>>, Failure> {
        let alone = !plan.steps.is_empty() && plan.steps.iter().all(|s| s.beside && !s.objects.is_empty());
        if rows_follow || !alone {
            return Ok(None);
        }
        let mut targets = Vec::new();
        for object in plan.steps.iter().flat_map(|s| &s.objects) {
            let Some(table) = &object.table else { return Ok(None) };
            targets.push(TableName::new(&object.schema, table));
        }
        let connected = self.tables.connected(&targets).await?;
        Ok(covers(&self.tables.catalog.rules, &connected, &plan.pending)?.then_some(connected))
    }

    /// Begins with it, once the rows of its tables that come before it are applied.
    pub(super) async fn begin_beside(
        &mut self,
        plan: Plan,
        targets: Vec<TableName>,
        txn: &TxnId,
        transaction: &Transaction,
    ) -> Result<(), Failure> {
        let tables: Vec<u64> = targets.iter().map(table_number).collect();
        if !overtakes() {
            self.target.settled(&tables).await?;
        }
        let text = plan.text();
        let start = transaction.start.clone();
        let ddl = DdlBeside { txn: txn.clone(), start, tables, steps: plan.steps };
        self.tables.begin_ddl(targets, plan.pending.clone());
        self.checkpoint.dm.hold(txn);
        // Definitions before and after are stored first: whichever way a crash goes, one of them fits.
        self.checkpoint.store_definitions(self.tables.to_stored()).await;
        self.checkpoint.write().await?;
        self.look_at_other_sources(&plan.pending).await?;
        self.context.status.sync.set_blocking_ddl(&text);
        self.recent.begin_ddl(OpenDdl {
            txn: txn.clone(),
            sql: text,
            place: transaction.location(),
            start: transaction.position().clone(),
            head: transaction.start.clone(),
        });
        self.context.status.sync.begun(txn);
        self.target.begin_ddl(ddl).await
    }

    /// Waits for the DDL, if one is executed; what was read before goes on meanwhile.
    pub async fn ddl_ended(&mut self) -> Result<(), Failure> {
        if self.tables.has_running_ddl() {
            self.batches.flush().await?;
            self.target.ddl_ended().await?;
            self.look_at_ddl().await?;
        }
        Ok(())
    }

    /// If the DDL has ended, what it leaves counts from now on.
    pub async fn look_at_ddl(&mut self) -> Result<(), Failure> {
        if !self.tables.has_running_ddl() || self.target.has_ddl() {
            return Ok(());
        }
        self.tables.end_ddl();
        self.context.status.sync.set_blocking_ddl("");
        self.store_changed_definitions().await;
        self.publish_shards(None)
    }

    /// Nothing of a statement is replicated, whatever the definitions are.
    pub(super) fn concerns_nobody(&self, statement: &Statement) -> Result<bool, Failure> {
        for part in &statement.statements {
            if matches!(part.kind, DdlKind::Skip(_)) {
                continue;
            }
            if part.tables.is_empty() {
                return Ok(false);
            }
            for name in part.tables.iter().chain(part.new_name.as_ref().map(|n| &n.name)) {
                let online = self.tables.catalog.rules.online(name) != Online::No;
                if online || self.tables.catalog.rules.target_of(name)?.is_some() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}

/// Whether all that a DDL leaves is about tables that wait for it, or that have no rows at the target.
fn covers(rules: &Rules, targets: &[TableName], pending: &PendingDdl) -> Result<bool, Failure> {
    let gone = pending.gone.iter().map(|(schema, table)| TableName::new(schema, table));
    for name in pending.after.iter().map(StoredTable::name).chain(gone) {
        let waits = match rules.target_of(&name)? {
            Some(target) => targets.contains(&lower(&target)),
            None => true,
        };
        if !waits && rules.online(&name) == Online::No {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A DDL and the rows of its own tables do not wait for each other, to prove that somebody would notice.
pub fn overtakes() -> bool {
    #[cfg(feature = "test-switches")]
    return crate::test_switches::broken().ddl_overtakes;
    #[cfg(not(feature = "test-switches"))]
    false
}
