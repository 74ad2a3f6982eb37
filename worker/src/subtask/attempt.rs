//! One attempt of a subtask: reads the configuration, takes over the target and runs the units.
mod select_unit;
mod takeover;

use std::{sync::Arc, time::Instant};

use dm_proto::{
    UnitKind,
    config::{SourceConfig, SubtaskConfig, TaskConfig, TaskMode},
    worker::{DefinitionRequest, DefinitionResponse, MetaStage, Stage},
};
use dm_target::{Attachment, Profile, ResumeState, TargetAddress, TargetError, probe};
use dm_worker_core::{
    checkpoint::{BaseStream, complete_reload_advice},
    context::{ApplyGate, Process, RetryHints, SubtaskContext, target_address},
    desired::DesiredSubtask,
    guards::roles::ensure_target_not_demoted,
    status::{HostNames, SubtaskStatus, TableOrigin},
    target_server::target_failure,
    unit::{Unit, UnitEnd},
    verification,
};
use dm_worker_db::{
    connection::SharedConnection,
    failure::{Failure, RetryPolicy},
    server::ServerInfo,
    source::{self, check_start_time_allowed},
};
use dm_worker_diff::{LoadedSubtask, initial_background_state};
use dm_worker_healing as healing;
use dm_worker_load::{LoadUnit, Reload, dump, has_unfinished_load, read_other_origins, read_target_history};
use dm_worker_sync::{SyncUnit, edit_definition, run_stream};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::{
    guarded_run::{run_with_guards, start_watch},
    takeovers::TakeoverHistory,
};
use crate::advice;

/// The inputs of one attempt.
pub(super) struct Attempt {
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

/// The parsed configuration files of an attempt.
pub(super) struct Configs {
    pub source: Arc<SourceConfig>,
    pub task: TaskConfig,
    pub subtask: Arc<SubtaskConfig>,
}

/// The unit that an attempt runs next.
struct SelectedUnit {
    kind: UnitKind,
    unit: Box<dyn Unit>,
}

impl SelectedUnit {
    fn load(added: Option<BaseStream>) -> Self {
        Self { kind: UnitKind::Load, unit: Box::new(LoadUnit { added, run_stream }) }
    }

    fn sync(unit: Box<dyn Unit>) -> Self {
        Self { kind: UnitKind::Sync, unit }
    }
}

impl Attempt {
    /// Runs the units until the work is finished, drained or failed.
    pub(super) async fn run(self) -> Result<UnitEnd, Failure> {
        match Box::pin(self.run_units()).await {
            Err(failure) if failure.repair.is_some() => {
                let Configs { source, subtask, .. } = self.parse_configs()?;
                Err(advice::with_grant_statements(failure, &source, &subtask).await)
            }
            end => end.map_err(|failure| self.retry_if_unclassified(failure)),
        }
    }

    /// Makes an error of unknown cause retryable for a limited time. The next attempt takes over the target and reads what
    /// is applied, because the failed request may have committed.
    fn retry_if_unclassified(&self, mut failure: Failure) -> Failure {
        if !failure.is_unclassified {
            return failure;
        }

        failure.is_unclassified = false;
        if !self.retry_hints.retries_unclassified_error(failure.stop_point.as_deref(), Instant::now()) {
            return failure;
        }

        Failure { stop_point: None, tables: None, ..failure }
            .retry_policy(RetryPolicy::Unreachable)
            .workaround(
                "If the error persists for a minute, the task pauses. The server's log may show its cause.",
            )
    }

    async fn run_units(&self) -> Result<UnitEnd, Failure> {
        self.status.set_unit(Some(UnitKind::Check));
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

        match self.run_selected_units(&context, unit, attachment, resume).await {
            Err(failure) => Box::pin(self.heal(&context, failure)).await,
            end => end,
        }
    }

