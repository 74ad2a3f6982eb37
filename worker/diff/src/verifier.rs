//! Compares and repairs single tables for a task that heals itself, independently of `dmctl diff`.
use std::{collections::BTreeMap, sync::Arc};

use dm_proto::{
    error::Code,
    pb::{DiffMode, DiffTable},
    worker::DesiredDiff,
};
use dm_schema::TableName;
use dm_table_state::{Permit, action::Repair};
use dm_target::DiffWriter;
use dm_worker_core::{
    context::{SubtaskContext, target_spec},
    target_server::classify_target_error,
    verification::Outcome,
};
use dm_worker_db::failure::Failure;
use futures::future::BoxFuture;
use tracing::debug;

use crate::{
    context::DiffContext,
    error::{Interruption, TableResult},
    plan::{Definitions, TableGroup, TablePlan, definitions::with_exact_members, listing::list_groups},
    servers::Servers,
    table::TableRun,
};

/// A table on which the target has executed all DDL of the source.
pub struct SettledTable {
    pub source: TableName,
    pub target: TableName,
    pub source_create: String,
    /// `None` if the target lacks the table.
    pub target_create: Option<String>,
    /// Whether a diff would report the definition as different.
    pub lacks_part: bool,
    group: TableGroup,
}

impl SettledTable {
    pub fn estimated_rows(&self) -> u64 {
        self.group.estimated_rows
    }

    /// Returns whether another source table, or one that the account cannot see, may have the same target.
    pub fn is_shared(&self) -> bool {
        self.group.shards.len() > 1 || self.group.unreadable_source.is_some()
    }
}

/// Open connections to both servers. Its results appear neither in the status nor in the stored progress of a diff.
pub struct TableVerifier {
    diff: Arc<DiffContext>,
}

impl TableVerifier {
    pub fn open(context: &SubtaskContext) -> BoxFuture<'_, Result<Self, Failure>> {
        Box::pin(async move {
            let servers = Servers::new(context, &BTreeMap::new())?;
            let claimed = DiffWriter::claim_for_healing(target_spec(context)).await;
            let writer = claimed.map_err(|error| classify_target_error(&error))?;
            let desired = DesiredDiff {
                mode: DiffMode::DiffRepair.into(),
                sources: vec![context.source_id.clone()],
                ..DesiredDiff::default()
            };
            Ok(Self { diff: Arc::new(DiffContext::for_healing(desired, servers, writer)) })
        })
    }

    /// Pauses the comparisons while a server is overloaded. Returns when a probe fails.
    pub fn throttle(&self) -> BoxFuture<'_, Failure> {
        Box::pin(self.diff.servers.throttle.pause_while_overloaded(|_| {}))
    }

    /// Waits for the stream, and returns those `targets` that have no DDL in transit. `None` marks a table that
    /// the source does not have. Comparing rows needs `with_sizes`.
    pub fn settle<'a>(
        &'a self,
        targets: &'a [TableName],
        with_sizes: bool,
    ) -> BoxFuture<'a, Result<BTreeMap<TableName, Option<SettledTable>>, Failure>> {
        Box::pin(async move {
            match Box::pin(self.try_settle(targets, with_sizes)).await {
                Ok(tables) => Ok(tables),
                Err(Interruption::Failed(failure)) => Err(failure),
                Err(Interruption::Ddl) => Ok(BTreeMap::new()),
                Err(Interruption::Rejected(reason) | Interruption::Incomparable(reason)) => {
                    Err(Failure::new(Code::DiffFailed, reason))
                }
            }
        })
    }

    async fn try_settle(
        &self,
        targets: &[TableName],
        with_sizes: bool,
    ) -> TableResult<BTreeMap<TableName, Option<SettledTable>>> {
        let servers = &self.diff.servers;
        let key = |name: &TableName| {
            if servers.context.profile.folds_names { name.folded() } else { name.clone() }
        };
        let listed: BTreeMap<TableName, TableGroup> = list_groups(servers, with_sizes)
            .await?
            .into_iter()
            .map(|group| (key(&group.target), group))
            .collect();
        let group_of = |target: &TableName| {
            listed.get(&key(target)).cloned().unwrap_or_else(|| TableGroup::empty(target.clone()))
        };
        let groups: Vec<TableGroup> = targets.iter().map(group_of).collect();

        // DDL on a parent changes a table's foreign keys without naming the table. To rule out such DDL, read the
        // definitions before and after the wait for the stream, and require them to be equal.
        let before = Definitions::read(servers, &groups).await?;
        let unsettled = self.diff.unsettled_changes(&[servers.own]).await?;
        let after = Definitions::read(servers, &groups).await?;
        let is_stalled = unsettled.0.values().any(|source| source.is_stalled);

        let mut settled = BTreeMap::new();
        for ((target, group), (before, after)) in
            targets.iter().zip(groups).zip(before.into_iter().zip(after))
        {
            if is_stalled || before != after || unsettled.rule_out_ddl(&group.target).is_err() {
                debug!(table = %target, "the table has DDL in transit");
                continue;
            }

            let Some((shard, Some(create))) = group.shards.first().zip(after.shards.first()) else {
                settled.insert(target.clone(), None);
                continue;
            };

            let table = SettledTable {
                source_create: with_exact_members(servers.server(Some(shard.source)), &shard.name, create)
                    .await?,
                source: shard.name.clone(),
                target: group.target.clone(),
                lacks_part: self.lacks_part(&group, &after).await?,
                target_create: after.target,
                group,
            };
            settled.insert(target.clone(), Some(table));
        }
        Ok(settled)
    }

    async fn lacks_part(&self, group: &TableGroup, definitions: &Definitions) -> Result<bool, Failure> {
        match TablePlan::new(&self.diff.servers, &self.diff.desired, group.clone(), definitions.clone()).await
        {
            Ok(plan) => Ok(!plan.definition_report.differences.is_empty()),
            Err(Interruption::Failed(failure)) => Err(failure),
            Err(Interruption::Ddl | Interruption::Rejected(_) | Interruption::Incomparable(_)) => Ok(true),
        }
    }

    /// Compares a table's rows. Returns `None` if the table has disappeared.
    pub fn compare<'a>(
        &'a self,
        table: &'a SettledTable,
    ) -> BoxFuture<'a, Result<Option<(Outcome, DiffTable)>, Failure>> {
        self.run(table, DiffMode::DiffCompare)
    }

    /// Works like [`Self::compare`], after repairing the rows.
    pub fn repair<'a>(
        &'a self,
        table: &'a SettledTable,
        permit: &Permit<Repair>,
    ) -> BoxFuture<'a, Result<Option<(Outcome, DiffTable)>, Failure>> {
        if permit.table().folded() != table.target.folded() {
            return Box::pin(std::future::ready(Err(Failure::internal(format!(
                "no permit to repair {}",
                table.target
            )))));
        }
        self.run(table, DiffMode::DiffRepair)
    }

    fn run<'a>(
        &'a self,
        table: &'a SettledTable,
        mode: DiffMode,
    ) -> BoxFuture<'a, Result<Option<(Outcome, DiffTable)>, Failure>> {
        Box::pin(async move {
            self.diff.progress.retain(|_| false);
            TableRun::new(Arc::clone(&self.diff), table.group.clone(), mode).run(None).await?;
            let Some(record) = self.diff.progress.get(&table.target) else { return Ok(None) };
            Ok(record.outcome().map(|outcome| (outcome, record.report)))
        })
    }
}
