//! Takes over the target for a unit, or only to fence earlier writers.
use dm_proto::{UnitKind, error::Code};
use dm_table_state::Ledger;
use dm_target::{Attachment, LOAD_STREAM, ResumeState, TargetSpec};
use dm_worker_core::{
    checkpoint::{DmTables, TransformCheck, restore_lookalikes},
    context::{SubtaskContext, lane_count, target_spec},
    guards::{damage, unlogged_copy::distrust_other_target},
    status::NeededBinlog,
    unit::UnitEnd,
    verification,
};
use dm_worker_db::failure::Failure;
use dm_worker_load::{has_unfinished_load, record_copied_rows};
use tracing::warn;

use super::Attempt;

/// The queue space for each reader of a load. A lane idles unless its next batch is queued while it writes one.
const QUEUE_BYTES_PER_READER: usize = 2 << 20;

impl Attempt {
    /// Takes over the target only to fence earlier writers, then closes the connections.
    ///
    /// A paused subtask runs no unit that would do so. The source's previous worker, if partitioned from the
    /// masters, could keep writing while the task is reported as paused. So could a commit of this worker
    /// that was in flight when its connection was lost.
    pub(crate) async fn fence(self) -> Result<UnitEnd, Failure> {
        let Some(attachment) = self.until_drained(self.take_over_again()).await? else {
            return Ok(UnitEnd::Drained);
        };

        // This attachment has sent nothing that could arrive late, so no further fencing is needed.
        self.takeovers.settle();
        if let Err(error) = attachment.close().await {
            warn!(%error, "cannot close the target connections after a takeover");
        }
        Ok(UnitEnd::Drained)
    }

    /// Takes over the target for fencing. If the last takeover was in this epoch and its connections did not
    /// close gracefully, reuses its parameters, so that the source need not be reachable.
    async fn take_over_again(&self) -> Result<Attachment, Failure> {
        let known = self.takeovers.unsettled().filter(|spec| spec.epoch == self.desired.epoch);
        let (attachment, _) = match known {
            Some(spec) => self.take_over(self.with_current_login(spec)?).await?,
            None => {
                self.status.set_unit(Some(UnitKind::Check));
                self.take_over_main_stream(&self.build_context().await?).await?
            }
        };
        Ok(attachment)
    }

    /// Returns the parameters of an earlier takeover with the password and TLS settings that its account has now.
    fn with_current_login(&self, mut spec: TargetSpec) -> Result<TargetSpec, Failure> {
        let current = self.watched_address(&self.parse_configs()?.subtask);
        let earlier = &mut spec.address;
        if earlier.host == current.host && earlier.port == current.port && earlier.user == current.user {
            earlier.password = current.password;
            earlier.tls = current.tls;
            earlier.allows_cleartext = current.allows_cleartext;
        }
        Ok(spec)
    }

    /// Takes over the target for a load. Its lanes also serve the stream, unless it reads dump files.
    pub(super) async fn take_over_for_load(
        &self,
        context: &SubtaskContext,
        has_stream: bool,
    ) -> Result<(Attachment, ResumeState), Failure> {
        let mut spec = target_spec(context);
        spec.loads = true;

        let writers = lane_count(context.subtask.loader.pool_size);
        spec.lanes = if has_stream { spec.lanes.max(writers) } else { writers };
        let readers = context.subtask.max_readers().min(writers) as usize;
        spec.limits.queue_bytes = spec.limits.queue_bytes.max(readers * QUEUE_BYTES_PER_READER);

        if context.subtask.task_mode.reads_files() && !has_stream {
            spec.stream = LOAD_STREAM;
            // Tables are loaded in any order, and the dump is already consistent, so foreign keys are not checked.
            spec.foreign_key_checks = false;
        }
        self.take_over_with_rules(context, spec).await
    }

