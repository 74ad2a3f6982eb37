//! Reads suspect rows in pairs of snapshots until each is equal, confirmed as different, or cannot be decided.
use std::{
    collections::{BTreeMap, HashSet},
    time::{Duration, Instant},
};

use dm_proto::error::{Code, shell_word};
use dm_schema::diff::Side;
use dm_worker_core::verification;
use dm_worker_db::failure::Failure;

use super::{
    Action, Comparison, Difference, DifferenceKind,
    read::{find_on_sources, read_chunk},
    samples::report_difference,
    spool::SuspectSpool,
    suspects::{Buckets, Selection, SuspectRow, Suspects},
    verdict::{ConfirmedRows, Doubt, Evidence, confirm, find_differences},
};
use crate::{
    compare::repair::{self, RepairOutcome},
    context::acquire,
    error::{Interruption, TableResult},
    findings::{Collisions, Findings},
    plan::Chunk,
    snapshots::{Pair, Unsettled, read_applied},
};

/// Rows that are in the window of every pair are given up after this time and this number of pairs.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
const MIN_SETTLE_ATTEMPTS: u32 = 5;
/// The delay before another pair grows by this step with each pair that decided nothing, so that the task can catch up.
const RETRY_DELAY_STEP: Duration = Duration::from_millis(5);
/// The disk space for the suspect rows of one read.
const MAX_SPOOL_BYTES: u64 = 512 << 20;
/// With this many undecided identities, the rest of a read is discarded until they are settled.
const MAX_UNDECIDED: usize = 100_000;
/// A checkpoint also makes the fence reject a repair, so a repair is tried this often before its rows are read again.
const MAX_FENCE_ATTEMPTS: u32 = 3;
/// The sync unit is held during a read only if the previous read took at most this long.
const MAX_HELD_READ_TIME: Duration = Duration::from_secs(1);

/// Inspects the rows of a chunk's suspect buckets.
pub(super) async fn inspect(
    comparison: Comparison<'_>,
    chunk: &Chunk,
    buckets: Buckets,
    findings: &mut Findings,
) -> TableResult<()> {
    let _permit = acquire(&comparison.diff.inspections).await?;
    let chunk = chunk.with_all_shards();
    let mut inspection = Inspection::new(comparison, &chunk, findings);

    let mut next = Some(0);
    while let Some(from) = next {
        let rest = inspection.read_and_decide(Selection::Buckets { buckets: &buckets, from }).await?;
        next = rest.cutoff;
        inspection.settle(rest.undecided).await?;
    }
    Ok(())
}

/// Repairs rows that block each other in a unique key, as after a swap of two values. They are deleted and inserted
/// again in one transaction.
pub(crate) async fn repair_together(
    comparison: Comparison<'_>,
    collisions: Collisions,
    findings: &mut Findings,
) -> TableResult<()> {
    let _permit = acquire(&comparison.diff.inspections).await?;
    let (chunk, identities) = collisions.into_chunk(comparison.plan);
    Inspection { reinserts: true, ..Inspection::new(comparison, &chunk, findings) }.settle(identities).await
}

struct Inspection<'a> {
    comparison: Comparison<'a>,
    chunk: &'a Chunk,
    findings: &'a mut Findings,
    /// Whether a repair replaces the UPDATE of a unique key with a DELETE and an INSERT.
    reinserts: bool,
    /// The duration of the last read.
    read_time: Duration,
    /// Why the changes in the last window were unknown, if they were.
    unknown_reason: Option<String>,
    /// Why the target may rightly have rows that no readable shard has, if it may.
    other_origin: Option<String>,
}

/// The suspect rows of all sides, by their identity.
type RowsByIdentity = BTreeMap<u128, Vec<SuspectRow>>;

/// The rows that one read has left to later reads.
struct Remainder {
    /// The identities that need another pair.
    undecided: HashSet<u128>,
    /// The lowest identity that the read has not examined, if any.
    cutoff: Option<u128>,
}

/// The outcome of one pair.
#[derive(Default)]
struct Verdicts<'a> {
    confirmed: Vec<ConfirmedRows<'a>>,
    doubtful: Vec<DoubtfulRows>,
}

