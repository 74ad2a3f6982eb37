//! The cutovers of a scripted worker, and the calls that start and follow them.
use dm_proto::{
    pb::{
        CutoverCheck, CutoverOp, CutoverOptions, CutoverPosition, CutoverServer, CutoverStage,
        CutoverStage::*, ForeignWrite, GetCutoverRequest, GetCutoverResponse, OperateCutoverRequest,
        OperateCutoverResponse, ProcessError,
    },
    worker::{
        AssignedCutover, CheckCutoverResponse, CutoverRecord, CutoverReport, CutoverStep, SubtaskFiles,
    },
};

use crate::{cluster::Cluster, files, wait::until};

#[derive(Default)]
pub(crate) struct CutoverScript {
    /// The coordinator requests no step in this stage.
    pub holds_at: CutoverStage,
    /// The worker's lines of the checklist.
    pub checks: Vec<CutoverCheck>,
    pub check_requests: Vec<AssignedCutover>,
    pub error: Option<ProcessError>,
    /// The changes that the step to DRAINING reports.
    pub changes: Vec<String>,
    /// The write that the coordinator finds after the switch.
    pub foreign_write: Option<ForeignWrite>,
}

impl CutoverScript {
    pub(crate) fn check(&mut self, request: AssignedCutover) -> CheckCutoverResponse {
        self.check_requests.push(request);
        CheckCutoverResponse {
            checks: self.checks.clone(),
            plan_digest: "digest".into(),
            ..Default::default()
        }
    }

    pub(crate) fn report(&self, assigned: &AssignedCutover) -> CutoverReport {
        let record = assigned.record.as_ref().unwrap();
        let status = record.cutover.as_ref().unwrap();
        CutoverReport {
            task: status.task.clone(),
            id: status.id,
            step: self.next_step(record),
            error: self.error.clone(),
        }
    }

    fn next_step(&self, record: &CutoverRecord) -> Option<CutoverStep> {
        let status = record.cutover.as_ref().filter(|status| status.stage() != self.holds_at)?;
        let (previous, sources) = (record.last_step, record.sources.iter().cloned());
        let mut step = CutoverStep { id: previous + 1, previous, from: status.stage, ..Default::default() };
        let position = CutoverPosition { file: "b.000001".into(), pos: 77, ..Default::default() };
        let to = match status.stage() {
            CutoverPreparing => CutoverClosing,
            CutoverClosing => {
                step.changes.clone_from(&self.changes);
                step.drain_to = sources.map(|id| (id, position.clone())).collect();
                CutoverDraining
            }
            CutoverSealing => {
                let server =
                    |source| CutoverServer { source, position: Some(position.clone()), ..Default::default() };
                step.servers = sources.chain([String::new()]).map(server).collect();
                CutoverOpening
            }
            CutoverOpening => CutoverReversing,
            CutoverReversing => {
                let source = status.reverse_source.as_str();
                let files = status.reverse_tasks.iter().map(|task| SubtaskFiles {
                    source_config: files::source(source),
                    task_config: files::task(task, &[source]).replace("\"\"", "hunter2"),
                });
                step.reverse = sources.zip(files).collect();
                CutoverSwitched
            }
            CutoverSwitched if status.foreign_writes.is_empty() => {
                step.foreign_writes.push(self.foreign_write.clone()?);
                CutoverSwitched
            }
            CutoverUndoing => CutoverUndone,
            CutoverFinishing => CutoverFinished,
            _ => return None,
        };
        Some(CutoverStep { to: to.into(), ..step })
    }
}

/// Returns a request for the task `t1` with `--reverse`.
pub(crate) fn request(op: CutoverOp) -> OperateCutoverRequest {
    request_with(op, |_| {})
}

pub(crate) fn request_with(op: CutoverOp, change: impl FnOnce(&mut CutoverOptions)) -> OperateCutoverRequest {
    let mut options = CutoverOptions { reverse: true, ..Default::default() };
    change(&mut options);
    OperateCutoverRequest { op: op.into(), task: "t1".into(), options: Some(options), ..Default::default() }
}

impl Cluster {
    pub(crate) async fn operate_cutover(&self, request: OperateCutoverRequest) -> OperateCutoverResponse {
        self.via_follower().await.operate_cutover(request).await.unwrap().into_inner()
    }

    /// Runs an operation that must succeed, and waits until the cutover has reached `stage`.
    pub(crate) async fn run_cutover(
        &self,
        request: OperateCutoverRequest,
        stage: CutoverStage,
    ) -> GetCutoverResponse {
        let response = self.operate_cutover(request).await;
        assert!(response.result, "{response:?}");
        self.wait_cutover(stage).await
    }

    pub(crate) async fn wait_cutover(&self, stage: CutoverStage) -> GetCutoverResponse {
        until(stage, || async {
            let request = GetCutoverRequest { task: "t1".into(), ..Default::default() };
            let response = self.via_follower().await.get_cutover(request).await.ok()?.into_inner();
            (response.cutover.as_ref()?.stage() == stage).then_some(response)
        })
        .await
    }
}
