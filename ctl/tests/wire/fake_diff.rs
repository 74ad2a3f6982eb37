//! The diffs of the fake master.

use dm_proto::pb::{self, DiffOp, DiffStage};
use std::collections::VecDeque;
use tonic::Status;

#[derive(Default)]
pub(crate) struct FakeDiffs {
    pub current: pb::GetDiffResponse,
    /// The results of the diffs that will be started.
    pub results: VecDeque<pb::GetDiffResponse>,
    /// The responses that precede `current`.
    pub responses: VecDeque<Result<pb::GetDiffResponse, Status>>,
    /// The number of requests that asked the master to wait.
    pub waits: tokio::sync::watch::Sender<u32>,
    /// The source whose script cannot be fetched.
    pub lost_source: String,
}

impl FakeDiffs {
    pub(crate) fn operate(&mut self, request: pb::OperateDiffRequest) -> pb::OperateDiffResponse {
        if request.op() == DiffOp::Stop {
            self.current.set_stage(DiffStage::DiffStopped);
        } else if let Some(result) = self.results.pop_front() {
            let (id, mode) = (self.current.id + 1, request.mode);
            self.current = pb::GetDiffResponse { id, mode, selected_tables: request.tables, ..result };
        } else {
            return pb::OperateDiffResponse { msg: "no such task".into(), ..Default::default() };
        }
        pb::OperateDiffResponse { result: true, id: self.current.id, ..Default::default() }
    }

    pub(crate) fn get(&mut self, request: &pb::GetDiffRequest) -> Result<pb::GetDiffResponse, Status> {
        self.waits.send_modify(|waits| *waits += u32::from(request.wait_ms > 0));
        let current = || Ok(pb::GetDiffResponse { result: true, ..self.current.clone() });
        let mut response = self.responses.pop_front().unwrap_or_else(current)?;
        response.tables.retain(|_| request.tables);
        Ok(response)
    }

    /// Returns a script of two pages without a final newline.
    pub(crate) fn sql(&self, request: &pb::GetDiffSqlRequest) -> pb::GetDiffSqlResponse {
        let (sql, next_page) = match request.page {
            0 => ("DO ".to_owned(), 7),
            page => (format!("{page}; -- {}", request.source), 0),
        };
        pb::GetDiffSqlResponse {
            result: request.source != self.lost_source,
            msg: String::new(),
            sql,
            next_page,
        }
    }
}
