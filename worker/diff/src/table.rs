//! Compares one table chunk by chunk, plans it again after DDL, and verifies its repairs.
use std::{sync::Arc, time::Duration};

use dm_proto::pb::DiffMode;
use dm_table_state::Obstacle;
use dm_worker_core::tables::{find_other_owners, read_history};
use dm_worker_core::{target_server::classify_target_error, verification};
use dm_worker_db::failure::Failure;
use dm_worker_scan::KeyBound;
use futures::{StreamExt, stream::FuturesOrdered};

use super::{
    compare::{Action, Comparison, repair_together, split_off_chunk},
    context::{DiffContext, acquire, spawn},
    error::{Interruption, TableResult},
    exclusions::exclude_harmful_read,
    findings::{Collisions, Findings},
    plan::{Chunk, Definitions, TableGroup, TablePlan},
    progress::TableRecord,
};

/// A table is given up after this many interruptions by DDL without progress.
const MAX_DDL_INTERRUPTIONS: u32 = 30;
/// The delay before a new plan grows by this step with each interruption.
const REPLAN_DELAY_STEP: Duration = Duration::from_millis(50);
/// A table is given up when the servers have rejected this many queries although no DDL was pending.
const MAX_REJECTIONS: u32 = 3;
/// After this many passes that have repaired rows, the next pass only compares.
const MAX_REPAIR_PASSES: u32 = 3;
/// The number of chunks per connection that may finish while an earlier chunk is still running.
const CHUNKS_AHEAD: usize = 8;

/// The comparison of one table, from its stored progress to its result.
pub(crate) struct TableRun {
    diff: Arc<DiffContext>,
    group: TableGroup,
    mode: DiffMode,
    record: TableRecord,
    /// Whether the current pass may have repaired rows, so that another pass must verify the table.
    has_repaired: bool,
    collisions: Collisions,
}

impl TableRun {
    pub(crate) fn new(diff: Arc<DiffContext>, group: TableGroup, mode: DiffMode) -> Self {
        let record =
            diff.progress.get(&group.target).unwrap_or_else(|| TableRecord::pending(&diff.servers, &group));
        let has_repaired = mode == DiffMode::DiffRepair && record.walks_hash != 0;
        Self { diff, group, mode, record, has_repaired, collisions: Collisions::default() }
    }

    /// Records the result of a table whose `rows` a survey has found equal. `serial` and `began_at_ms` are from before
    /// that survey.
    pub(crate) fn finish_as_equal(mut self, plan: &TablePlan, serial: u64, began_at_ms: u64, rows: u64) {
        self.record.restart(serial);
        self.record.began_at_ms = began_at_ms;
        self.record.report.rows = rows;
        self.conclude(plan);
    }

    /// Compares the table, starting with `plan` if it is given, and records the result.
    pub(crate) async fn run(mut self, mut plan: Option<TablePlan>) -> Result<(), Failure> {
        let mut interruptions = 0;
        let mut rejections = 0;
        let mut most_rows = 0;
        let reason = loop {
            let interruption = match Box::pin(self.compare(plan.take())).await {
                Ok(()) => return Ok(()),
                Err(Interruption::Rejected(reason)) => {
                    self.check_pending_ddl().await.err().unwrap_or(Interruption::Rejected(reason))
                }
                Err(interruption) => interruption,
            };

            // Only the attempts since the last progress count.
            if self.record.report.rows > most_rows {
                most_rows = self.record.report.rows;
                interruptions = 0;
                rejections = 0;
            }
            match interruption {
                Interruption::Failed(failure) => {
                    return Err(failure.context(format!("table {}", self.group.target)));
                }
                Interruption::Rejected(_) if rejections < MAX_REJECTIONS => rejections += 1,
                Interruption::Ddl if interruptions < MAX_DDL_INTERRUPTIONS => interruptions += 1,
                Interruption::Ddl => {
                    break "DDL or a lock on the table interrupted every attempt to compare it".to_owned();
                }
                Interruption::Rejected(reason) | Interruption::Incomparable(reason) => break reason,
            }

            tokio::time::sleep(REPLAN_DELAY_STEP * (interruptions + rejections)).await;
            // The keys of the collisions belong to the previous plan and are discarded. Setting `has_repaired` forces
            // another pass, which finds the collisions again.
            if !self.collisions.is_empty() {
                self.has_repaired = true;
            }
            self.collisions = Collisions::default();
            self.group = self.group.refreshed(&self.diff.servers).await?;
        };

        let report = &mut self.record.report;
        report.not_compared += report.estimated_rows.saturating_sub(report.rows).max(1);
        self.record.conclude(Some(reason));
        self.diff.progress.update(&self.record);
        Ok(())
    }

