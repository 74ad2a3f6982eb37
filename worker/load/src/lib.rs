//! The load unit: copies the source's tables to the target from a consistent snapshot.
//!
//! | phase | what it does |
//! |---|---|
//! | `prepare` | opens the snapshot, and stores the plan and the manifest of a new or resumed load |
//! | `create_tables` | creates the missing databases and tables |
//! | `copy` | reads the chunks; each batch commits together with its chunk record, under the fence |
//! | `deferred_indexes` | adds a table's secondary indexes after its rows are committed |
//! | `finish` | atomically marks the load as finished and stores the position at which replication starts |
//!
//! The three middle phases overlap. `restore` loads dump files instead of a snapshot.
mod binlog_hold;
mod copy;
mod create_tables;
mod deferred_indexes;
mod dump;
mod dump_files;
mod duplicates;
mod errors;
mod finish;
mod manifest;
mod overwrite;
mod plan;
mod prepare;
mod restore;
mod start_location;

use std::{convert::Infallible, time::Duration};

use dm_proto::config::OnDuplicate;
use dm_target::{Attachment, Feature, ResumeState, TargetError};
use dm_worker_core::{
    checkpoint::rule_history::BaseStream,
    context::SubtaskContext,
    rules::{Rules, stored::parse_rules_text},
    scan::{Progress, Throttle, apply_rate_limit},
    unit::{Unit, UnitEnd},
};
use dm_worker_db::failure::{Failure, RetryPolicy};
use dm_worker_objects::{copy_objects, refresh_statistics};
use tokio::sync::{mpsc::unbounded_channel, watch};
use tracing::warn;

pub use self::dump::dump;
pub use self::start_location::report_finished_load;
use self::{
    copy::Copier,
    create_tables::create_tables,
    deferred_indexes::IndexBuilder,
    duplicates::{keeps_target_rows, with_duplicate_advice},
    errors::target_error,
    finish::finish_load,
    prepare::{PreparedLoad, Preparer},
    restore::Restore,
};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// A report lists every table, so at a fixed interval the reports' total cost would grow quadratically.
const TABLES_PER_PROGRESS_INTERVAL: usize = 1000;

/// The unit that does the work of both DM's dump unit and its load unit.
pub struct LoadUnit {
    /// Set if the load copies only tables that were added to an existing task.
    pub added: Option<BaseStream>,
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
        resume: ResumeState,
    ) -> Result<UnitEnd, Failure> {
        let replace_configured = context.subtask.loader.on_duplicate == OnDuplicate::Replace;
        let load = Load {
            context,
            attachment: &attachment,
            progress: Progress::new(),
            throttle: Throttle::new(context),
            replaces: replace_configured || (resume.meta_was_removed && !keeps_target_rows(context)),
            added: self.added,
        };
        let end = tokio::select! {
            biased;
            () = context.drain.cancelled() => Ok(UnitEnd::Drained),
            error = attachment.failed() => Err(target_error(context, &error)),
            result = load.run(&resume) => result.map(|()| UnitEnd::Finished),
            never = load.report_periodically() => match never {},
        };
        load.publish_progress();
        let closed = attachment.close().await.map_err(|e| target_error(context, &e));
        let end = end.map_err(|failure| {
            load.retry_with_fallback(with_duplicate_advice(context, failure, attachment.failure().as_ref()))
        })?;
        closed?;
        Ok(end)
    }
}

/// One attempt to run the load.
struct Load<'a> {
    context: &'a SubtaskContext,
    attachment: &'a Attachment,
    progress: Progress,
    throttle: Throttle,
    /// Whether loaded rows may replace target rows that have the same key. The operator has either configured this, or
    /// deleted the checkpoint of the previous run that wrote those rows.
    replaces: bool,
    added: Option<BaseStream>,
}

