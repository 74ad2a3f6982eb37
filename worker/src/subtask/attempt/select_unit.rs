//! Prepares the meta tables, and selects the next unit from the progress that they store.
use std::{future::pending, sync::Arc};

use dm_proto::{UnitKind, config::TaskMode, error::Code, worker::MetaStage};
use dm_target::{
    Attachment, DdlTracking, Profile, ResumeState, create_meta, foreign_owner, probe_rows, remove_meta,
};
use dm_worker_core::{
    added::check_added_tables,
    checkpoint::{DmTables, find_previous_ids},
    context::{SubtaskContext, target_spec},
    guards::keep_removed_seal,
    unit::Unit,
    verification,
};
use dm_worker_db::failure::{Failure, RetryPolicy};
use dm_worker_load::{compact_finished_load, has_unfinished_load, report_finished_load};
use dm_worker_sync::SyncUnit;
use tracing::{info, warn};

use super::{Attempt, SelectedUnit};
use crate::subtask::drain::sealed_failure;

impl Attempt {
    /// Creates the meta tables unless the leader has recorded them as created, and waits for that record.
    /// With `--remove-meta` or `--start-time`, creation also deletes the previous run's progress. Returns
    /// true if binlog replication is known not to have started.
    ///
    /// Nothing is written before the leader commits stage CREATING. After stage CREATED, a missing row means
    /// data loss rather than a first start.
    async fn ensure_meta_tables(&self, context: &SubtaskContext) -> Result<bool, Failure> {
        if self.desired.meta == MetaStage::MetaNone {
            // Starting a task adopts the rows that a lost cluster left. The leader commits that cluster's id,
            // so only its rows are adopted, and only once.
            let owner = foreign_owner(&target_spec(context)).await.map_err(|e| self.target_error(&e))?;
            self.status.set_meta_owner(owner);
            self.wait_for_meta(MetaStage::MetaCreating).await?;
        }

        let desired = self.changes.borrow().clone();
        if desired.as_ref().is_some_and(|d| d.meta == MetaStage::MetaCreated) {
            return Ok(false);
        }

        let mut spec = target_spec(context);
        spec.address.activity = self.status.target_activity.clone();
        spec.may_create = true;
        spec.adopt = self.desired.adopt_meta;
        let adopts = desired.map(|d| d.adopts).filter(|cluster| !cluster.is_empty());
        spec.adopt_from = self.reclaimable_cluster().or(adopts);
        let has_started = create_meta(&spec).await.map_err(|e| self.target_error(&e))?;

        // The previous run's rows must be removed before stage CREATED. A start time overrides them too.
        let removes = self.desired.remove_meta || !self.desired.start_time.is_empty();
        if removes {
            keep_removed_seal(context).await?;
            self.takeovers.forget_commits();
            remove_meta(&spec).await.map_err(|e| self.target_error(&e))?;
            // The records of the verification are removed too, so their copy in memory must be read again.
            verification::update(&self.status, |ledger| ledger.loaded_epoch = None);
        }

        info!("the checkpoint tables on the target are ready");
        self.wait_for_meta(MetaStage::MetaCreated).await?;
        Ok(removes || !has_started)
    }

    /// Returns the target's profile, completed with the probes that need the meta tables.
    async fn complete_profile(&self, context: &SubtaskContext) -> Result<Arc<Profile>, Failure> {
        let mut profile = Arc::clone(&context.profile);
        if profile.load_data.is_none() {
            let address = self.watched_address(&context.subtask);
            let schema = &context.subtask.meta_schema;
            let probed = probe_rows(&address, schema, &self.task, Arc::make_mut(&mut profile)).await;
            probed.map_err(|e| self.target_error(&e))?;
            self.status.set_target_profile(profile.to_string());
        }
        Ok(profile)
    }

    /// Asks the leader to record that the creation of the meta tables has reached `stage`, and waits until an
    /// assignment confirms it.
    pub(super) async fn wait_for_meta(&self, stage: MetaStage) -> Result<(), Failure> {
        self.status.set_meta_wanted(stage);
        let mut desired = self.changes.clone();
        let seen = desired.wait_for(|d| d.as_ref().is_some_and(|d| d.meta as i32 >= stage as i32)).await;
        self.status.set_meta_wanted(MetaStage::MetaNone);
        match seen {
            Ok(_) => Ok(()),
            Err(_) => Err(Failure::internal(
                "the subtask was unassigned while it waited for the leader to record the state of its \
                 checkpoint tables",
            )),
        }
    }