    /// Lets the next attempt rebuild the tables that have caused a failure. Returns the failure if that is no remedy.
    async fn heal(&self, context: &SubtaskContext, failure: Failure) -> Result<UnitEnd, Failure> {
        let failure = self.retry_if_unclassified(failure);
        if let Err(error) = self.until_drained(healing::confirm_rejected_statement(context, &failure)).await {
            warn!(%error, "cannot check the definitions of the tables of a rejected statement");
        }

        let tables = healing::tables_to_rebuild(context, &failure)?;
        if tables.is_empty() {
            return Err(failure);
        }

        let rebuilding = async {
            let (attachment, resume) = self.take_over_main_stream(context).await?;
            let recorded =
                Box::pin(healing::rebuild_tables(context, &attachment, &resume, &tables, failure)).await;
            recorded.and(attachment.close().await.map_err(|e| self.target_error(&e)))
        };
        match self.until_drained(rebuilding).await? {
            Some(()) => Ok(UnitEnd::Restart),
            None => Ok(UnitEnd::Drained),
        }
    }

    /// Runs `unit`, and the units that follow it.
    async fn run_selected_units(
        &self,
        context: &SubtaskContext,
        unit: SelectedUnit,
        attachment: Attachment,
        resume: ResumeState,
    ) -> Result<UnitEnd, Failure> {
        let mut end = self.run_unit(context, unit, attachment, resume).await?;

        // A sync unit follows a load. A unit that has switched from GTIDs to positions runs again.
        while end == UnitEnd::Restart || (end == UnitEnd::Finished && context.subtask.task_mode.syncs()) {
            let Some((attachment, resume)) = self.until_drained(self.take_over_main_stream(context)).await?
            else {
                return Ok(UnitEnd::Drained);
            };
            let unit = if has_unfinished_load(&resume) {
                SelectedUnit::load(None)
            } else {
                SelectedUnit::sync(Box::new(SyncUnit))
            };
            end = self.run_unit(context, unit, attachment, resume).await?;
        }

        if end == UnitEnd::Finished {
            verification::start_reporting(context);
        }
        Ok(end)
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

    pub(super) fn parse_configs(&self) -> Result<Configs, Failure> {
        let source = Arc::new(SourceConfig::parse(&self.desired.source_config)?);
        let task = TaskConfig::parse(&self.desired.task_config)?;
        let subtask = Arc::new(self.desired.subtask_config(&task, &self.source_id)?.with_source(&source));
        Ok(Configs { source, task, subtask })
    }

    /// Returns the target's address for connections whose lock waits block the subtask.
    fn watched_address(&self, subtask: &SubtaskConfig) -> TargetAddress {
        TargetAddress { activity: self.status.target_activity.clone(), ..target_address(subtask) }
    }

    /// Builds the context from the configuration, the source's identity and the target's profile.
    async fn build_context(&self) -> Result<SubtaskContext, Failure> {
        let Configs { source, task, subtask } = self.parse_configs()?;
        check_start_time_allowed(subtask.task_mode, &self.desired.start_time)?;

        self.status.verification.update(|ledger| ledger.heals = subtask.diff.auto_repair);
        if subtask.task_mode.syncs() {
            self.status.set_background(initial_background_state(&subtask));
        }
        let is_after_switch = self.desired.start_position.is_some();
        self.status.set_host_names(is_after_switch.then(|| HostNames::new(&source.from, &subtask.target)));

        let identity = self.read_source_identity(&source).await?;
        ensure_target_not_demoted(&subtask, &self.status).await?;
        let profile = self.target_profile(&subtask).await?;

        self.status.table_list.set_origin(TableOrigin {
            subtask: Arc::clone(&subtask),
            source_version: identity.version.clone(),
            target_version: profile.version.clone(),
        });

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
            read_target_history,
            read_other_origins,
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

        // The cached profile is removed even if it is not used.
        let found = match self.process.profile_cache.take(subtask) {
            Some(profile) if self.desired.meta == MetaStage::MetaNone => Ok(profile),
            _ => probe(&self.watched_address(subtask), &subtask.meta_schema, &self.task).await,
        };

        let profile = found.map_err(|e| self.target_error(&e))?;
        self.status.set_target_profile(profile.to_string());
        Ok(Arc::new(profile))
    }

    async fn read_source_identity(&self, source: &SourceConfig) -> Result<ServerInfo, Failure> {
        #[cfg(feature = "simulation")]
        if let Some(simulated) = dm_worker_core::simulation::simulated_source() {
            return Ok((simulated.identity)(&self.source_id));
        }
        let mut conn = source::connect(source).await?;
        let identity = ServerInfo::of_source(&mut conn).await?;
        // The connection only read, so a failure to close it is harmless.
        let _ = conn.disconnect().await;
        Ok(identity)
    }

    /// Takes over the target to show or change a stored table definition. No unit may be running.
    pub(super) async fn handle_definition_request(
        self,
        request: DefinitionRequest,
    ) -> Result<DefinitionResponse, Failure> {
        let context = self.build_context().await?;
        let (attachment, resume) = self.take_over_main_stream(&context).await?;
        let edited = edit_definition(&context, &attachment, &resume, &request).await;
        let closed = attachment.close().await.map_err(|e| self.target_error(&e));
        let text = edited?;
        closed.map(|()| DefinitionResponse { text, ..DefinitionResponse::default() })
    }

    /// Finds the tables that a reload would empty. It only reads, so a unit may be running.
    pub(super) async fn plan_reload(
        &self,
        request: &DefinitionRequest,
    ) -> Result<(SubtaskContext, Reload), Failure> {
        let context = self.build_context().await?;
        let reload = Reload::plan(&context, &request.tables, &request.confirmed_tables).await?;
        Ok((context, reload))
    }

    /// Takes over the target to record a reload, which the next attempt executes. No unit may be running.
    pub(super) async fn record_reload(
        &self,
        context: &SubtaskContext,
        reload: &Reload,
    ) -> Result<(), Failure> {
        let (attachment, resume) = self.take_over_main_stream(context).await?;
        let mut recorded = Box::pin(Reload::discard_unexecuted_ddl(context, &attachment, &resume)).await;
        if recorded.is_ok() {
            recorded = reload.record(context, &attachment, &resume).await;
        }
        if recorded.is_ok() {
            // The tables await a load, so even a paused subtask must not look synced.
            self.status.set_unit(Some(UnitKind::Load));
            self.set_loaded(context, false);
        }
        recorded.and(attachment.close().await.map_err(|e| self.target_error(&e)))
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

        let streams = kind == UnitKind::Sync
            || resume.checkpoint.is_some()
            || context.subtask.task_mode == TaskMode::All;
        let starting = async {
            if context.subtask.diff.auto_repair {
                healing::prepare(context).await?;
            }
            start_watch(context, streams).await
        };
        let watch = match self.until_drained(Box::pin(starting)).await {
            Ok(watch) => watch.flatten(),
            Err(failure) => {
                if let Err(error) = attachment.close().await {
                    warn!(%error, "cannot close the target connections after the unit failed to start");
                }
                return Err(failure);
            }
        };

        // Clear the failure before setting the stage. In the other order, a report could show a running task with the
        // previous error, which fails `resume-task`.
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
                let is_loaded = self.loaded.borrow().is_some();
                Err(complete_reload_advice(failure, context, is_loaded).await)
            }
            end => end,
        }
    }

    /// Tells the subtask's diffs whether its tables are completely loaded.
    fn set_loaded(&self, context: &SubtaskContext, is_loaded: bool) {
        // This copy of the context outlives the attempt, and a paused or finished subtask must hold no connection. So
        // the copy does not share the attempt's connection.
        let context = context.with_own_connection();
        let loaded = if is_loaded {
            Some(Arc::new(LoadedSubtask { desired: self.desired.clone(), context }))
        } else {
            None
        };
        self.loaded.send_replace(loaded);
    }

    fn target_error(&self, error: &TargetError) -> Failure {
        target_failure(&self.process, &self.task, &self.source_id, error)
    }
}
