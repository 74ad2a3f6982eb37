//! `audit`.
use dm_proto::{
    pb::{AuditedCommand, ShowAuditRequest, ShowAuditResponse},
    raft::{AuditEntry, AuditedAction},
};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use crate::{context::LeaderContext, problem::Problem};

/// The newest entries, the oldest of them first.
pub async fn handle(ctx: LeaderContext, request: ShowAuditRequest) -> Result<ShowAuditResponse, Problem> {
    let limit =
        if request.limit == 0 { usize::MAX } else { usize::try_from(request.limit).unwrap_or(usize::MAX) };
    let commands = ctx.state(|state| {
        let entries = state.audit.iter();
        let older = entries.len().saturating_sub(limit);
        entries.skip(older).map(shown).collect()
    });
    Ok(ShowAuditResponse { result: true, msg: String::new(), commands })
}

fn shown(entry: &AuditEntry) -> AuditedCommand {
    let at = OffsetDateTime::from_unix_timestamp_nanos(i128::from(entry.at_ms) * 1_000_000).ok();
    let AuditedAction { who, what: command } = entry.action.clone().unwrap_or_default();
    let outcome = match entry.code {
        0 => "done".to_owned(),
        code => format!("refused [code={code}]: {}", entry.refused),
    };
    AuditedCommand {
        time: at.and_then(|at| at.format(&Rfc3339).ok()).unwrap_or_default(),
        who,
        command,
        outcome,
    }
}