    /// Takes over the target for binlog replication. If there is a checkpoint, records in the status which
    /// part of the binlog the subtask still needs.
    pub(super) async fn take_over_main_stream(
        &self,
        context: &SubtaskContext,
    ) -> Result<(Attachment, ResumeState), Failure> {
        let (attachment, resume) = self.take_over_with_rules(context, target_spec(context)).await?;
        if let Some(checkpoint) = &resume.checkpoint {
            self.status.set_needed_binlog(NeededBinlog::after(&resume.executed, &checkpoint.source_identity));
            restore_lookalikes(context, checkpoint);
            record_copied_rows(context, &resume);
            self.set_loaded(context, !has_unfinished_load(&resume));
            verification::start_reporting(context);
        }
        Ok((attachment, resume))
    }

    /// Takes over the target, and fails unless the task may run with its `transform`. Whatever writes rows, including the
    /// repair of a paused task, starts from such a takeover.
    async fn take_over_with_rules(
        &self,
        context: &SubtaskContext,
        spec: TargetSpec,
    ) -> Result<(Attachment, ResumeState), Failure> {
        let (attachment, resume) = self.take_over(spec).await?;
        let checking = async {
            self.store_transform(context, &attachment, &resume).await?;
            match &resume.server_of_unlogged_copy {
                Some(server) => distrust_other_target(context, &attachment, server).await,
                None => Ok(()),
            }
        };
        if let Err(failure) = Box::pin(checking).await {
            if let Err(error) = attachment.close().await {
                warn!(%error, "cannot close the target connections after a takeover");
            }
            return Err(failure);
        }
        Ok((attachment, resume))
    }

    /// Stores the task's `transform` in the checkpoint if it is new, or has changed in a way that the target allows.
    async fn store_transform(
        &self,
        context: &SubtaskContext,
        attachment: &Attachment,
        resume: &ResumeState,
    ) -> Result<(), Failure> {
        let check = TransformCheck {
            subtask: &context.subtask,
            source: &context.source,
            stored: resume.transform.as_deref(),
            has_progress: resume.checkpoint.is_some() || resume.load.is_some(),
        };
        let Some(change) = check.find_change().await? else { return Ok(()) };

        // Stored rules could not simply be removed again, as the advice says.
        let is_about_to_copy = !check.has_progress && !context.subtask.transform.is_reversed;
        if is_about_to_copy && DmTables::read_at_first_start(context).await?.checkpoint.is_some() {
            let message = "cannot apply `transform`: DM has already copied this source's tables without it";
            return Err(Failure::new(Code::TransformChanged, message).workaround(
                "Remove `transform`, or drop the copied tables on the target, then run `start-task --remove-meta`.",
            ));
        }

        let record = change.confirm().await?;
        attachment.store_transform(&record).await.map_err(|e| self.target_error(&e))
    }

    /// Takes over the target and records the takeover. If the target has a record that rows may be wrong,
    /// reports it and keeps `synced` false.
    async fn take_over(&self, spec: TargetSpec) -> Result<(Attachment, ResumeState), Failure> {
        // The permission to take the target back from another cluster applies once, so it is not part of the `spec`
        // that is kept for later takeovers.
        let mut allowed = spec.clone();
        allowed.former_clusters.extend(self.reclaimable_cluster());
        allowed.address.activity = self.status.target_activity.clone();
        allowed.witness = self.takeovers.witness();

        let (attachment, resume) = Attachment::take_over(allowed).await.map_err(|e| self.target_error(&e))?;
        self.takeovers.add(spec, &attachment);

        if resume.has_lost_commits {
            warn!(executed = %resume.executed, "the target has lost commits; continuing from what it has");
            verification::update(&self.status, Ledger::record_target_rewind);
        }
        if let Some(record) = &resume.damage {
            damage::restore_damage(&self.status, record);
        }
        Ok((attachment, resume))
    }

    /// Returns the other cluster that took over the target, if the operator has resumed the task since.
    pub(super) fn reclaimable_cluster(&self) -> Option<String> {
        let serial = self.changes.borrow().as_ref().map_or(self.desired.resume_serial, |d| d.resume_serial);
        self.takeovers.reclaimable_cluster(serial)
    }
}