    /// Creates the meta tables if necessary, takes over the target and selects the next unit from the stored
    /// progress. Returns `None` if the task is finished.
    pub(super) async fn select_unit(
        &self,
        context: &mut SubtaskContext,
    ) -> Result<Option<(SelectedUnit, Attachment, ResumeState)>, Failure> {
        let may_load = context.subtask.task_mode != TaskMode::Incremental;
        let connect_early = async {
            if may_load {
                context.target_connection.preconnect().await;
            }
            pending().await
        };
        let is_first = tokio::select! {
            biased;
            is_first = Box::pin(self.ensure_meta_tables(context)) => is_first? && may_load,
            never = Box::pin(connect_early) => never,
        };

        if context.profile.ddl == DdlTracking::Jobs {
            // On TiDB, the takeover needs the server's row size limit, so the profile is completed first.
            context.profile = self.complete_profile(context).await?;
        }

        let first_load = async {
            if !is_first || DmTables::read_at_first_start(context).await?.checkpoint.is_some() {
                return Ok(None);
            }
            // On a first start, the main stream has no progress to read, so the load takes over the target directly.
            let has_stream = false;
            self.take_over_for_load(context, has_stream).await.map(Some)
        };
        let (profile, first_load) =
            tokio::join!(Box::pin(self.complete_profile(context)), Box::pin(first_load));
        context.profile = profile?;
        if let Some((attachment, resume)) = first_load? {
            if resume.checkpoint.is_some() {
                let message = "cannot start the load: a checkpoint for this source was written to the target concurrently";
                return Err(Failure::internal(message).retry_policy(RetryPolicy::Retry));
            }
            return Ok(Some((SelectedUnit::load(None), attachment, resume)));
        }

        let (attachment, resume) = self.take_over_main_stream(context).await?;
        if resume.is_sealed {
            attachment.close().await.map_err(|e| self.target_error(&e))?;
            return Err(sealed_failure(&context.subtask));
        }

        if context.subtask.task_mode.syncs()
            && let Some(checkpoint) = &resume.checkpoint
        {
            let previous_ids = Box::pin(find_previous_ids(context, checkpoint)).await?;
            context.identity.set_previous_ids(previous_ids);
        }

        let context = &*context;
        if let Some(load) = &resume.load {
            Box::pin(compact_finished_load(context, &attachment, load)).await?;
        }

        // A task that only loads has nothing left to run.
        let is_loading = has_unfinished_load(&resume);
        if resume.checkpoint.is_some() && !is_loading && !context.subtask.task_mode.syncs() {
            self.status.set_unit(Some(UnitKind::Load));
            let copied = match context.subtask.task_mode {
                TaskMode::Full => check_added_tables(context, &resume)
                    .await
                    .and_then(|_| report_finished_load(context, &resume)),
                _ => Ok(()),
            };
            attachment.close().await.map_err(|e| self.target_error(&e))?;
            return copied.map(|()| None);
        }

        let added = Box::pin(check_added_tables(context, &resume)).await?;
        let has_stream = resume.checkpoint.is_some() || context.subtask.task_mode == TaskMode::Incremental;
        if has_stream && added.is_none() && !is_loading {
            return Ok(Some((SelectedUnit::sync(sync_unit()), attachment, resume)));
        }

        // A checkpoint of DM means that DM has already loaded this source.
        if !has_stream && DmTables::read_at_first_start(context).await?.checkpoint.is_some() {
            if !context.subtask.task_mode.syncs() {
                let message = "cannot run a full load: DM has already loaded and replicated this source in a task with \
                 the same name";
                return Err(Failure::new(Code::DmCheckpointUnusable, message).workaround(
                    "To continue from DM's checkpoint, set `task-mode: all`. To load the tables \
                     again, empty them on the target, then run `start-task --remove-meta`.",
                ));
            }
            return Ok(Some((SelectedUnit::sync(Box::new(SyncUnit)), attachment, resume)));
        }

        // The load needs other lanes than the main stream, so it takes over the target again.
        if let Err(error) = attachment.close().await {
            warn!(%error, "cannot close the target connections before the load");
        }
        let (attachment, resume) = self.take_over_for_load(context, has_stream).await?;
        Ok(Some((SelectedUnit::load(added), attachment, resume)))
    }
}

fn sync_unit() -> Box<dyn Unit> {
    #[cfg(feature = "simulation")]
    if let Some(simulated) = dm_worker_core::simulation::simulated_source() {
        return (simulated.unit)();
    }
    Box::new(SyncUnit)
}
