//! The last reports of all workers.
use std::sync::Arc;

use dm_proto::worker::{Report, SourceReport};
use dm_state::State;

/// The last report of one worker process.
#[derive(Clone, Debug)]
pub struct WorkerReport {
    /// Name of the worker.
    pub worker: String,
    /// Identifies the worker process.
    pub incarnation: u64,
    /// The report.
    pub report: Arc<Report>,
}

/// Returns the last report on each source from its current owner. Ignores previous owners, which may still be
/// reporting.
pub fn owner_reports<'a>(
    state: &'a State,
    reports: &'a [WorkerReport],
) -> impl Iterator<Item = &'a SourceReport> {
    reports.iter().flat_map(|sender| {
        sender.report.sources.iter().filter(|source| {
            state.binding(&source.source_id).is_some_and(|binding| {
                binding.worker == sender.worker
                    && binding.incarnation == sender.incarnation
                    && binding.epoch == source.epoch
            })
        })
    })
}

#[cfg(test)]
mod tests {
    use dm_state::{Binding, Source};

    use super::*;

    #[test]
    fn only_the_current_owner_counts() {
        let mut state = State::default();
        let binding = Some(Binding { worker: "w".into(), incarnation: 5, epoch: 3 });
        let source = Source { config: "".into(), binding, created_at_ms: 0, relay: None };
        state.sources.insert("s".into(), source);
        let owners = |worker: &str, incarnation, epoch| {
            let source = SourceReport { source_id: "s".into(), epoch, ..Default::default() };
            let report = Arc::new(Report { sources: vec![source], ..Default::default() });
            owner_reports(&state, &[WorkerReport { worker: worker.into(), incarnation, report }]).count()
        };
        assert_eq!(owners("w", 5, 3), 1);
        assert_eq!(owners("v", 5, 3), 0, "another worker");
        assert_eq!(owners("w", 6, 3), 0, "another process");
        assert_eq!(owners("w", 5, 2), 0, "another epoch");
    }
}