impl Load<'_> {
    /// Runs the load to its end, from the source or from dump files.
    async fn run(&self, resume: &ResumeState) -> Result<(), Failure> {
        let Self { context, attachment, ref progress, ref throttle, replaces, .. } = *self;
        let mut rules = Rules::for_attempt(context)?;
        if let Some(added) = &self.added {
            rules = rules.loading_only_added_tables(parse_rules_text(&added.rules)?);
        }
        if let Some(record) = &resume.unfinished_ddl {
            // The statement is the load's own, and the load checks again which tables and indexes are missing.
            attachment.forget_ddl(record).await.map_err(|e| target_error(context, &e))?;
        }
        if context.subtask.task_mode.reads_files() {
            let restore = Restore { context, attachment, progress, throttle, rules: &rules, replaces };
            Box::pin(restore.run(resume)).await?;
            refresh_statistics(context, &rules).await;
            Ok(())
        } else {
            Box::pin(self.load_from_source(&rules, resume)).await
        }
    }

    /// Runs all phases of a load from a snapshot of the source.
    async fn load_from_source(&self, rules: &Rules, resume: &ResumeState) -> Result<(), Failure> {
        let Self { context, attachment, ref progress, ref throttle, replaces, .. } = *self;
        let added = self.added.as_ref();

        let preparer = Preparer { context, attachment, rules, progress, throttle, replaces, added };
        let PreparedLoad { snapshot, plan, manifest, read_lock, binlog_hold } =
            Box::pin(preparer.run(resume)).await?;
        start_location::report_start_location(context, &manifest);

        // A table is copied as soon as it is created, and indexed as soon as it is copied.
        let (created_sender, created_receiver) = watch::channel(0);
        let (copied_sender, copied_receiver) = unbounded_channel();
        let copier = Copier {
            context,
            attachment,
            progress,
            throttle,
            rules,
            max_packet: resume.max_allowed_packet,
            is_resumed: resume.load.as_ref().is_some_and(|load| !load.finished),
            lock: &read_lock,
            created_tables: created_receiver,
            copied_tables: copied_sender,
        };
        let copy = copier.run(snapshot, &plan, &manifest);
        let ddl = async {
            let on_created = |count| _ = created_sender.send_replace(count);
            create_tables(context, attachment, &plan, rules, on_created).await?;
            // Indexes wait until all tables exist: an index may take hours, and there is only one DDL connection.
            IndexBuilder { context, attachment, rules, progress }.run(&manifest, copied_receiver).await
        };
        let (copy_end, (), ()) = tokio::try_join!(copy, Box::pin(ddl), read_lock.hold())?;

        // No later attempt would repeat these steps for a load that is marked as finished.
        refresh_statistics(context, rules).await;
        if !context.subtask.task_mode.syncs() {
            copy_objects(context).await?;
        }
        finish_load(context, attachment, added, manifest, copy_end, resume.checkpoint.as_ref()).await?;
        binlog_hold.close().await;
        Ok(())
    }

    /// Makes a failure retryable if the next attempt can use another method, and records that method.
    ///
    /// - A rejected index build is retried with `ALGORITHM=COPY`, because the target's `tmpdir` may be too
    ///   small for sorting.
    /// - `LOAD DATA` that caused warnings is retried with `INSERT`, whose error names the row instead of only
    ///   counting warnings.
    fn retry_with_fallback(&self, failure: Failure) -> Failure {
        let rejected = self.attachment.failure().is_some_and(|error| error.is_ddl_error());
        let can_copy = !self.context.profile.lacks.contains(&Feature::AlterAlgorithms);
        if rejected
            && can_copy
            && self.progress.is_building_indexes()
            && self.context.retry_hints.switch_indexes_to_table_copy()
        {
            warn!(%failure, "the target could not build the secondary indexes in place; retrying with ALGORITHM=COPY");
            return failure.retry_policy(RetryPolicy::Retry);
        }
        let warned = matches!(self.attachment.failure(), Some(TargetError::Warned { .. }));
        if !warned || !self.context.retry_hints.switch_load_to_inserts() {
            return failure;
        }
        warn!(%failure, "the target rejected rows of LOAD DATA; retrying with INSERT statements");
        failure.retry_policy(RetryPolicy::Retry)
    }

    /// Publishes the progress periodically until the future is dropped.
    async fn report_periodically(&self) -> Infallible {
        loop {
            self.publish_progress();
            let intervals = (self.progress.table_count() / TABLES_PER_PROGRESS_INTERVAL).clamp(1, 10);
            tokio::time::sleep(PROGRESS_INTERVAL * intervals as u32).await;
        }
    }

    /// Updates the subtask's status with the current progress and remaining time.
    fn publish_progress(&self) {
        let report = self.progress.report(self.attachment.stats().rows);
        let (limit, pause) = self.throttle.limit_and_delay();
        self.context.status.set_load(apply_rate_limit(report, &limit, pause));
    }
}
