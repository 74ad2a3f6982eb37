//! Loads a dump written by this program, DM, dumpling or mydumper (`task-mode: load` and `load&sync`).
//!
//! Each data file is a chunk. An interrupted load resumes after the last committed batch of each file. This works
//! because the files do not change, and are split into the same batches every time.
mod directory;
mod enum_zeros;
mod file_loader;
mod prepare;
mod statements;

use dm_binlog::FIRST_EVENT_POS;
use dm_target::{Attachment, ResumeState};
use dm_worker_core::{
    checkpoint::{build_start_point, check_binlog_retained},
    context::SubtaskContext,
    rules::Rules,
};
use dm_worker_db::failure::Failure;
use dm_worker_scan::{Progress, Throttle};
use tracing::info;

use self::{
    directory::DumpDirectory,
    file_loader::FileLoader,
    prepare::{
        RestoreManifest, dumped_lookalikes, mark_keeping_tables, mark_replacing_tables, plan_from_dump,
        resume_plan, store_plan,
    },
};
use super::{
    binlog_hold::BinlogHold,
    create_tables::create_tables,
    duplicates::{keeps_target_rows, report_keeping_tables},
    errors::target_error,
    plan::LoadPlan,
};

/// A load that reads dump files instead of the source.
pub(crate) struct Restore<'a> {
    pub context: &'a SubtaskContext,
    pub attachment: &'a Attachment,
    pub progress: &'a Progress,
    pub throttle: &'a Throttle,
    pub rules: &'a Rules,
    /// Whether loaded rows may replace target rows that have the same key.
    pub replaces: bool,
}

impl Restore<'_> {
    /// Loads the dump, or the rest of it, and records on the target that the load has finished.
    pub(crate) async fn run(&self, resume: &ResumeState) -> Result<(), Failure> {
        let Self { context, attachment, progress, throttle, rules, replaces } = *self;
        let directory = DumpDirectory::open(context).await?;
        info!(folder = %directory.path.display(), place = %directory.describe_position(), "loading a dump");
        context.status.set_load_start(directory.snapshot.clone());
        progress.set_snapshot(format!(
            "files of {}: {}",
            directory.path.display(),
            directory.describe_position()
        ));

        let interrupted = resume.load.as_ref().filter(|state| state.planned);
        rules.lookalikes.set(dumped_lookalikes(&directory, rules, interrupted));
        let (mut plan, files) = plan_from_dump(&directory, rules).await?;
        if replaces {
            mark_replacing_tables(context, &mut plan, rules, interrupted.is_some()).await?;
        }
        let manifest = match interrupted {
            Some(state) => resume_plan(context, state, &directory, &mut plan).await?,
            None => store_plan(context, attachment, &directory, &plan).await?,
        };
        if keeps_target_rows(context) {
            mark_keeping_tables(context, &mut plan).await?;
            let keeping = plan.tables.iter().filter(|table| table.keeps_rows && !table.chunks.is_empty());
            report_keeping_tables(context, keeping.map(|table| table.target.clone()).collect()).await?;
        }
        let mut binlog_hold = BinlogHold::open(context, &manifest.start).await;

        create_tables(context, attachment, &plan, rules, drop).await?;
        let loader = FileLoader {
            context,
            attachment,
            progress,
            throttle,
            batch_bytes: manifest.batch_bytes,
            max_packet: resume.max_allowed_packet,
        };
        tokio::select! {
            loaded = loader.run(&plan, &files) => loaded?,
            never = binlog_hold.renew_periodically(context, &manifest.start) => never,
        }

        self.finish(&plan, &manifest).await?;
        binlog_hold.close().await;
        Ok(())
    }

    /// Marks the load as finished, and stores the dump's binlog position as the start of replication.
    async fn finish(&self, plan: &LoadPlan, manifest: &RestoreManifest) -> Result<(), Failure> {
        if self.context.subtask.task_mode.syncs() {
            // The source's binlog may have been reset during the load, and may contain a different file with
            // the same name.
            check_binlog_retained(self.context, &manifest.start, &manifest.source_fingerprint).await?;
        }

        let models = plan.tables.iter().map(|t| (t.source.clone(), t.definition.create.clone()));
        let mut begin = manifest.start.at.clone();
        // The first event of a binlog file follows its magic number.
        begin.position.pos = begin.position.pos.max(FIRST_EVENT_POS);
        let mut start = build_start_point(self.context, self.attachment, &begin, models).await?;
        if !self.context.subtask.task_mode.syncs() {
            // No binlog position is recorded for the tables, so replication must not start from this
            // checkpoint.
            start.source_identity.clear();
        }

        self.attachment.finish_load(start).await.map_err(|e| target_error(self.context, &e))?;
        Ok(())
    }
}
