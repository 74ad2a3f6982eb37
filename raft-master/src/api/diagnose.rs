//! `doctor`.
use dm_proto::pb::{DiagnoseRequest, DiagnoseResponse};

use crate::{context::LeaderContext, overview, problem::Problem};

/// What the leader knows without asking a database.
pub async fn handle(ctx: LeaderContext, _: DiagnoseRequest) -> Result<DiagnoseResponse, Problem> {
    let findings = overview::of(&ctx).await.findings;
    Ok(DiagnoseResponse { result: true, msg: String::new(), findings, examined: vec!["the cluster".into()] })
}
