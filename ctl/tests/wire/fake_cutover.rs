//! The cutover of the fake master.

use dm_proto::pb::{self, CutoverOp, CutoverStage, CutoverStage::*};
use std::collections::VecDeque;
use tonic::Status;

pub(crate) const OPEN_SQL: &str = "ALTER USER `app`@`%` ACCOUNT UNLOCK";

#[derive(Default)]
pub(crate) struct FakeCutover {
    pub current: pb::Cutover,
    pub checks: Vec<pb::CutoverCheck>,
    /// Each request that waits takes the next stage, or fails.
    pub steps: VecDeque<Result<CutoverStage, Status>>,
    pub error: Option<pb::ProcessError>,
    /// If set, START takes effect but returns this error.
    pub start_error: Option<Status>,
    /// The latest request of `check-queries`.
    pub queries: Option<pb::QueryCheck>,
    /// Becomes true when a request waits although no steps are left.
    pub is_idle: tokio::sync::watch::Sender<bool>,
}

impl FakeCutover {
    pub(crate) fn enter(&mut self, stage: CutoverStage) {
        let text = format!("entered {}", stage.label());
        self.current.set_stage(stage);
        self.current.timeline.push(pb::CutoverEvent { at_ms: 1, stage: stage.into(), text });
        self.current.pause_ms = stage.is_settled().then_some(420);
    }

    pub(crate) fn start(&mut self, options: Option<pb::CutoverOptions>) {
        let id = self.current.id + 1;
        self.current =
            pb::Cutover { id, task: "t1".into(), options, servers: servers(), ..Default::default() };
        self.enter(CutoverPreparing);
    }

    pub(crate) fn operate(
        &mut self,
        request: pb::OperateCutoverRequest,
    ) -> Result<pb::OperateCutoverResponse, Status> {
        match request.op() {
            CutoverOp::Start => {
                self.start(request.options.clone());
                self.start_error.take().map_or(Ok(()), Err)?;
            }
            CutoverOp::Undo if self.current.has_switched() => {
                self.steps.push_back(Ok(CutoverSwitched));
                return Ok(pb::OperateCutoverResponse { msg: "too late".into(), ..Default::default() });
            }
            CutoverOp::Undo => self.steps = [CutoverUndoing, CutoverUndone].map(Ok).into(),
            CutoverOp::Finish => self.steps = [CutoverFinishing, CutoverFinished].map(Ok).into(),
            CutoverOp::CheckQueries => self.queries = request.queries,
            CutoverOp::Check | CutoverOp::CheckFinish | CutoverOp::Propose | CutoverOp::Invalid => {}
        }
        Ok(pb::OperateCutoverResponse {
            result: true,
            id: self.current.id,
            checks: self.checks.clone(),
            servers: servers(),
            plan_digest: "digest".into(),
            options: request.options,
            ..Default::default()
        })
    }

    pub(crate) fn get(&mut self, request: &pb::GetCutoverRequest) -> Result<pb::GetCutoverResponse, Status> {
        if request.wait_ms > 0 {
            match self.steps.pop_front() {
                Some(step) => self.enter(step?),
                None => self.is_idle.send_modify(|is_idle| *is_idle = true),
            }
        }
        let cutover = (self.current.id > 0).then(|| self.current.clone());
        Ok(pb::GetCutoverResponse { result: true, cutover, error: self.error.clone(), ..Default::default() })
    }
}

fn servers() -> Vec<pb::CutoverServer> {
    let position = |file: &str| Some(pb::CutoverPosition { file: file.into(), pos: 7, ..Default::default() });
    let source = pb::CutoverServer {
        source: "s1".into(),
        address: "old:3306".into(),
        old_side: true,
        accounts: vec!["app@%".into(), "odd\u{1b}[2J@%".into()],
        open_sql: vec![OPEN_SQL.into()],
        position: position("old.1"),
    };
    vec![
        source,
        pb::CutoverServer { address: "new:3306".into(), position: position("new.1"), ..Default::default() },
    ]
}