/// The rows of one identity, whose difference cannot be confirmed.
struct DoubtfulRows {
    identity: u128,
    doubt: Doubt,
    /// The number of differing rows.
    count: u64,
}

impl<'a> Inspection<'a> {
    fn new(comparison: Comparison<'a>, chunk: &'a Chunk, findings: &'a mut Findings) -> Self {
        let other_origin = comparison.plan.group.unreadable_source.clone();
        Self {
            comparison,
            chunk,
            findings,
            reinserts: false,
            read_time: Duration::MAX,
            unknown_reason: None,
            other_origin,
        }
    }

    /// Reads the `undecided` rows again until they are decided, or until no pair decides any of them.
    async fn settle(&mut self, mut undecided: HashSet<u128>) -> TableResult<()> {
        let mut last_progress = Instant::now();
        let mut attempts = 0;
        while !undecided.is_empty() {
            if attempts >= MIN_SETTLE_ATTEMPTS && last_progress.elapsed() > SETTLE_TIMEOUT {
                self.give_up(Doubt::InTransit, undecided.len() as u64);
                break;
            }

            tokio::time::sleep(RETRY_DELAY_STEP * attempts).await;

            let undecided_before = undecided.len();
            let repaired_before = self.findings.report.repaired;
            let rest = self.read_and_decide(Selection::Identities(&undecided)).await?;
            undecided.retain(|identity| {
                let is_unexamined = rest.cutoff.is_some_and(|cutoff| *identity >= cutoff);
                rest.undecided.contains(identity) || is_unexamined
            });

            let has_progressed =
                undecided.len() != undecided_before || self.findings.report.repaired != repaired_before;
            if has_progressed {
                last_progress = Instant::now();
                attempts = 0;
            } else {
                attempts += 1;
            }
        }
        Ok(())
    }

    /// Reads the selected rows in a new pair, and reports or repairs their differences.
    async fn read_and_decide(&mut self, selection: Selection<'_>) -> TableResult<Remainder> {
        let Comparison { diff, plan, action } = self.comparison;

        diff.wait_for_turn().await;
        let mut sessions = diff.servers.sessions(&plan.sources(self.chunk)).await?;
        let mut pair = Box::pin(Pair::open(&diff.servers, &diff.pairs, &mut sessions)).await?;

        // A row that changes all the time can be repaired only if nothing is applied between the read and the write.
        // The sync unit therefore stays held while a repair reads undecided rows again, if that read is short.
        let stays_held = action == Action::Repair
            && matches!(selection, Selection::Identities(_))
            && self.read_time < MAX_HELD_READ_TIME;
        if !stays_held {
            pair.release();
        }

        let settings = &diff.servers.context.process.settings;
        let new_spool = || SuspectSpool::new(selection, &settings.data_dir, MAX_SPOOL_BYTES);
        let started = Instant::now();
        let (mut spool, _) = read_chunk(self.comparison, &mut sessions, self.chunk, new_spool).await?;
        sessions.close().await?;
        self.read_time = started.elapsed();

        let mut again = HashSet::new();
        let mut next = Some(0);
        while let Some(from) = next
            && spool.covers(from)
            && again.len() < MAX_UNDECIDED
        {
            let Suspects { mut rows, cutoff, .. } = spool.load(from).map_err(|error| {
                Failure::new(
                    Code::DiffFailed,
                    format!("cannot buffer differing rows in {}", settings.data_dir.display()),
                )
                .cause(error)
            })?;
            next = cutoff;

            if plan.comparison.is_unique() {
                rows.retain(|_, rows| !find_differences(self.comparison, self.chunk, rows).is_empty());
            }
            if plan.comparison.is_unique() && action != Action::None {
                for identity in Box::pin(self.find_extra_rows_on_sources(&rows)).await? {
                    rows.remove(&identity);
                    again.insert(identity);
                }
            }

            for _ in 0..MAX_FENCE_ATTEMPTS {
                let overtaken = Box::pin(self.decide(&mut pair, stays_held, &rows, &mut again)).await?;
                rows.retain(|identity, _| overtaken.contains(identity));
                if !stays_held {
                    pair.release();
                }
            }
            again.extend(rows.into_keys());
        }
        Ok(Remainder { undecided: again, cutoff: next })
    }

