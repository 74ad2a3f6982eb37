#![cfg_attr(doc, doc = include_str!("../README.md"))]

mod attempt;
mod binlog_hold;
mod chunk_id;
mod collisions;
mod copy;
mod create_tables;
mod deferrable_indexes;
mod deferred_indexes;
mod destroy;
mod dump;
mod dump_files;
mod duplicates;
mod errors;
mod history;
mod ledger;
mod manifest;
mod one_snapshot;
mod outside_tables;
mod overwrite;
mod plan;
mod prepare;
mod reload;
mod restore;
mod rounds;
mod ruled_tables;
mod slow_link;
mod split;
mod stall;
mod start_location;
mod switches;
mod target_queries;
mod unlogged_copy;
mod window;

use std::time::Duration;

use dm_target::{Attachment, ResumeState, TargetError};
use dm_worker_core::{
    checkpoint::BaseStream,
    context::SubtaskContext,
    online_load::StreamRunner,
    rules::{Rules, parse_rules_text},
    unit::{Unit, UnitEnd},
};
use dm_worker_db::failure::{Failure, RetryPolicy};
use dm_worker_objects::refresh_statistics;
use dm_worker_scan::{Progress, Throttle, apply_rate_limit};
use tracing::{info, warn};

use self::{
    attempt::Load,
    duplicates::with_duplicate_advice,
    errors::target_error,
    ledger::Ledger,
    manifest::LoadManifest,
    one_snapshot::copy_from_one_snapshot,
    prepare::{
        create_planned_tables, definitions::read_definitions, new_load::add_tables, open_ledger,
        selected_manifest, stream_start::start_stream,
    },
    restore::Restore,
    rounds::{late_creation::can_create_late, state::Rounds},
    start_location::report_start_location,
};
pub use self::{
    dump::dump,
    history::{read_other_origins, read_target_history},
    ledger::compact_finished_load,
    prepare::has_unfinished_load,
    reload::Reload,
    start_location::{record_copied_rows, report_finished_load},
};

/// The pure parts of the rounds, which the simulation drives.
pub mod protocol {
    pub use crate::{
        ledger::{ranges::Ranges, table::ReadMethod},
        rounds::{
            order::{Candidate, ready_groups},
            row_filter::ChangedKeys,
        },
        window::TableWindow,
    };
}

const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// A report lists every table, so at a fixed interval the reports' total cost would grow quadratically. The interval
/// therefore grows by `PROGRESS_INTERVAL` for each this many tables.
const TABLES_PER_PROGRESS_INTERVAL: usize = 1000;

/// The unit that does the work of both DM's dump unit and its load unit.
pub struct LoadUnit {
    /// Set if the task's rules add tables to an existing stream.
    pub added: Option<BaseStream>,
    pub run_stream: StreamRunner,
}

#[tonic::async_trait]
impl Unit for LoadUnit {
    fn name(&self) -> &'static str {
        "Load"
    }

    async fn run(
        self: Box<Self>,
        context: &SubtaskContext,
        attachment: Attachment,
        mut resume: ResumeState,
    ) -> Result<UnitEnd, Failure> {
        let rules = Rules::for_attempt(context)?;
        let progress = Progress::new();
        let ledger = Ledger::new(context, &attachment, &progress);
        let throttle = Throttle::new(context).blocked_until_probed();
        let load = Load::new(&ledger, &rules, &throttle, &resume, self.added);

        let end = tokio::select! {
            biased;
            end = load.run(&mut resume, self.run_stream) => end,
            failure = Box::pin(load.until_target_has_replica()) => Err(failure),
            never = Box::pin(load.watch_links()) => never,
            never = load.report_periodically() => never,
        };
        load.publish_progress();

        let end = match end {
            Err(failure) => Err(Box::pin(load.explain_missing_parent(failure)).await),
            end => end,
        };
        match end {
            // A drain cancels the load's own statements, which the next attempt repeats.
            Err(failure) if context.drain.is_cancelled() && failure.retry_policy != RetryPolicy::Manual => {
                info!(%failure, "the load was interrupted");
                Ok(UnitEnd::Drained)
            }
            // The stream's own errors already have their advice, so only the errors of the copy get advice here.
            Err(failure) if failure.stop_point.is_none() && attachment.rejected_transactions().is_empty() => {
                if let Some(collision) = Box::pin(load.explain_collision(&failure)).await {
                    return Err(collision);
                }
                let failure = with_duplicate_advice(context, failure, attachment.failure().as_ref());
                Err(load.retry_with_fallback(failure))
            }
            end => end,
        }
    }
}

/// What follows the part of a load that needs no binlog stream.
enum Next {
    End(UnitEnd),
    Rounds,
}

