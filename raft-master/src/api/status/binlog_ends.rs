//! Requests the current binlog end positions of sources. A status reports `synced` only against such a
//! position.
use std::{collections::BTreeMap, time::Duration};

use dm_proto::{status::unconfirmed_sync_message, worker::SourceReport};
use dm_state::Binding;
use tokio::time::Instant;

use crate::{context::LeaderContext, leader::LinkState, status::ObservedSource};

/// The minimum time that a status request waits for a source.
const MIN_RESPONSE_TIMEOUT: Duration = Duration::from_millis(250);
/// A slow source gets twice its last response time, up to this limit.
const MAX_RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// A status request does not wait for a worker whose last report is older than this. Workers report every
/// second.
const MAX_REPORT_AGE: Duration = Duration::from_millis(1500);

/// The binlog end requests that were sent for one status request.
pub(crate) struct BinlogEnds {
    /// The request ID by source, or the state of the worker's session if no request could be sent.
    request_ids: BTreeMap<String, Result<u64, LinkState>>,
}

/// A request whose response has not arrived yet.
struct PendingRequest<'a> {
    source: &'a str,
    binding: Binding,
    id: u64,
    deadline: Instant,
}

impl PendingRequest<'_> {
    /// Returns whether the response has arrived, or the worker no longer has the source.
    fn is_settled(&self, ctx: &LeaderContext) -> bool {
        let Some(observation) = ctx.owner(&self.binding) else { return true };
        observation
            .source(self.source, self.binding.epoch)
            .is_none_or(|report| answers_request(report, self.id))
    }
}

impl BinlogEnds {
    /// Sets [`ObservedSource::end_confirmed`] if the worker has reported the end position that was requested.
    /// Otherwise returns the reason, which is empty if no position was needed. Without any report, does
    /// nothing and returns `None`.
    pub(crate) fn confirm(&self, source: &mut ObservedSource<'_>) -> Option<String> {
        let checked = self.check(source.id, source.report()?, source.report_age.unwrap_or_default());
        source.end_confirmed = checked.is_ok();
        checked.err()
    }

    /// Requests the end positions of those `sources` whose binlog `task` replicates, and waits briefly for
    /// the responses. An empty `task` selects all tasks.
    pub(crate) async fn request(
        ctx: &LeaderContext,
        sources: impl IntoIterator<Item = &String>,
        task: &str,
    ) -> Self {
        let started = Instant::now();
        let mut observed = ctx.leader.workers.changes();
        let mut request_ids = BTreeMap::new();
        let mut pending = Vec::new();
        for source in sources {
            let Some(binding) = ctx.binding(source).filter(|b| !ctx.is_dead(b)) else { continue };
            let Some(observation) = ctx.owner(&binding) else { continue };
            let Some(report) = observation.source(source, binding.epoch) else { continue };
            let follows = |name: &str| task.is_empty() || name == task;
            if !report.subtasks.iter().any(|s| s.sync.is_some() && follows(&s.task)) {
                continue;
            }

            let id = ctx.leader.workers.request_binlog_end(&observation, source);
            request_ids.insert(source.clone(), id.ok_or(observation.link));
            let report_age = observation.report.as_ref().map_or(Duration::MAX, |(_, at)| at.elapsed());
            let last_response_time = Duration::from_millis(report.end.as_ref().map_or(0, |end| end.took_ms));
            if let Some(id) = id {
                let deadline = started + response_timeout(report_age, last_response_time);
                pending.push(PendingRequest { source, binding, id, deadline });
            }
        }

        loop {
            observed.mark_unchanged();
            let now = Instant::now();
            pending.retain(|request| !request.is_settled(ctx) && now < request.deadline);
            let Some(deadline) = pending.iter().map(|request| request.deadline).min() else {
                return Self { request_ids };
            };
            let _ = tokio::time::timeout_at(deadline, observed.changed()).await;
        }
    }

    /// Checks that `report` is based on the end position that this request fetched. The error is a note for
    /// the status, and is empty if no task replicates the binlog.
    fn check(&self, source: &str, report: &SourceReport, age: Duration) -> Result<(), String> {
        match self.request_ids.get(source) {
            None => Err(String::new()),
            Some(Err(LinkState::Down | LinkState::Gone)) => Err(format!(
                "`synced` is false because it cannot be confirmed: the worker of source {source} is not \
                 connected to the leader"
            )),
            Some(Err(LinkState::Open)) => Err(format!(
                "`synced` is false because it cannot be confirmed: the worker of source {source} is still \
                 connecting, or runs an earlier version that cannot query the current binlog position on \
                 request"
            )),
            Some(Ok(id)) => {
                let end = report.end.as_ref();
                if answers_request(report, *id) && end.is_some_and(|end| end.error.is_empty()) {
                    Ok(())
                } else {
                    Err(unconfirmed_sync_message(source, end, age))
                }
            }
        }
    }
}

/// Returns how long a status request waits for the end position of a source.
fn response_timeout(report_age: Duration, last_response_time: Duration) -> Duration {
    if report_age > MAX_REPORT_AGE {
        return Duration::ZERO;
    }
    (last_response_time * 2).clamp(MIN_RESPONSE_TIMEOUT, MAX_RESPONSE_TIMEOUT)
}

/// Returns true if `report` contains the response to binlog end request `id` or to a later one.
fn answers_request(report: &SourceReport, id: u64) -> bool {
    report.end.as_ref().is_some_and(|end| end.question >= id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_waits_briefly_for_a_source_and_not_at_all_for_a_silent_worker() {
        let ms = Duration::from_millis;
        assert_eq!(response_timeout(ms(1000), ms(1)), ms(250));
        assert_eq!(response_timeout(ms(1000), ms(400)), ms(800));
        assert_eq!(response_timeout(ms(1000), ms(60_000)), ms(2000));
        assert_eq!(response_timeout(ms(2000), ms(400)), Duration::ZERO);
    }
}