    /// Looks up the keys of the rows that only the target seemed to have, and returns the identities that a source has
    /// after all. A repair would delete these rows, so their absence from one scan is not enough.
    async fn find_extra_rows_on_sources(&self, rows: &RowsByIdentity) -> TableResult<Vec<u128>> {
        let is_extra = |rows: &[SuspectRow]| rows.iter().all(|row| row.side == Side::Target);
        let extra = Vec::from_iter(rows.iter().filter(|(_, rows)| is_extra(rows)));
        if extra.is_empty() {
            return Ok(Vec::new());
        }

        let values =
            Vec::from_iter(extra.iter().flat_map(|(_, rows)| *rows).map(|row| row.values.as_slice()));
        let found = find_on_sources(self.comparison, self.chunk, &values).await?;
        Ok(extra
            .into_iter()
            .map(|(identity, _)| *identity)
            .filter(|identity| found.contains(identity))
            .collect())
    }

    /// Reads the windows of `pair`, acts on the confirmed differences, and adds the identities that need another pair
    /// to `again`. Returns the identities whose repair the fence has rejected.
    async fn decide(
        &mut self,
        pair: &mut Pair<'_>,
        stays_held: bool,
        rows: &RowsByIdentity,
        again: &mut HashSet<u128>,
    ) -> TableResult<HashSet<u128>> {
        let Comparison { diff, plan, action } = self.comparison;
        if rows.is_empty() {
            return Ok(HashSet::new());
        }

        let is_open_ended = !plan.is_transactional || (action == Action::Repair && !stays_held);
        // Check the plan before reading the windows, so that no DDL is missed: DDL after the check is in the windows.
        self.verify_plan(rows).await?;
        let mut verdicts = self.judge(&pair.unsettled(Some(plan), is_open_ended).await?, rows, false)?;

        let outcomes = match action {
            Action::Repair if !verdicts.confirmed.is_empty() => {
                pair.hold_again().await;
                let applied = read_applied(&diff.servers).await?;
                let has_advanced = applied.row_requests() != pair.row_requests();
                if has_advanced && !is_open_ended {
                    again.extend(rows.keys());
                    return Ok(HashSet::new());
                }

                // The windows now cover everything in `applied`, and the fence rejects the repair if more is applied.
                verdicts =
                    self.judge(&pair.unsettled(Some(plan), is_open_ended).await?, rows, has_advanced)?;
                let repaired = &mut self.findings.report.repaired;
                repair::apply(self.comparison, &applied, &verdicts.confirmed, self.reinserts, repaired)
                    .await?
            }
            Action::WriteScript => {
                repair::append_to_script(self.comparison, pair.row_requests(), &verdicts.confirmed).await?
            }
            _ => vec![RepairOutcome::NotAttempted; verdicts.confirmed.len()],
        };
        Ok(self.report(verdicts, outcomes, again))
    }

    /// Fails if a definition has changed, or if extra rows may come from a shard that the plan lacks. Also finds out
    /// whether the task has kept such rows on purpose.
    async fn verify_plan(&mut self, rows: &RowsByIdentity) -> TableResult<()> {
        let Comparison { diff, plan, .. } = self.comparison;
        plan.definitions.verify(&diff.servers, &plan.group).await?;

        let has_extra_rows = rows
            .values()
            .flat_map(|rows| find_differences(self.comparison, self.chunk, rows))
            .any(|found| matches!(found.kind, DifferenceKind::Extra { .. }));

        if has_extra_rows && plan.group.refreshed(&diff.servers).await?.shards != plan.group.shards {
            return Err(Interruption::Ddl);
        }
        if has_extra_rows && self.other_origin.is_none() {
            self.other_origin =
                verification::kept_rows_reason(&diff.servers.context, &plan.group.target).await?;
        }
        Ok(())
    }