    /// Compares the rest of the table with one plan.
    async fn compare(&mut self, plan: Option<TablePlan>) -> TableResult<()> {
        let plan = match plan {
            Some(plan) => Some(plan),
            None => self.plan().await?,
        };
        let Some(plan) = plan.map(Arc::new) else { return Ok(()) };

        exclude_harmful_read(&self.diff, &plan).await?;
        if !plan.definition_report.differences.is_empty() || !plan.comparison.uncompared_columns().is_empty()
        {
            self.confirm_definitions(&plan.definitions).await?;
        }

        // Start again if the cursor belongs to other walks. A script always starts the table again, because it may
        // already have statements for the chunks after the cursor.
        if self.record.walks_hash != plan.walks_hash() || self.action() == Action::WriteScript {
            self.restart().await?;
            self.record.walks_hash = plan.walks_hash();
        }

        loop {
            while let Some(walk) = plan.walks.get(self.record.walk as usize) {
                self.compare_walk(&plan, walk).await?;
            }
            self.resolve_collisions(&plan).await?;
            if !self.has_repaired {
                Box::pin(self.name_other_owners()).await?;
                self.conclude(&plan);
                return Ok(());
            }

            // Another pass verifies the repairs.
            self.has_repaired = false;
            self.record.repair_passes += 1;
            self.restart().await?;
        }
    }

    /// Plans the table. Returns `None` after recording the result if the source or the target lacks it.
    async fn plan(&mut self) -> TableResult<Option<TablePlan>> {
        let DiffContext { servers, desired, progress, .. } = &*self.diff;
        let definitions = Definitions::read(servers, std::slice::from_ref(&self.group))
            .await?
            .pop()
            .ok_or(Interruption::Ddl)?;
        if definitions.shards.iter().all(Option::is_none) {
            progress.retain(|name| *name != self.group.target);
            return Ok(None);
        }

        if definitions.target.is_none() {
            self.confirm_definitions(&definitions).await?;
            self.record.walks_hash = 0;
            self.restart().await?;
            self.record
                .report
                .definition_differences
                .push("The table does not exist on the target.".to_owned());
            self.record.conclude(None);
            self.diff.progress.update(&self.record);
            return Ok(None);
        }

        TablePlan::new(servers, desired, self.group.clone(), definitions).await.map(Some)
    }

    /// Fails unless the definitions are current and no DDL is in transit, so that a difference between them is real.
    async fn confirm_definitions(&self, definitions: &Definitions) -> TableResult<()> {
        self.check_pending_ddl().await?;
        definitions.verify(&self.diff.servers, &self.group).await
    }

    /// Waits until the task has caught up, and fails if a source has run DDL on the table that is not applied.
    async fn check_pending_ddl(&self) -> TableResult<()> {
        let mut sources: Vec<usize> = self.group.shards.iter().map(|shard| shard.source).collect();
        sources.dedup();
        self.diff.unsettled_changes(&sources).await?.rule_out_ddl(&self.group.target)
    }

    fn action(&self) -> Action {
        match self.mode {
            DiffMode::DiffRepair if self.record.repair_passes < MAX_REPAIR_PASSES => Action::Repair,
            DiffMode::DiffFixSql => Action::WriteScript,
            _ => Action::None,
        }
    }

    /// Starts a new pass at the first row.
    async fn restart(&mut self) -> Result<(), Failure> {
        if self.action() == Action::WriteScript {
            let deleted = self.diff.writer().await?.delete_script_item(&self.group.target.quoted()).await;
            deleted.map_err(|error| classify_target_error(&error))?;
        }

        self.record.restart(verification::current_serial(&self.diff.servers.context).await?);
        self.diff.progress.update(&self.record);
        Ok(())
    }

