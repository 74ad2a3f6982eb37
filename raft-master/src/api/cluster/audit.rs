//! `audit`: shows who ran which commands.
use chrono::DateTime;
use dm_proto::{
    pb::{AuditedCommand, ShowAuditRequest, ShowAuditResponse},
    raft::{AuditEntry, AuditedAction},
};

use crate::{context::LeaderContext, handler_error::HandlerError};

/// Returns the last `request.limit` audit log entries in chronological order, or all entries if the limit is
/// 0.
pub(crate) async fn handle(
    ctx: LeaderContext,
    request: ShowAuditRequest,
) -> Result<ShowAuditResponse, HandlerError> {
    let limit =
        if request.limit == 0 { usize::MAX } else { usize::try_from(request.limit).unwrap_or(usize::MAX) };
    let commands = ctx.state(|state| {
        let entries = state.audit.iter();
        let older = entries.len().saturating_sub(limit);
        entries.skip(older).map(to_audited_command).collect()
    });
    Ok(ShowAuditResponse { result: true, msg: String::new(), commands })
}

fn to_audited_command(entry: &AuditEntry) -> AuditedCommand {
    let AuditedAction { who, what: command } = entry.action.clone().unwrap_or_default();
    let outcome = match entry.code {
        0 => "done".to_owned(),
        code => format!("refused [code={code}]: {}", entry.refused),
    };
    AuditedCommand { time: format_time(entry.at_ms).unwrap_or_default(), who, command, outcome }
}

/// Formats a Unix time in milliseconds as RFC 3339 in UTC, without trailing zeros in the fraction.
pub(crate) fn format_time(ms: u64) -> Option<String> {
    let time = DateTime::from_timestamp_millis(i64::try_from(ms).ok()?)?;
    let text = time.format("%Y-%m-%dT%H:%M:%S%.3f").to_string();
    Some(format!("{}Z", text.trim_end_matches('0').trim_end_matches('.')))
}

#[cfg(test)]
mod tests {
    use super::format_time;

    #[test]
    fn times_have_no_trailing_zeros() {
        assert_eq!(format_time(1_651_406_400_000).unwrap(), "2022-05-01T12:00:00Z");
        assert_eq!(format_time(1_651_406_400_120).unwrap(), "2022-05-01T12:00:00.12Z");
    }
}
