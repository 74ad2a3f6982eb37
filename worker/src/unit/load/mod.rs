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
mod errors;
mod finish;
mod manifest;
mod overwrite;
mod plan;
mod prepare;
mod restore;

use std::{convert::Infallible, time::Duration};

use dm_proto::config::OnDuplicate;
use dm_target::{Attachment, Feature, Resume, TargetError};
use tokio::sync::{mpsc::unbounded_channel, watch};
use tracing::warn;

use self::{
    copy::Copier,
    create_tables::create_tables,
    deferred_indexes::IndexBuilder,
    errors::target_error,
    finish::finish_load,
    prepare::{PreparedLoad, Preparer},
    restore::Restore,
};
use crate::{
    checkpoint::followed::AddedTo,
    context::SubtaskContext,
    failure::{Failure, Next},
    rules::{Rules, stored::rules_of},
    scan::{Progress, Throttle, within_limit},
    unit::{Unit, UnitEnd},
};

const PROGRESS_EVERY: Duration = Duration::from_millis(100);

/// The unit that does the work of both DM's dump unit and its load unit.
pub struct LoadUnit {
    /// Set if the load copies only tables that were added to an existing task.
    pub added: Option<AddedTo>,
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
        resume: Resume,
    ) -> Result<UnitEnd, Failure> {
        let replace_configured = context.subtask.loader.on_duplicate == OnDuplicate::Replace;
        let load = Load {
            context,
            attachment: &attachment,
            progress: Progress::new(),
            throttle: Throttle::new(context),
            replaces: replace_configured || resume.begun_anew,
            added: self.added,
        };
        let end = tokio::select! {
            biased;
            () = context.drain.cancelled() => Ok(UnitEnd::Drained),
            error = attachment.failed() => Err(target_error(context, &error)),
            result = load.run(&resume) => result.map(|()| UnitEnd::Finished),
            never = load.report_periodically() => match never {},
        };
        load.show();
        let closed = attachment.close().await.map_err(|e| target_error(context, &e));
        let end = end.map_err(|failure| load.ask_for_the_reason(failure))?;
        closed?;
        Ok(end)
    }
}

/// One attempt to run the load.
struct Load<'a> {
    context: &'a SubtaskContext,
    attachment: &'a Attachment,
    progress: Progress,
    throttle: Throttle<'a>,
    /// Whether loaded rows may replace target rows that have the same key. The operator has either configured this, or
    /// deleted the checkpoint of the previous run that wrote those rows.
    replaces: bool,
    added: Option<AddedTo>,
}

impl Load<'_> {
    /// Runs the load to its end, from the source or from dump files.
    async fn run(&self, resume: &Resume) -> Result<(), Failure> {
        let Self { context, attachment, ref progress, ref throttle, replaces, .. } = *self;
        let mut rules = Rules::new(&context.subtask)?;
        if let Some(added) = &self.added {
            rules = rules.copying_beyond(rules_of(&added.rules)?);
        }
        if let Some(record) = &resume.unfinished_ddl {
            // The statement is the load's own, and the load checks again which tables and indexes are missing.
            attachment.forget_ddl(record).await.map_err(|e| target_error(context, &e))?;
        }
        if context.subtask.task_mode.reads_files() {
            let restore = Restore { context, attachment, progress, throttle, rules: &rules, replaces };
            Box::pin(restore.run(resume)).await
        } else {
            Box::pin(self.load_from_source(&rules, resume)).await
        }
    }

    /// Runs all phases of a load from a snapshot of the source.
    async fn load_from_source(&self, rules: &Rules, resume: &Resume) -> Result<(), Failure> {
        let Self { context, attachment, ref progress, ref throttle, replaces, .. } = *self;
        let added = self.added.as_ref();

        let preparer = Preparer { context, attachment, rules, progress, throttle, replaces, added };
        let PreparedLoad { snapshot, plan, manifest, read_lock, binlog_hold } =
            Box::pin(preparer.run(resume)).await?;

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
            lock: &read_lock,
            created: created_receiver,
            whole: copied_sender,
        };
        let copy = copier.run(snapshot, &plan, &manifest);
        let ddl = async {
            let on_created = |count| _ = created_sender.send_replace(count);
            create_tables(context, attachment, &plan, rules, on_created).await?;
            // Indexes wait until all tables exist: an index may take hours, and there is only one DDL connection.
            IndexBuilder { context, attachment, rules, progress }.run(&manifest, copied_receiver).await
        };
        let (copy_end, (), ()) = tokio::try_join!(copy, Box::pin(ddl), read_lock.hold())?;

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
    fn ask_for_the_reason(&self, failure: Failure) -> Failure {
        let rejected = self.attachment.failure().is_some_and(|error| error.refuses_ddl());
        let can_copy = !self.context.profile.lacks.contains(&Feature::AlterAlgorithms);
        if rejected && can_copy && self.progress.makes_keys() && self.context.lessons.make_keys_by_copy() {
            warn!(%failure, "the target could not build the secondary indexes in place; retrying with ALGORITHM=COPY");
            return failure.next(Next::Retry);
        }
        let warned = matches!(self.attachment.failure(), Some(TargetError::Warned { .. }));
        if !warned || !self.context.lessons.load_with_statements() {
            return failure;
        }
        warn!(%failure, "the target rejected rows of LOAD DATA; retrying with INSERT statements");
        failure.next(Next::Retry)
    }

    /// Publishes the progress at a fixed interval until the future is dropped.
    async fn report_periodically(&self) -> Infallible {
        loop {
            self.show();
            tokio::time::sleep(PROGRESS_EVERY).await;
        }
    }

    /// Updates the subtask's status with the current progress and remaining time.
    fn show(&self) {
        let report = self.progress.report(self.attachment.stats().rows);
        let (limit, pause) = self.throttle.state();
        self.context.status.set_load(within_limit(report, &limit, pause));
    }
}