    /// Compares the chunks of one walk from the cursor on. They run concurrently, and their results count in key order.
    async fn compare_walk(&mut self, plan: &Arc<TablePlan>, walk: &Chunk) -> TableResult<()> {
        let after_cursor = match walk.range() {
            Some((_, range)) if !self.record.last_key.is_empty() => {
                let (_compared, rest) = range.clone().split_at(KeyBound(self.record.last_key.clone()));
                walk.with_range(rest)
            }
            _ => walk.clone(),
        };
        let mut remaining = Some(after_cursor);

        let diff = Arc::clone(&self.diff);
        let action = self.action();
        let mut running = FuturesOrdered::new();
        let mut interruption = None;

        // After an interruption, the running chunks still finish, because they may be in the middle of a repair.
        loop {
            let may_start = remaining.is_some()
                && interruption.is_none()
                && running.len() < CHUNKS_AHEAD * diff.connections();
            tokio::select! {
                biased;
                Some(finished) = running.next() => {
                    let (chunk, findings, outcome): (Chunk, Findings, TableResult<()>) = finished?;
                    self.count_repairs(&findings);
                    match outcome {
                        Ok(()) if interruption.is_none() => self.advance(&chunk, findings),
                        Ok(()) => {}
                        Err(failed @ Interruption::Failed(_)) => return Err(failed),
                        Err(error) => _ = interruption.get_or_insert(error),
                    }
                }
                permit = acquire(&diff.readers), if may_start => {
                    let permit = permit?;
                    let Some(rest) = remaining.take() else { continue };
                    match split_off_chunk(Comparison { diff: &diff, plan, action }, rest).await {
                        Ok((chunk, rest)) => {
                            remaining = rest;
                            let comparing =
                                compare_chunk(Arc::clone(&diff), Arc::clone(plan), action, chunk, permit);
                            running.push_back(spawn(comparing));
                        }
                        Err(error) => interruption = Some(error),
                    }
                }
                else => return interruption.map_or(Ok(()), Err),
            }
        }
    }

    fn count_repairs(&mut self, findings: &Findings) {
        self.record.report.repaired += findings.report.repaired;
        self.has_repaired |= findings.report.repaired > 0;
    }

    /// Adds the results of the chunk at the cursor, and moves the cursor past it.
    fn advance(&mut self, chunk: &Chunk, findings: Findings) {
        self.record.add(&findings);
        self.collisions.append(findings.collisions);

        let upper = chunk.range().and_then(|(_, range)| range.upper());
        self.record.last_key = upper.map(|bound| bound.0.clone()).unwrap_or_default();
        if self.record.last_key.is_empty() {
            // Only the last chunk of a walk has no upper bound.
            self.record.walk += 1;
        }
        self.diff.progress.update(&self.record);
    }

    /// Repairs the rows of this pass that blocked each other in a unique key.
    async fn resolve_collisions(&mut self, plan: &TablePlan) -> TableResult<()> {
        if self.collisions.is_empty() {
            return Ok(());
        }

        let _permit = acquire(&self.diff.readers).await?;
        let mut findings = Findings::default();
        let comparison = Comparison { diff: &self.diff, plan, action: Action::Repair };
        let outcome =
            Box::pin(repair_together(comparison, std::mem::take(&mut self.collisions), &mut findings)).await;

        self.count_repairs(&findings);
        // After an interruption, force another pass, which finds the collisions again.
        self.has_repaired |= outcome.is_err();
        outcome
    }

    /// Finds out who else may have written the extra rows, so that the user can decide about a repair.
    async fn name_other_owners(&mut self) -> Result<(), Failure> {
        let is_users_diff = self.diff.pacer.is_none() && !self.diff.is_healing;
        if !is_users_diff || self.record.report.extra == 0 {
            return Ok(());
        }

        let context = &self.diff.servers.context;
        self.diff.history_read.get_or_try_init(|| read_history(context)).await?;
        let mut owners = Vec::from_iter(
            find_other_owners(context, &self.group.target).await?.iter().map(Obstacle::to_string),
        );

        let is_sealed = self.diff.writer().await?.is_sealed().await;
        if is_sealed.map_err(|error| classify_target_error(&error))? {
            owners.push("a cutover has moved the application to the target".to_owned());
        }
        self.record.report.other_owners = owners;
        Ok(())
    }

    /// Records the result after the last chunk.
    fn conclude(&mut self, plan: &TablePlan) {
        self.record.report.definition_differences.clone_from(&plan.definition_report.differences);
        self.record.report.notes.clone_from(&plan.definition_report.notes);

        let columns = plan.comparison.uncompared_columns();
        self.record.has_read_all_rows = true;
        self.record.has_uncompared_columns = !columns.is_empty();
        let incomplete = if columns.is_empty() {
            None
        } else {
            Some(format!("these columns cannot be compared: {}", columns.join(", ")))
        };
        self.record.conclude(incomplete);
        self.diff.progress.update(&self.record);
    }
}

/// Compares a chunk while holding a reader's permit.
async fn compare_chunk(
    diff: Arc<DiffContext>,
    plan: Arc<TablePlan>,
    action: Action,
    chunk: Chunk,
    _permit: tokio::sync::OwnedSemaphorePermit,
) -> (Chunk, Findings, TableResult<()>) {
    let mut findings = Findings::default();
    let outcome =
        Box::pin(Comparison { diff: &diff, plan: &plan, action }.compare_chunk(&chunk, &mut findings)).await;
    (chunk, findings, outcome)
}
