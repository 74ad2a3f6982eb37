//! One attempt of a subtask: reads the configuration, takes over the target and runs the units.
use std::{future::pending, sync::Arc};

use dm_proto::{
    UnitKind,
    config::{SourceConfig, SubtaskConfig, TaskConfig, TaskMode},
    error::Code,
    worker::{DefinitionRequest, MetaStage, Stage},
};
use dm_target::{
    Attachment, DdlTracking, LOAD_STREAM, Profile, ResumeState, TargetAddress, TargetError, TargetSpec,
    create_meta, foreign_owner, probe, probe_rows, remove_meta,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::{
    drain::sealed_failure,
    guarded_run::{run_with_guards, start_watch},
    takeovers::TakeoverHistory,
};
use crate::{
    advice,
    checkpoint::{DmTables, lookalikes::restore_lookalikes, reload_advice::append_tables_to_reload},
    connection::SharedConnection,
    context::{ApplyGate, Process, RetryHints, SubtaskContext, lane_count, target_address, target_spec},
    desired::DesiredSubtask,
    failure::{Failure, RetryPolicy},
    guards::damage,
    source::{self, SourceIdentity, check_start_time_allowed},
    status::{NeededBinlog, SubtaskStatus},
    target::errors::target_failure,
    unit::{
        Unit, UnitEnd,
        added::check_added_tables,
        diff::LoadedSubtask,
        dump::dump,
        load::LoadUnit,
        sync::{SyncUnit, edit_definition},
    },
    verification,
};

/// The inputs of one attempt.
pub struct Attempt {
    pub process: Arc<Process>,
    pub source_id: String,
    pub task: String,
    pub desired: DesiredSubtask,
    /// The desired state as it changes while the attempt runs.
    pub changes: watch::Receiver<Option<DesiredSubtask>>,
    pub status: Arc<SubtaskStatus>,
    pub takeovers: Arc<TakeoverHistory>,
    pub retry_hints: Arc<RetryHints>,
    pub apply_gate: Arc<ApplyGate>,
    /// Receives the context whenever the subtask's tables are ready for a diff, and `None` during a load.
    pub loaded: watch::Sender<Option<Arc<LoadedSubtask>>>,
    pub drain: CancellationToken,
}

/// The unit that an attempt runs next.
struct SelectedUnit {
    kind: UnitKind,
    unit: Box<dyn Unit>,
}

impl SelectedUnit {
    fn load(unit: LoadUnit) -> Self {
        Self { kind: UnitKind::Load, unit: Box::new(unit) }
    }

    fn sync(unit: Box<dyn Unit>) -> Self {
        Self { kind: UnitKind::Sync, unit }
    }
}

impl Attempt {
    /// Runs the units until the work is finished, drained or failed.
    pub async fn run(self) -> Result<UnitEnd, Failure> {
        match Box::pin(self.run_units()).await {
            Err(failure) if failure.repair.is_some() => {
                let (source, _, subtask) = self.parse_configs()?;
                Err(advice::with_grant_statements(failure, &source, &subtask).await)
            }
            end => end,
        }
    }

    async fn run_units(&self) -> Result<UnitEnd, Failure> {
        let Some(mut context) = self.until_drained(self.build_context()).await? else {
            return Ok(UnitEnd::Drained);
        };
        if context.subtask.task_mode == TaskMode::Dump {
            return self.dump(&context).await;
        }
        let Some(chosen) = self.until_drained(Box::pin(self.select_unit(&mut context))).await? else {
            return Ok(UnitEnd::Drained);
        };
        // A finished load-only task is not repeated by later attempts.
        let Some((unit, attachment, resume)) = chosen else { return Ok(UnitEnd::Finished) };
        let was_load = unit.kind == UnitKind::Load;
        let end = self.run_unit(&context, unit, attachment, resume).await?;
        if end == UnitEnd::Finished && !context.subtask.task_mode.syncs() {
            verification::start_reporting(&context);
        }
        if !was_load || end == UnitEnd::Drained || !context.subtask.task_mode.syncs() {
            return Ok(end);
        }
        let Some((attachment, resume)) = self.until_drained(self.take_over_main_stream(&context)).await?
        else {
            return Ok(UnitEnd::Drained);
        };
        self.run_unit(&context, SelectedUnit::sync(Box::new(SyncUnit)), attachment, resume).await
    }

    /// Runs a dump-only task and has the masters record its completion. Skips the dump if they have already
    /// recorded it, for example for a previous worker.
    async fn dump(&self, context: &SubtaskContext) -> Result<UnitEnd, Failure> {
        self.status.set_unit(Some(UnitKind::Dump));
        if self.desired.meta == MetaStage::MetaNone {
            if dump(context).await? == UnitEnd::Drained {
                return Ok(UnitEnd::Drained);
            }
            let Some(()) = self.until_drained(self.wait_for_meta(MetaStage::MetaCreating)).await? else {
                return Ok(UnitEnd::Drained);
            };
        }
        Ok(UnitEnd::Finished)
    }

    /// Takes over the target only to fence earlier writers, then closes the connections.
    ///
    /// A paused subtask runs no unit that would do so. The source's previous worker, if partitioned from the
    /// masters, could keep writing while the task is reported as paused. So could a commit of this worker
    /// that was in flight when its connection was lost.
    pub async fn fence(self) -> Result<UnitEnd, Failure> {
        let Some(attachment) = self.until_drained(self.take_over_again()).await? else {
            return Ok(UnitEnd::Drained);
        };
        // This attachment has sent nothing that could arrive late.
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
        let taken = match known {
            Some(spec) => self.take_over(spec).await,
            None => self.take_over_main_stream(&self.build_context().await?).await,
        };
        Ok(taken?.0)
    }

    /// Runs `work`, or cancels it and returns `None` if the attempt must drain. The preparation of a unit is
    /// safe to cancel, because the next takeover cleans up after it.
    async fn until_drained<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<Option<T>, Failure> {
        tokio::select! {
            done = work => done.map(Some),
            () = self.drain.cancelled() => Ok(None),
        }
    }

    fn parse_configs(&self) -> Result<(Arc<SourceConfig>, TaskConfig, Arc<SubtaskConfig>), Failure> {
        let source = Arc::new(SourceConfig::parse(&self.desired.source_config)?);
        let task = TaskConfig::parse(&self.desired.task_config)?;
        let subtask = Arc::new(self.desired.subtask_config(&task, &self.source_id)?.with_source(&source));
        Ok((source, task, subtask))
    }

    /// Returns the target's address for connections whose lock waits block the subtask.
    fn watched_address(&self, subtask: &SubtaskConfig) -> TargetAddress {
        TargetAddress { activity: self.status.target_activity.clone(), ..target_address(subtask) }
    }

    /// Builds the context from the configuration, the source's identity and the target's profile.
    async fn build_context(&self) -> Result<SubtaskContext, Failure> {
        self.status.set_unit(Some(UnitKind::Check));
        let (source, task, subtask) = self.parse_configs()?;
        check_start_time_allowed(subtask.task_mode, &self.desired.start_time)?;
        let identity = self.read_source_identity(&source).await?;
        let profile = self.target_profile(&subtask).await?;
        let (cluster_id, former_clusters) = self.process.clusters();
        Ok(SubtaskContext {
            process: Arc::clone(&self.process),
            cluster_id,
            former_clusters,
            epoch: self.desired.epoch,
            source_id: self.source_id.clone(),
            task: self.task.clone(),
            source,
            target_connection: SharedConnection::new(subtask.target.clone())
                .with_activity(self.status.target_activity.clone()),
            subtask,
            identity,
            profile,
            other_subtasks: task.subtasks.iter().filter(|s| s.source_id != self.source_id).cloned().collect(),
            status: Arc::clone(&self.status),
            retry_hints: Arc::clone(&self.retry_hints),
            apply_gate: Arc::clone(&self.apply_gate),
            desired: self.changes.clone(),
            // A child token, so that a guard can drain the unit.
            drain: self.drain.child_token(),
        })
    }

    /// Probes the target's features and publishes them in the status. A first start reuses the result of a
    /// recent pre-check, and a dump-only task gets the default profile.
    async fn target_profile(&self, subtask: &SubtaskConfig) -> Result<Arc<Profile>, Failure> {
        if subtask.task_mode == TaskMode::Dump {
            // The target of a dump-only task may not exist.
            return Ok(Arc::default());
        }
        let checked = self.process.profile_cache.take(subtask);
        let found = match checked.filter(|_| self.desired.meta == MetaStage::MetaNone) {
            Some(profile) => Ok(profile),
            None => probe(&self.watched_address(subtask), &subtask.meta_schema, &self.task).await,
        };
        let profile = found.map_err(|e| self.target_error(&e))?;
        self.status.set_target_profile(profile.to_string());
        Ok(Arc::new(profile))
    }

    async fn read_source_identity(&self, source: &SourceConfig) -> Result<SourceIdentity, Failure> {
        #[cfg(feature = "simulation")]
        if let Some(simulated) = crate::simulation::simulated_source() {
            return Ok((simulated.identity)(&self.source_id));
        }
        let mut conn = source::connect(source).await?;
        let identity = SourceIdentity::read(&mut conn).await?;
        // The connection only read, so a failure to close it is harmless.
        let _ = conn.disconnect().await;
        Ok(identity)
    }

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
            remove_meta(&spec).await.map_err(|e| self.target_error(&e))?;
        }
        info!("the checkpoint tables on the target are ready");
        self.wait_for_meta(MetaStage::MetaCreated).await?;
        Ok(removes || !has_started)
    }

    /// Returns the target's profile, completed with the probes that need the meta tables.
    async fn complete_profile(&self, context: &SubtaskContext) -> Result<Arc<Profile>, Failure> {
        let mut profile = Arc::clone(&context.profile);
        if profile.load_data.is_none() {
            let (address, schema) = (self.watched_address(&context.subtask), &context.subtask.meta_schema);
            let probed = probe_rows(&address, schema, &self.task, Arc::make_mut(&mut profile)).await;
            probed.map_err(|e| self.target_error(&e))?;
            self.status.set_target_profile(profile.to_string());
        }
        Ok(profile)
    }

    /// Asks the leader to record that the creation of the meta tables has reached `stage`, and waits until an
    /// assignment confirms it.
    async fn wait_for_meta(&self, stage: MetaStage) -> Result<(), Failure> {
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
    async fn select_unit(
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
            // The takeover needs this server's row size limit.
            context.profile = self.complete_profile(context).await?;
        }
        let first_load = async {
            if !is_first || DmTables::read(context, true).await?.checkpoint.is_some() {
                return Ok(None);
            }
            // On a first start, the main stream has no progress to read.
            self.take_over_load_stream(context).await.map(Some)
        };
        let (profile, first_load) =
            tokio::join!(Box::pin(self.complete_profile(context)), Box::pin(first_load));
        context.profile = profile?;
        let context = &*context;
        if let Some((attachment, resume)) = first_load? {
            if resume.checkpoint.is_some() {
                return Err(Failure::internal("cannot start the load: a checkpoint for this source was written to the target concurrently").retry_policy(RetryPolicy::Retry));
            }
            return Ok(Some((SelectedUnit::load(LoadUnit { added: None }), attachment, resume)));
        }
        let (attachment, resume) = self.take_over_main_stream(context).await?;
        if resume.is_sealed {
            attachment.close().await.map_err(|e| self.target_error(&e))?;
            return Err(sealed_failure(&context.subtask));
        }
        if resume.checkpoint.is_some() && !context.subtask.task_mode.syncs() {
            self.status.set_unit(Some(UnitKind::Load));
            let copied = match context.subtask.task_mode {
                TaskMode::Full => check_added_tables(context, &resume).await.map(drop),
                _ => Ok(()),
            };
            attachment.close().await.map_err(|e| self.target_error(&e))?;
            return copied.map(|()| None);
        }
        let added = Box::pin(check_added_tables(context, &resume)).await?;
        let follows = resume.checkpoint.is_some() || context.subtask.task_mode == TaskMode::Incremental;
        if follows && added.is_none() {
            return Ok(Some((SelectedUnit::sync(sync_unit()), attachment, resume)));
        }
        // A checkpoint of DM means that DM has already loaded this source.
        if !follows && DmTables::read(context, true).await?.checkpoint.is_some() {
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
        // The load comes first, on its own lanes.
        if let Err(error) = attachment.close().await {
            warn!(%error, "cannot close the target connections before the load");
        }
        let (attachment, resume) = self.take_over_load_stream(context).await?;
        Ok(Some((SelectedUnit::load(LoadUnit { added }), attachment, resume)))
    }

    /// Takes over the target for the full load, with `pool-size` lanes and without foreign key checks.
    async fn take_over_load_stream(
        &self,
        context: &SubtaskContext,
    ) -> Result<(Attachment, ResumeState), Failure> {
        let mut spec = target_spec(context);
        spec.stream = LOAD_STREAM;
        spec.lanes = lane_count(context.subtask.loader.pool_size);
        // Tables are loaded in any order, and the snapshot is already consistent.
        spec.foreign_key_checks = false;
        self.take_over(spec).await
    }

    /// Takes over the target for binlog replication. If there is a checkpoint, records in the status which
    /// part of the binlog the subtask still needs.
    async fn take_over_main_stream(
        &self,
        context: &SubtaskContext,
    ) -> Result<(Attachment, ResumeState), Failure> {
        let taken = self.take_over(target_spec(context)).await?;
        if let Some(checkpoint) = &taken.1.checkpoint {
            self.status
                .set_needed_binlog(NeededBinlog::after(&taken.1.executed, &checkpoint.source_identity));
            restore_lookalikes(context, checkpoint);
            self.set_loaded(context, taken.1.load.as_ref().is_none_or(|load| load.finished));
            verification::start_reporting(context);
        }
        Ok(taken)
    }

    /// Takes over the target and records the takeover. If the target has a record that rows may be wrong,
    /// reports it and keeps `synced` false.
    async fn take_over(&self, spec: TargetSpec) -> Result<(Attachment, ResumeState), Failure> {
        // The permission applies once, so it is not part of the `spec` that is kept for later takeovers.
        let mut allowed = spec.clone();
        allowed.former_clusters.extend(self.reclaimable_cluster());
        allowed.address.activity = self.status.target_activity.clone();
        let taken = Attachment::take_over(allowed).await.map_err(|e| self.target_error(&e))?;
        self.takeovers.add(spec, &taken.0);
        if let Some(record) = &taken.1.damage {
            damage::restore_damage(&self.status, record);
        }
        Ok(taken)
    }

    /// Returns the other cluster that took over the target, if the operator has resumed the task since.
    fn reclaimable_cluster(&self) -> Option<String> {
        let serial = self.changes.borrow().as_ref().map_or(self.desired.resume_serial, |d| d.resume_serial);
        self.takeovers.reclaimable_cluster(serial)
    }

    /// Takes over the target to show or change a stored table definition. No unit may be running.
    pub async fn handle_definition_request(self, request: DefinitionRequest) -> Result<String, Failure> {
        let unit = self.status.unit();
        let context = self.build_context().await;
        self.status.set_unit(unit);
        let context = context?;
        let (attachment, resume) = self.take_over_main_stream(&context).await?;
        let edited = edit_definition(&context, &attachment, &resume, &request).await;
        let closed = attachment.close().await.map_err(|e| self.target_error(&e));
        let text = edited?;
        closed.map(|()| text)
    }

    /// Reports the subtask as running, and runs `unit` under the guards until it ends.
    async fn run_unit(
        &self,
        context: &SubtaskContext,
        SelectedUnit { kind, unit }: SelectedUnit,
        attachment: Attachment,
        resume: ResumeState,
    ) -> Result<UnitEnd, Failure> {
        info!(
            epoch = self.desired.epoch, unit = unit.name(),
            executed = %resume.executed, "unit starts"
        );
        self.status.set_unit(Some(kind));
        self.set_loaded(context, kind == UnitKind::Sync);
        let watch = match self.until_drained(Box::pin(start_watch(context, kind == UnitKind::Sync))).await {
            Ok(watch) => watch.flatten(),
            Err(failure) => {
                if let Err(error) = attachment.close().await {
                    warn!(%error, "cannot close the target connections after the unit failed to start");
                }
                return Err(failure);
            }
        };
        // In the other order, a report could show a running task with the previous error, which fails `resume-task`.
        self.status.set_failure(None);
        self.status.set_stage(Stage::Running);
        if kind == UnitKind::Sync && resume.checkpoint.is_none() {
            verification::start_reporting(context);
        }
        let running = unit.run(context, attachment, resume);
        let end = match watch {
            Some(watch) => Box::pin(run_with_guards(context, watch, running)).await,
            None => running.await,
        };
        if end == Ok(UnitEnd::Finished) {
            self.set_loaded(context, true);
        }
        match end {
            Err(failure) => {
                let failure = advice::with_table_statement(failure, context).await;
                Err(append_tables_to_reload(failure, context).await)
            }
            end => end,
        }
    }

    /// Tells the subtask's diffs whether its tables are completely loaded.
    fn set_loaded(&self, context: &SubtaskContext, is_loaded: bool) {
        // The copy outlives the attempt, and a paused or finished subtask must hold no connection.
        let context = context.with_own_connection();
        let loaded = || Arc::new(LoadedSubtask { desired: self.desired.clone(), context });
        self.loaded.send_replace(is_loaded.then(loaded));
    }

    fn target_error(&self, error: &TargetError) -> Failure {
        target_failure(&self.process, &self.task, &self.source_id, error)
    }
}

fn sync_unit() -> Box<dyn Unit> {
    #[cfg(feature = "simulation")]
    if let Some(simulated) = crate::simulation::simulated_source() {
        return (simulated.unit)();
    }
    Box::new(SyncUnit)
}
