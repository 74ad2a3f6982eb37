//! One attempt: from the files and the servers to a running unit.
use std::{future::pending, sync::Arc, time::Duration};

use dm_proto::{
    config::{SourceConfig, SubtaskConfig, TaskConfig, TaskMode},
    error::{Code, Error},
    worker::{DefinitionRequest, MetaStage, Stage},
};
use dm_target::{
    Attachment, DdlTracking, LOAD_STREAM, Profile, Resume, TargetError, TargetSpec, create_meta,
    foreign_owner, probe, probe_rows, remove_meta,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::take_overs::TakeOvers;
use crate::{
    catalog::Reading,
    context::{Lessons, Process, SubtaskContext, lanes, target_address, target_spec},
    desired::Desired,
    failure::{Failure, Next},
    guards::{Watch, damage},
    source::{self, SourceIdentity, takes_start_time},
    status::{NeededBinlog, SubtaskStatus},
    unit::{
        Unit, UnitEnd,
        added::to_load,
        dump::dump,
        load::LoadUnit,
        reload_advice::with_tables,
        sync::{DmTables, SyncUnit, edit_definition},
        target_failure,
    },
};

/// A pause waits at most this long for the last check of the guards.
const FINAL_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Everything one attempt starts from.
pub struct Attempt {
    pub process: Arc<Process>,
    pub source_id: String,
    pub task: String,
    pub desired: Desired,
    /// The desired state as it changes while the attempt runs.
    pub changes: watch::Receiver<Option<Desired>>,
    pub status: Arc<SubtaskStatus>,
    pub take_overs: Arc<TakeOvers>,
    pub lessons: Arc<Lessons>,
    pub drain: CancellationToken,
}

impl Attempt {
    /// Runs the units until the work is finished, drained or failed.
    pub async fn run(self) -> Result<UnitEnd, Failure> {
        let Some(mut context) = self.until_drained(self.prepare()).await? else {
            return Ok(UnitEnd::Drained);
        };
        if context.subtask.task_mode == TaskMode::Dump {
            return self.dump(&context).await;
        }
        let Some(chosen) = self.until_drained(Box::pin(self.choose(&mut context))).await? else {
            return Ok(UnitEnd::Drained);
        };
        // A full copy has no second life: whoever comes after its end only sees that it is done.
        let Some((unit, attachment, resume)) = chosen else { return Ok(UnitEnd::Finished) };
        let was_load = unit.name() == "Load";
        let end = self.run_unit(&context, unit, attachment, resume).await?;
        if !was_load || end == UnitEnd::Drained || !context.subtask.task_mode.syncs() {
            return Ok(end);
        }
        let Some((attachment, resume)) = self.until_drained(self.main_stream(&context)).await? else {
            return Ok(UnitEnd::Drained);
        };
        self.run_unit(&context, Box::new(SyncUnit), attachment, resume).await
    }

    /// The masters remember that a dump is done: whoever gets the source later does not make it again.
    async fn dump(&self, context: &SubtaskContext) -> Result<UnitEnd, Failure> {
        self.status.set_unit("Dump");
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

    /// Only takes over, so that no former owner can write any more, and lets go again.
    ///
    /// A paused subtask runs nothing that would do it: a former owner, cut off from the masters and not from the
    /// databases, would write on behind an answer that says that it is paused.
    ///
    /// The same holds for a commit of our own that was on its way when the target was lost.
    pub async fn fence(self) -> Result<UnitEnd, Failure> {
        let Some(attachment) = self.until_drained(self.take_over_again()).await? else {
            return Ok(UnitEnd::Drained);
        };
        // It has sent nothing that could arrive late.
        self.take_overs.settle();
        if let Err(error) = attachment.close().await {
            warn!(%error, "closing the connections of a take-over");
        }
        Ok(UnitEnd::Drained)
    }

    /// Where this binding has taken over before, the source does not have to be there for it.
    async fn take_over_again(&self) -> Result<Attachment, Failure> {
        let known = self.take_overs.unsettled().filter(|spec| spec.epoch == self.desired.epoch);
        let taken = match known {
            Some(spec) => self.take_over(spec).await,
            None => self.main_stream(&self.prepare().await?).await,
        };
        Ok(taken?.0)
    }

    /// What happens before a unit runs may be dropped at any point: it leaves nothing behind that a take-over
    /// would not clean up.
    async fn until_drained<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<Option<T>, Failure> {
        tokio::select! {
            done = work => done.map(Some),
            () = self.drain.cancelled() => Ok(None),
        }
    }

    /// Files, the source's identity and the target's profile.
    async fn prepare(&self) -> Result<SubtaskContext, Failure> {
        self.status.set_unit("Check");
        let source = Arc::new(SourceConfig::parse(&self.desired.source_config)?);
        let task = TaskConfig::parse(&self.desired.task_config)?;
        let subtask = Arc::new(subtask_of(&task, &self.source_id)?.with_source(&source));
        takes_start_time(subtask.task_mode, &self.desired.start_time)?;
        let identity = self.identity(&source).await?;
        let profile = self.profile(&subtask).await?;
        let (cluster_id, former_clusters) = self.process.clusters();
        Ok(SubtaskContext {
            process: Arc::clone(&self.process),
            cluster_id,
            former_clusters,
            epoch: self.desired.epoch,
            source_id: self.source_id.clone(),
            task: self.task.clone(),
            source,
            reading: Reading::new(subtask.target.clone()),
            subtask,
            identity,
            profile,
            others: task.subtasks.iter().filter(|s| s.source_id != self.source_id).cloned().collect(),
            status: Arc::clone(&self.status),
            lessons: Arc::clone(&self.lessons),
            desired: self.changes.clone(),
            // A child token, so that a guard can drain the unit.
            drain: self.drain.child_token(),
        })
    }

    async fn profile(&self, subtask: &SubtaskConfig) -> Result<Arc<Profile>, Failure> {
        if subtask.task_mode == TaskMode::Dump {
            // Its target may not be there.
            return Ok(Arc::default());
        }
        let checked = self.process.checked_target.take(subtask);
        let found = match checked.filter(|_| self.desired.meta == MetaStage::MetaNone) {
            Some(profile) => Ok(profile),
            None => probe(&target_address(subtask), &subtask.meta_schema, &self.task).await,
        };
        let profile = found.map_err(|e| self.target_error(&e))?;
        self.status.set_target_profile(profile.to_string());
        Ok(Arc::new(profile))
    }

    async fn identity(&self, source: &SourceConfig) -> Result<SourceIdentity, Failure> {
        #[cfg(feature = "simulation")]
        if let Some(simulated) = crate::simulation::upstream() {
            return Ok((simulated.identity)(&self.source_id));
        }
        let mut conn = source::connect(source).await?;
        let identity = SourceIdentity::read(&mut conn).await?;
        // Read-only connection: how it is closed changes nothing.
        let _ = conn.disconnect().await;
        Ok(identity)
    }

    /// Nothing is written to the target before the leader has committed that it will be; a missing row afterwards
    /// is a loss and not a first start. Says whether it is known that no stream has begun there.
    async fn meta(&self, context: &SubtaskContext) -> Result<bool, Failure> {
        if self.desired.meta == MetaStage::MetaNone {
            // Whoever starts a task takes over what a cluster that was lost has left. From that one, once: what is committed now names it.
            let owner = foreign_owner(&target_spec(context)).await.map_err(|e| self.target_error(&e))?;
            self.status.set_meta_owner(owner);
            self.wait_for_meta(MetaStage::MetaCreating).await?;
        }
        let desired = self.changes.borrow().clone();
        if desired.as_ref().is_some_and(|d| d.meta == MetaStage::MetaCreated) {
            return Ok(false);
        }
        let mut spec = target_spec(context);
        spec.may_create = true;
        spec.adopt = self.desired.adopt_meta;
        let adopts = desired.map(|d| d.adopts).filter(|cluster| !cluster.is_empty());
        spec.adopt_from = self.may_take_from().or(adopts);
        let begun = create_meta(&spec).await.map_err(|e| self.target_error(&e))?;
        // Once the stage is CREATED, an earlier life's rows are no longer meant; a start time overrides them, too.
        let removes = self.desired.remove_meta || !self.desired.start_time.is_empty();
        if removes {
            remove_meta(&spec).await.map_err(|e| self.target_error(&e))?;
        }
        info!("progress tables exist at the target");
        self.wait_for_meta(MetaStage::MetaCreated).await?;
        Ok(removes || !begun)
    }

    /// The profile with what is tried on scratch rows, now that there is a table for them.
    async fn whole_profile(&self, context: &SubtaskContext) -> Result<Arc<Profile>, Failure> {
        let mut profile = Arc::clone(&context.profile);
        if profile.load_data.is_none() {
            let (address, schema) = (target_address(&context.subtask), &context.subtask.meta_schema);
            let tried = probe_rows(&address, schema, &self.task, Arc::make_mut(&mut profile)).await;
            tried.map_err(|e| self.target_error(&e))?;
            self.status.set_target_profile(profile.to_string());
        }
        Ok(profile)
    }

    async fn wait_for_meta(&self, stage: MetaStage) -> Result<(), Failure> {
        self.status.set_meta_wanted(stage);
        let mut desired = self.changes.clone();
        let seen = desired.wait_for(|d| d.as_ref().is_some_and(|d| d.meta as i32 >= stage as i32)).await;
        self.status.set_meta_wanted(MetaStage::MetaNone);
        match seen {
            Ok(_) => Ok(()),
            Err(_) => {
                Err(Failure::internal("the subtask's desired state was withdrawn before its meta stage came"))
            }
        }
    }

    /// Makes the meta tables where it may, takes over and sees in the target's rows what comes next; `None` when nothing does.
    async fn choose(
        &self,
        context: &mut SubtaskContext,
    ) -> Result<Option<(Box<dyn Unit>, Attachment, Resume)>, Failure> {
        let may_load = context.subtask.task_mode != TaskMode::Incremental;
        let beside = async {
            if may_load {
                context.reading.prepare().await;
            }
            pending().await
        };
        let is_first = tokio::select! {
            biased;
            is_first = Box::pin(self.meta(context)) => is_first? && may_load,
            never = Box::pin(beside) => never,
        };
        if context.profile.ddl == DdlTracking::Jobs {
            // A take-over has to know how large a row may be there.
            context.profile = self.whole_profile(context).await?;
        }
        let first_load = async {
            if !is_first || DmTables::read(context, true).await?.checkpoint.is_some() {
                return Ok(None);
            }
            // No need to look into the main stream first.
            self.load_stream(context).await.map(Some)
        };
        let (profile, first_load) = tokio::join!(Box::pin(self.whole_profile(context)), Box::pin(first_load));
        context.profile = profile?;
        let context = &*context;
        if let Some((attachment, resume)) = first_load? {
            if resume.checkpoint.is_some() {
                return Err(Failure::internal("a stream has begun at the target meanwhile").next(Next::Retry));
            }
            return Ok(Some((Box::new(LoadUnit { added: None }), attachment, resume)));
        }
        let (attachment, resume) = self.main_stream(context).await?;
        if resume.checkpoint.is_some() && !context.subtask.task_mode.syncs() {
            self.status.set_unit("Load");
            let copied = match context.subtask.task_mode {
                TaskMode::Full => to_load(context, &resume).await.map(drop),
                _ => Ok(()),
            };
            attachment.close().await.map_err(|e| self.target_error(&e))?;
            return copied.map(|()| None);
        }
        let added = Box::pin(to_load(context, &resume)).await?;
        let follows = resume.checkpoint.is_some() || context.subtask.task_mode == TaskMode::Incremental;
        if follows && added.is_none() {
            return Ok(Some((sync_unit(), attachment, resume)));
        }
        // DM has loaded it and has synced it up to here.
        if !follows && DmTables::read(context, true).await?.checkpoint.is_some() {
            if !context.subtask.task_mode.syncs() {
                let message = "DM has loaded and synced this source in a task of this name; a full copy would load it again";
                return Err(Failure::new(Code::DmCheckpointUnusable, message));
            }
            return Ok(Some((Box::new(SyncUnit), attachment, resume)));
        }
        // The load comes first, on its own lanes.
        if let Err(error) = attachment.close().await {
            warn!(%error, "closing the main stream's connections");
        }
        let (attachment, resume) = self.load_stream(context).await?;
        Ok(Some((Box::new(LoadUnit { added }), attachment, resume)))
    }

    async fn load_stream(&self, context: &SubtaskContext) -> Result<(Attachment, Resume), Failure> {
        let mut spec = target_spec(context);
        spec.stream = LOAD_STREAM;
        spec.lanes = lanes(context.subtask.loader.pool_size);
        // Tables come in any order; the snapshot's rows belong together.
        spec.foreign_key_checks = false;
        self.take_over(spec).await
    }

    async fn main_stream(&self, context: &SubtaskContext) -> Result<(Attachment, Resume), Failure> {
        let taken = self.take_over(target_spec(context)).await?;
        if let Some(checkpoint) = &taken.1.checkpoint {
            self.status
                .set_needed_binlog(NeededBinlog::after(&taken.1.executed, &checkpoint.source_identity));
        }
        Ok(taken)
    }

    async fn take_over(&self, spec: TargetSpec) -> Result<(Attachment, Resume), Failure> {
        // Once: what is kept for later take-overs does not allow it.
        let mut allowed = spec.clone();
        allowed.former_clusters.extend(self.may_take_from());
        let taken = Attachment::take_over(allowed).await.map_err(|e| self.target_error(&e))?;
        self.take_overs.add(spec, &taken.0);
        if let Some(record) = &taken.1.damage {
            damage::restore(&self.status, record);
        }
        Ok(taken)
    }

    /// Another cluster that has taken the target, where a person has resumed the task since.
    fn may_take_from(&self) -> Option<String> {
        let serial = self.changes.borrow().as_ref().map_or(self.desired.resume_serial, |d| d.resume_serial);
        self.take_overs.may_take_from(serial)
    }

    /// Shows or changes a stored table definition, while nothing runs.
    pub async fn definition(self, request: DefinitionRequest) -> Result<String, Failure> {
        let unit = self.status.unit();
        let context = self.prepare().await;
        self.status.set_unit(unit);
        let context = context?;
        let (attachment, resume) = self.main_stream(&context).await?;
        let edited = edit_definition(&context, &attachment, &resume, &request).await;
        let closed = attachment.close().await.map_err(|e| self.target_error(&e));
        let text = edited?;
        closed.map(|()| text)
    }

    async fn run_unit(
        &self,
        context: &SubtaskContext,
        unit: Box<dyn Unit>,
        attachment: Attachment,
        resume: Resume,
    ) -> Result<UnitEnd, Failure> {
        info!(
            epoch = self.desired.epoch, unit = unit.name(),
            executed = %resume.executed, "unit starts"
        );
        self.status.set_unit(unit.name());
        let watch = match self.until_drained(Box::pin(start_watch(context, unit.name() == "Sync"))).await {
            Ok(watch) => watch.flatten(),
            Err(failure) => {
                if let Err(error) = attachment.close().await {
                    warn!(%error, "closing the connections of a unit that did not start");
                }
                return Err(failure);
            }
        };
        // In the other order, a report could show a running task with the previous error, which fails `resume-task`.
        self.status.set_failure(None);
        self.status.set_stage(Stage::Running);
        let running = unit.run(context, attachment, resume);
        let end = match watch {
            Some(watch) => Box::pin(watched(context, watch, running)).await,
            None => running.await,
        };
        match end {
            Err(failure) => Err(with_tables(failure, context).await),
            end => end,
        }
    }

    fn target_error(&self, error: &TargetError) -> Failure {
        target_failure(&self.process, &self.task, &self.source_id, error)
    }
}

/// Returns `None` in a simulation, whose servers have no catalog.
async fn start_watch(context: &SubtaskContext, streams: bool) -> Result<Option<Watch<'_>>, Failure> {
    #[cfg(feature = "simulation")]
    if crate::simulation::upstream().is_some() {
        return Ok(None);
    }
    let mut watch = Watch::new(context, streams)?;
    watch.start().await?;
    Ok(Some(watch))
}

/// Runs a unit until it ends or a guard finds a hazard.
async fn watched(
    context: &SubtaskContext,
    mut watch: Watch<'_>,
    mut running: impl Future<Output = Result<UnitEnd, Failure>> + Unpin,
) -> Result<UnitEnd, Failure> {
    let end = tokio::select! {
        end = &mut running => end?,
        hazard = Box::pin(watch.until_hazard()) => {
            context.drain.cancel();
            if let Err(error) = running.await {
                warn!(%error, "the unit failed while a guard was stopping it");
            }
            return Err(hazard);
        }
    };
    let finishing = Box::pin(watch.finish());
    match end {
        UnitEnd::Finished => finishing.await?,
        // After a timeout the end of the binlog stays unchecked, and the task does not report `synced`.
        UnitEnd::Drained => tokio::time::timeout(FINAL_CHECK_TIMEOUT, finishing).await.unwrap_or(Ok(()))?,
    }
    Ok(end)
}

fn sync_unit() -> Box<dyn Unit> {
    #[cfg(feature = "simulation")]
    if let Some(simulated) = crate::simulation::upstream() {
        return (simulated.unit)();
    }
    Box::new(SyncUnit)
}

/// This source's part of a task file, with all rules resolved.
fn subtask_of(task: &TaskConfig, source_id: &str) -> Result<SubtaskConfig, Error> {
    task.subtask(source_id)
        .ok_or_else(|| Code::SubtaskNotFound.error(format!("the task does not name source {source_id}")))
}
