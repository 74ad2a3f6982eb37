//! Compares the tables that are due in the current pass, and stores the results and the progress in the ledger.
use std::{
    cmp::Reverse,
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use dm_table_state::Ledger;
use dm_worker_core::{
    context::SubtaskContext,
    tables::{find_other_owners, read_history},
    verification::{self, Outcome, TableResult},
};
use dm_worker_db::failure::{Failure, RetryPolicy};
use prost::Message;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::{failures::FailureCount, rest_time};
use crate::{
    context::DiffContext,
    pacer::Pacer,
    plan::{TableGroup, listing::list_groups},
    progress::TableRecord,
    run::compare_batch,
    servers::Servers,
};

/// How often the progress is stored. Each save is a write on the target, and a failover repeats the work since the last
/// save.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);
/// How often the tables are listed again. A pass can take days, in which tables are created and become outdated.
const LISTING_INTERVAL: Duration = Duration::from_secs(600);
/// Small tables are read in one request, up to these limits.
const MAX_BATCH_TABLES: usize = 20;
const MAX_BATCH_ROWS: u64 = 2_000;

/// One uninterrupted part of a pass.
pub(super) struct Pass {
    diff: Arc<DiffContext>,
    pacer: Arc<Pacer>,
    failures: Arc<FailureCount>,
    /// The tables that are being compared.
    batch: Vec<TableGroup>,
}

impl Pass {
    pub(super) fn new(
        context: &SubtaskContext,
        source_files: &BTreeMap<String, String>,
        pacer: Arc<Pacer>,
        failures: Arc<FailureCount>,
    ) -> Result<Self, Failure> {
        let diff = DiffContext::for_background(Servers::new(context, source_files)?, Arc::clone(&pacer));
        Ok(Self { diff: Arc::new(diff), pacer, failures, batch: Vec::new() })
    }

    fn context(&self) -> &SubtaskContext {
        &self.diff.servers.context
    }

    /// Begins or resumes a pass, and returns when it has ended. After a cancellation, call [`Self::save`].
    pub(super) async fn run(&mut self) -> Result<(), Failure> {
        let diff = Arc::clone(&self.diff);
        tokio::select! {
            compared = Box::pin(self.compare_due_tables()) => compared?,
            failure = Box::pin(diff.servers.throttle.pause_while_overloaded(|_| {})) => return Err(failure),
        }

        // Wait out the pause for the last read first, so that it does not count as a part of the rest between passes.
        self.pacer.pause(async {}).await;
        let elapsed_ms = self.take_elapsed_ms();
        verification::update_and_save(self.context(), |ledger| {
            ledger.advance_pass(None, elapsed_ms);
            ledger.end_pass(verification::unix_time_ms());
        })
        .await
    }

    async fn compare_due_tables(&mut self) -> Result<(), Failure> {
        verification::update_and_save(self.context(), Ledger::begin_pass).await?;

        let mut queue = self.list_due_tables().await?;
        let mut listed_at = Instant::now();
        while !queue.is_empty() {
            self.batch = take_batch(&mut queue);
            self.compare_batch().await?;
            if listed_at.elapsed() > LISTING_INTERVAL {
                queue = self.list_due_tables().await?;
                listed_at = Instant::now();
            }
        }
        Ok(())
    }

    /// Returns the tables that this pass has yet to compare, with the next one last.
    async fn list_due_tables(&self) -> Result<Vec<TableGroup>, Failure> {
        self.diff.wait_for_turn().await;
        read_history(self.context()).await?;
        let mut groups = list_groups(&self.diff.servers, true).await?;

        self.context().status.verification.read(|ledger| {
            let unfinished = stored_cursor(ledger).map(|record| record.name());
            groups.retain(|group| ledger.is_due(&group.target));

            // The unfinished table resumes first. The sort is stable, so the other ties keep their listed order.
            groups.reverse();
            groups.sort_by_cached_key(|group| {
                let is_unfinished = unfinished.as_ref() == Some(&group.target);
                (is_unfinished, Reverse(ledger.pass_order(&group.target)))
            });
        });
        Ok(groups)
    }

    async fn compare_batch(&mut self) -> Result<(), Failure> {
        let context = &self.diff.servers.context;
        self.diff.wait_for_turn().await;
        for group in &mut self.batch {
            group.ignores_extra_rows = !find_other_owners(context, &group.target).await?.is_empty();
        }

        self.diff.progress.retain(|_| false);
        if let Some(record) = context.status.verification.read(stored_cursor) {
            self.diff.progress.show(record);
        }

        let finished = CancellationToken::new();
        let comparing = async {
            let _finished = finished.clone().drop_guard();
            Ok(Box::pin(compare_batch(Arc::clone(&self.diff), self.batch.clone())).await)
        };
        let saving = async {
            let interval = rest_time(SAVE_INTERVAL).min(SAVE_INTERVAL);
            while tokio::time::timeout(interval, finished.cancelled()).await.is_err() {
                Box::pin(self.save()).await?;
            }
            Ok::<_, Failure>(())
        };
        let (outcome, ()) = tokio::try_join!(comparing, saving)?;

        match outcome {
            Err(failure) if failure.retry_policy == RetryPolicy::Manual => self.give_up_batch(&failure),
            outcome => outcome?,
        }

        self.save().await?;
        self.batch.clear();
        Ok(())
    }

    /// Concludes the batch's unfinished tables as not compared, so that an error of one table does not end the pass.
    fn give_up_batch(&self, failure: &Failure) {
        warn!(%failure, "the background verification skips a table");
        for group in &self.batch {
            let pending = || TableRecord::pending(&self.diff.servers, group);
            let mut record = self.diff.progress.get(&group.target).unwrap_or_else(pending);
            if record.outcome().is_none() {
                record.conclude(Some(failure.message_with_cause()));
                self.diff.progress.update(&record);
            }
        }
    }

    /// Stores the results of the batch so far, and the progress within its unfinished table.
    pub(super) async fn save(&self) -> Result<(), Failure> {
        let context = self.context();
        let mut results = Vec::new();
        let mut partial = None;
        let mut cursor = None;

        for group in &self.batch {
            let Some(mut record) = self.diff.progress.get(&group.target) else { continue };
            let Some(result) = self.to_result(group, &record).await? else { continue };
            if record.outcome().is_some() {
                results.push(result);
            } else if record.walks_hash != 0 {
                let report = &mut record.report;
                if report.missing + report.extra + report.different > 0 {
                    partial = Some(result);
                } else {
                    partial = None;
                }
                report.samples.clear();
                cursor = Some(hex::encode(record.encode_to_vec()));
            }
        }

        if results.is_empty() && cursor.is_none() {
            return Ok(());
        }

        let has_advanced = !results.is_empty()
            || cursor != context.status.verification.read(|ledger| ledger.passes().cursor);

        verification::update_and_save(context, |ledger| {
            // An earlier save may have stored some of the results, so add only those of the tables that are still due.
            for result in results {
                if ledger.is_due(&result.table) {
                    add_and_log(ledger, &result, Ledger::add_result);
                }
            }
            if let Some(partial) = &partial {
                add_and_log(ledger, partial, Ledger::add_partial_difference);
            }
            ledger.advance_pass(cursor, self.take_elapsed_ms());
        })
        .await?;

        if has_advanced {
            self.failures.record_progress();
        }
        context.status.notify_change();
        Ok(())
    }

    /// Returns a table's result so far. Returns `None` if the table has extra rows, and another writer that may own
    /// them has appeared since the comparison began.
    async fn to_result(
        &self,
        group: &TableGroup,
        record: &TableRecord,
    ) -> Result<Option<TableResult>, Failure> {
        if record.report.extra > 0 {
            read_history(self.context()).await?;
            if !find_other_owners(self.context(), &group.target).await?.is_empty() {
                return Ok(None);
            }
        }

        let result = record.to_result(record.outcome().unwrap_or(Outcome::Different));
        let ignores_extra_rows = group.ignores_extra_rows || result.ignores_extra_rows;
        Ok(Some(TableResult { is_background: true, ignores_extra_rows, ..result }))
    }

    fn take_elapsed_ms(&self) -> u64 {
        u64::try_from(self.pacer.take_elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

/// Adds a result to the ledger, and logs the difference if the ledger reports a new one.
fn add_and_log(ledger: &mut Ledger, result: &TableResult, add: fn(&mut Ledger, &TableResult)) {
    let was_reported = ledger.background_difference(&result.table).is_some();
    add(ledger, result);
    if !was_reported && let Some(difference) = ledger.background_difference(&result.table) {
        warn!(table = %result.table, %difference, "the background verification has found differences");
    }
}

/// Returns the progress within the unfinished table, unless its rows may have been repaired or replaced since.
fn stored_cursor(ledger: &Ledger) -> Option<TableRecord> {
    // An unreadable cursor is no error, because it only makes its table start again.
    let bytes = hex::decode(ledger.passes().cursor?).ok()?;
    let record = TableRecord::decode(bytes.as_slice()).ok()?;
    if ledger.is_superseded(&record.name(), record.serial) { None } else { Some(record) }
}

/// Removes the next table from the end of `queue`, together with the following ones as long as all are small.
fn take_batch(queue: &mut Vec<TableGroup>) -> Vec<TableGroup> {
    let mut batch = Vec::new();
    let mut rows = 0;
    while let Some(group) =
        queue.pop_if(|next| batch.is_empty() || rows + next.estimated_rows <= MAX_BATCH_ROWS)
    {
        rows += group.estimated_rows;
        batch.push(group);
        if batch.len() == MAX_BATCH_TABLES {
            break;
        }
    }
    batch
}