    /// Sorts the rows into confirmed and doubtful ones. `has_advanced` means that the task has applied rows since the pair.
    fn judge<'r>(
        &mut self,
        unsettled: &Unsettled,
        rows: &'r RowsByIdentity,
        has_advanced: bool,
    ) -> TableResult<Verdicts<'r>> {
        unsettled.check_ddl(&self.comparison.plan.group.target)?;
        self.unknown_reason = unsettled.unknown_reason().map(str::to_owned);
        let evidence = Evidence {
            unsettled,
            is_partly_applied: has_advanced || unsettled.is_partly_applied(),
            may_have_other_rows: self.other_origin.is_some(),
        };

        let mut verdicts = Verdicts::default();
        for (&identity, rows) in rows {
            let mut differences = find_differences(self.comparison, self.chunk, rows);
            match confirm(self.comparison, &evidence, rows, &mut differences) {
                Ok(()) if differences.is_empty() => {}
                Ok(()) => verdicts.confirmed.push(ConfirmedRows { identity, differences }),
                Err(doubt) => {
                    let count = differences.iter().map(|found| found.count).sum();
                    verdicts.doubtful.push(DoubtfulRows { identity, doubt, count });
                }
            }
        }
        Ok(verdicts)
    }

    /// Adds the decided rows to the findings, and the undecided ones to `again`. Returns the identities whose repair
    /// was overtaken. `outcomes` has an entry for each confirmed identity.
    fn report(
        &mut self,
        verdicts: Verdicts<'_>,
        outcomes: Vec<RepairOutcome>,
        again: &mut HashSet<u128>,
    ) -> HashSet<u128> {
        for DoubtfulRows { identity, doubt, count } in verdicts.doubtful {
            if doubt == Doubt::InTransit {
                again.insert(identity);
            } else {
                self.give_up(doubt, count);
            }
        }

        let mut overtaken = HashSet::new();
        for (ConfirmedRows { identity, differences }, outcome) in verdicts.confirmed.into_iter().zip(outcomes)
        {
            match outcome {
                RepairOutcome::Repaired => continue,
                RepairOutcome::Postponed => {
                    again.insert(identity);
                    continue;
                }
                RepairOutcome::Overtaken => {
                    overtaken.insert(identity);
                    continue;
                }
                RepairOutcome::NotAttempted => {}
                RepairOutcome::Rejected { reason, is_collision } => {
                    self.findings.report.reason = format!("some rows cannot be repaired: {reason}");
                    if is_collision {
                        self.record_collision(identity, &differences);
                    }
                }
            }

            for difference in &differences {
                report_difference(&mut self.findings.report, self.comparison.plan, difference);
                self.findings.digests.add(&self.comparison.plan.comparison, difference);
            }
        }
        overtaken
    }

    /// Remembers the source's row of an identity, for [`repair_together`].
    fn record_collision(&mut self, identity: u128, differences: &[Difference<'_>]) {
        let Some(first) = differences.first() else { return };
        if let DifferenceKind::Missing { source, .. } | DifferenceKind::Changed { source, .. } = &first.kind {
            self.findings.collisions.add(self.comparison.plan, identity, source.side, &source.values);
        }
    }

    /// Counts rows as not compared, and records the first reason.
    fn give_up(&mut self, doubt: Doubt, rows: u64) {
        // Without a key, even an equal number of rows can be in doubt. `rows` is then 0, so count at least one row.
        let rows = rows.max(1);
        match doubt {
            Doubt::Filtered => self.findings.filtered_rows += rows,
            Doubt::OtherOrigin => self.findings.other_origin_rows += rows,
            Doubt::InTransit | Doubt::NotApplied => {}
        }

        let context = &self.comparison.diff.servers.context;
        let report = &mut self.findings.report;
        report.not_compared += rows;
        if !report.reason.is_empty() {
            return;
        }

        report.reason = match (doubt, &self.unknown_reason) {
            (Doubt::Filtered, _) => {
                "some rows differ in a way that the task's filters may explain".to_owned()
            }
            (Doubt::OtherOrigin, _) => format!(
                "the target may rightly have rows that the source tables lack: {}",
                self.other_origin.as_deref().unwrap_or_default()
            ),
            (_, Some(reason)) => {
                format!("some rows differ, and it is unknown whether the source has changed them: {reason}")
            }
            (Doubt::InTransit, None) => "some rows changed during every attempt to compare them".to_owned(),
            (Doubt::NotApplied, None) if !context.subtask.task_mode.syncs() => {
                "the source has changed some rows since the load, and the task does not replicate changes"
                    .to_owned()
            }
            (Doubt::NotApplied, None) => format!(
                "the source has changed some rows while the task is paused or blocked; see `dmctl query-status {}`",
                shell_word(&context.task)
            ),
        };
    }
}
