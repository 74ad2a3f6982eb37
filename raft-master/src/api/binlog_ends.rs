//! Asks where the binlogs of sources end now: `synced` in a status compares with that.
use std::{collections::BTreeMap, time::Duration};

use dm_proto::{status::end_not_known, worker::SourceReport};
use tokio::time::Instant;

use crate::{context::LeaderContext, status::ObservedSource};

/// How long an answer waits for a source.
const WAIT: Duration = Duration::from_millis(250);
/// The same for a source that has been slow to answer before: twice its last time, within this bound.
const LONGEST: Duration = Duration::from_secs(2);
/// A worker that has not reported for this time is not waited for: workers report each second.
const SILENT: Duration = Duration::from_millis(1500);

/// The questions that were asked.
pub struct BinlogEnds {
    /// Id of the question by source; `None` where the worker's version does not know such questions.
    asked: BTreeMap<String, Option<u64>>,
}

impl BinlogEnds {
    /// Sets [`ObservedSource::end_confirmed`]. Returns the reason if the worker's report lacks a current end position.
    pub fn confirm(&self, source: &mut ObservedSource<'_>) -> Option<String> {
        let checked = self.check(source.id, source.report()?, source.report_age.unwrap_or_default());
        source.end_confirmed = checked.is_ok();
        checked.err()
    }

    /// Asks the workers of those sources that the task follows, and waits for their answers for a short time. An empty name means all tasks.
    pub async fn ask(ctx: &LeaderContext, sources: impl IntoIterator<Item = &String>, task: &str) -> Self {
        let begun = Instant::now();
        let mut observed = ctx.leader.workers.changes();
        let (mut asked, mut open) = (BTreeMap::new(), Vec::new());
        for source in sources {
            let Some(binding) = ctx.binding(source).filter(|b| !ctx.is_dead(b)) else { continue };
            let Some(observation) = ctx.owner(&binding) else { continue };
            let Some(report) = observation.source(source, binding.epoch) else { continue };
            let follows = |name: &str| task.is_empty() || name == task;
            if !report.subtasks.iter().any(|s| s.sync.is_some() && follows(&s.task)) {
                continue;
            }
            let id = ctx.leader.workers.ask(&observation, source);
            asked.insert(source.clone(), id);
            let silent = observation.report.as_ref().is_none_or(|(_, at)| at.elapsed() > SILENT);
            if let Some(id) = id.filter(|_| !silent) {
                let took = Duration::from_millis(report.end.as_ref().map_or(0, |end| end.took_ms));
                let until = begun + (took * 2).clamp(WAIT, LONGEST);
                open.push((source, binding, id, until));
            }
        }
        loop {
            observed.mark_unchanged();
            let now = Instant::now();
            open.retain(|(source, binding, id, until)| {
                let answered = ctx.owner(binding).is_none_or(|observation| {
                    observation.source(source, binding.epoch).is_none_or(|r| answers(r, *id))
                });
                !answered && now < *until
            });
            let Some(until) = open.iter().map(|(.., until)| *until).min() else { return Self { asked } };
            let _ = tokio::time::timeout_at(until, observed.changed()).await;
        }
    }

    /// Checks that a report compares the source's tasks with the present end of its binlog. The error is a remark for the status; it is empty
    /// where no task follows the binlog.
    fn check(&self, source: &str, report: &SourceReport, age: Duration) -> Result<(), String> {
        match self.asked.get(source) {
            None => Err(String::new()),
            Some(None) => Err(format!(
                "whether it is synced is not known, and `synced` is false: the worker of source {source} is of an earlier version, which \
                 does not ask where the binlog ends now"
            )),
            Some(Some(id)) => {
                let end = report.end.as_ref();
                match answers(report, *id) && end.is_some_and(|end| end.error.is_empty()) {
                    true => Ok(()),
                    false => Err(end_not_known(source, end, age)),
                }
            }
        }
    }
}

fn answers(report: &SourceReport, id: u64) -> bool {
    report.end.as_ref().is_some_and(|end| end.question >= id)
}