impl Load<'_> {
    /// Runs the load to its end, and closes the attachment.
    async fn run(&self, resume: &mut ResumeState, run_stream: StreamRunner) -> Result<UnitEnd, Failure> {
        let Self { context, attachment, .. } = *self;
        // Reset the replication status, so that the guards do not take the position of an earlier attempt as proof that
        // the new tables exist.
        context.status.sync.restart(context.identity.unique_id());

        let end = tokio::select! {
            biased;
            () = context.drain.cancelled() => Ok(Next::End(UnitEnd::Drained)),
            error = attachment.failed() => Err(target_error(context, &error)),
            end = Box::pin(self.run_without_stream(resume)) => end,
        };

        let end = match end {
            Ok(Next::Rounds) => {
                resume.load = None;
                return run_stream(context, attachment, resume, Some(&Rounds::new(self))).await;
            }
            Ok(Next::End(end)) => Ok(end),
            Err(failure) => Err(failure),
        };

        // The load's own failure takes precedence over that of closing.
        let closed = attachment.close().await.map_err(|e| target_error(context, &e));
        let end = end?;
        closed?;
        Ok(end)
    }

    /// Runs the part of the load that needs no binlog stream.
    async fn run_without_stream(&self, resume: &mut ResumeState) -> Result<Next, Failure> {
        let Self { context, attachment, ledger, replaces, .. } = *self;
        let mut rules = Rules::for_attempt(context)?;
        if let Some(added) = &self.added {
            rules = rules.loading_only_added_tables(parse_rules_text(&added.rules)?);
        }

        if let Some(record) = resume.unfinished_ddl.take_if(|record| record.txn.is_none()) {
            // DDL without a transaction is the load's own. It need not be recovered, because the load checks again
            // which tables and indexes are missing.
            attachment.forget_ddl(&record).await.map_err(|e| target_error(context, &e))?;
        }

        let has_stream = resume.checkpoint.is_some();
        if !has_stream && context.subtask.task_mode.reads_files() {
            Box::pin(self.begin_unlogged_copy()).await?;
            let restore = Restore {
                context,
                attachment,
                progress: ledger.progress,
                throttle: self.throttle,
                rules: &rules,
                replaces,
            };
            Box::pin(restore.run(resume)).await?;
            refresh_statistics(context, &rules).await;
            return Ok(Next::End(UnitEnd::Finished));
        }

        let mut is_planned = Box::pin(open_ledger(self, &rules, resume)).await?;
        Box::pin(self.begin_unlogged_copy()).await?;
        if !has_stream && !context.subtask.task_mode.syncs() {
            let is_finished = tokio::select! {
                is_finished = Box::pin(copy_from_one_snapshot(self)) => is_finished?,
                failure = self.watch_servers() => return Err(failure),
            };
            if is_finished {
                return Ok(Next::End(UnitEnd::Finished));
            }
            is_planned = !ledger.lock().header.snapshots.is_empty();
        }

        if !is_planned {
            let (start, plan, writers) = Box::pin(read_definitions(context, &rules)).await?;
            add_tables(self, &rules, &plan, &writers, &start).await?;
            let creates_late = can_create_late(self);
            ledger.lock().header.creates_late = creates_late;
            ledger.store().await?;
        }

        let manifest = selected_manifest(ledger, &rules);
        report_start_location(
            context,
            &LoadManifest { snapshots: manifest.snapshots.clone(), ..LoadManifest::default() },
        );
        if !has_stream || self.added.is_some() {
            if !manifest.creates_late {
                Box::pin(create_planned_tables(self, &rules, &manifest, drop)).await?;
            }
            start_stream(context, attachment, &manifest, resume).await?;
        }

        // Empty the reloaded tables before the stream starts. Its first statement may be one that has failed because
        // of their old rows.
        ledger.empty_tables().await?;
        self.report_keeping_tables().await?;
        Ok(Next::Rounds)
    }

    /// Retries `LOAD DATA` that has caused warnings with `INSERT`, whose error names the row instead of only counting
    /// warnings.
    fn retry_with_fallback(&self, failure: Failure) -> Failure {
        let warned = matches!(self.attachment.failure(), Some(TargetError::Warned { .. }));
        if !warned || !self.context.retry_hints.switch_load_to_inserts() {
            return failure;
        }
        warn!(%failure, "the target rejected rows of LOAD DATA; retrying with INSERT statements");
        failure.retry_policy(RetryPolicy::Retry)
    }

    /// Publishes the progress periodically until the future is dropped.
    async fn report_periodically(&self) -> ! {
        loop {
            self.publish_progress();
            let intervals = (self.ledger.progress.table_count() / TABLES_PER_PROGRESS_INTERVAL).clamp(1, 10);
            tokio::time::sleep(PROGRESS_INTERVAL * intervals as u32).await;
        }
    }

    /// Updates the subtask's status with the current progress and remaining time.
    fn publish_progress(&self) {
        let committed = self.attachment.stats().loaded_rows;
        let (limit, pause) = self.throttle.limit_and_delay();
        let mut report = apply_rate_limit(self.ledger.progress.report(committed), &limit, pause);

        let stall = self.stall.check(&self.ledger.lock(), committed, &report.throttled, !pause.is_zero());
        if stall.is_some() {
            report.rows_per_second = 0.0;
            report.eta_seconds = 0;
            for table in &mut report.tables {
                table.eta_seconds = 0;
            }
        }

        self.context.status.stall.set_load_stall(stall);
        self.context.status.set_load(report);
    }
}
