//! Waits for the result of `validation resolve-error`, for which the workers compare the rows again.
use std::time::Duration;

use dm_proto::{
    error::{Code, shell_word},
    pb::OperateValidationErrorResponse,
    worker::{ResolveResult, RowVerdict, Stage},
};
use tokio::time::{Instant, sleep};

use crate::{context::LeaderContext, status::ObservedSource};

const RESULT_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How far one source has processed a request.
enum Progress {
    Comparing,
    /// The request stays pending until the subtask runs.
    NotRunning,
    Done(ResolveResult),
}

/// Waits until `sources` have processed `verdict`, and adds to `response` what they have not resolved.
pub(super) async fn add_resolve_results(
    ctx: &LeaderContext,
    task: &str,
    sources: &[String],
    verdict: &RowVerdict,
    response: &mut OperateValidationErrorResponse,
) {
    let deadline = Instant::now() + RESULT_TIMEOUT;
    let word = shell_word(task);

    let mut different = 0;
    let mut not_compared = 0;
    for source in sources {
        while matches!(progress(ctx, task, source, verdict), Progress::Comparing) && Instant::now() < deadline
        {
            sleep(POLL_INTERVAL).await;
        }
        match progress(ctx, task, source, verdict) {
            Progress::Done(result) => {
                different += result.different;
                not_compared += result.not_compared;
            }
            Progress::Comparing | Progress::NotRunning => response.msg.push_str(&format!(
                "the rows of source {source} have not been compared yet: while the task runs, the errors of equal \
                 rows are resolved, and the others remain in `dmctl validation show-error {word}`; "
            )),
        }
    }

    if different + not_compared > 0 {
        let message = format!(
            "some validation errors of task {task} were not resolved (rows that still differ: {different}, rows \
             that cannot be compared: {not_compared})"
        );
        let error = Code::TablesDiffer.error(message).with_workaround(format!(
            "Run `dmctl diff {word} --repair`, then repeat the command. If the differences are intended, or the \
             table was dropped or has another key, run `dmctl validation ignore-error {word} --all`."
        ));
        response.result = false;
        response.msg.push_str(&error.to_string());
    }
}

fn progress(ctx: &LeaderContext, task: &str, source: &str, verdict: &RowVerdict) -> Progress {
    // The leader removes a request from the state only after the report that contains its result. So once the request
    // is not pending, the last report has the result.
    let is_pending = ctx.state(|state| {
        let validation = state.subtask(task, source).and_then(|subtask| subtask.validation.as_ref());
        validation.is_some_and(|v| {
            v.verdicts.iter().any(|other| RowVerdict { id: verdict.id, ..*other } == *verdict)
        })
    });

    let observed = ctx.state(|state| ObservedSource::capture(ctx, state, source));
    let Some(report) = observed.as_ref().and_then(|observed| observed.subtask(task)).map(|s| s.report) else {
        return Progress::NotRunning;
    };
    if is_pending {
        return if report.stage() == Stage::Paused { Progress::NotRunning } else { Progress::Comparing };
    }

    // A worker of an earlier release resolves every error, and reports no result. So a missing result means that no
    // error remains.
    let mut results = report.validation.iter().flat_map(|validation| &validation.resolve_results);
    Progress::Done(
        results.rfind(|r| (r.first, r.last) == (verdict.first, verdict.last)).copied().unwrap_or_default(),
    )
}
