//! Returns the progress, the result and the script of a diff.
use std::time::Duration;

use dm_proto::{
    error::{Code, Error, shell_word},
    pb::{
        DiffMode, DiffProgress, DiffStage, GetDiffRequest, GetDiffResponse, GetDiffSqlRequest,
        GetDiffSqlResponse,
    },
    worker::DiffDetailsRequest,
};
use dm_state::{Diff, State};
use tokio::time::{Instant, sleep_until};

use super::{
    details::{collect_tables, fetch_details},
    selection::select_sources,
};
use crate::{
    api::workers::wait::wait_for_first_reports,
    context::LeaderContext,
    diff_status::{observe_diff, overall_stage},
    handler_error::HandlerError,
};

/// Limits `wait_ms`, which leaves time to fetch the tables within the time limit of a call.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// How long to wait for the workers' next reports, which arrive at least once per second.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the running or the last diff of a task. If the diff is replaced during the wait, the response describes
/// its successor.
pub(crate) async fn get(
    ctx: LeaderContext,
    request: GetDiffRequest,
) -> Result<GetDiffResponse, HandlerError> {
    let task = &request.task;
    let mut wait = Duration::from_millis(request.wait_ms.into()).min(MAX_WAIT);
    let (diff, progress) = loop {
        let Some(diff) = ctx.state(|state| find_diff(state, task, &request.sources))? else {
            return Ok(GetDiffResponse { result: true, ..GetDiffResponse::default() });
        };
        let mut sources = diff.desired.sources.clone();
        sources.retain(|id| request.sources.is_empty() || request.sources.contains(id));
        wait_for_first_reports(&ctx, &sources.iter().cloned().collect()).await?;
        match wait_for_end(&ctx, task, diff.desired.id, &sources, wait).await {
            Some(progress) => break (diff.desired, progress),
            None => wait = Duration::ZERO,
        }
    };

    let (sources, tables) = if request.tables || request.samples {
        collect_tables(&ctx, task, progress, request.samples).await?
    } else {
        (progress, Vec::new())
    };

    // The fetched tables can show the end before the workers' reports do. Until the reports arrive, the caller's next
    // request would attach to this result instead of starting a diff. So wait for the reports before responding.
    if overall_stage(&sources) != DiffStage::DiffRunning {
        let ids: Vec<String> = sources.iter().map(|progress| progress.source.clone()).collect();
        wait_for_end(&ctx, task, diff.id, &ids, REPORT_TIMEOUT).await;
    }

    Ok(GetDiffResponse {
        result: true,
        msg: String::new(),
        id: diff.id,
        mode: diff.mode,
        stage: overall_stage(&sources).into(),
        started_at_ms: diff.started_at_ms,
        sources,
        tables,
        selected_tables: diff.tables,
    })
}

/// Returns the task's diff, if any. Fails if one of `sources` does not take part.
fn find_diff(state: &State, task: &str, sources: &[String]) -> Result<Option<Diff>, Error> {
    select_sources(state, task, sources)?;
    let Some(diff) = state.diff(task) else { return Ok(None) };
    if let Some(source) = sources.iter().find(|source| !diff.includes(source)) {
        let message = format!("the last diff of task {task} does not include source {source}");
        let task = shell_word(task);
        let source = shell_word(source);
        return Err(Code::DiffRejected
            .error(message)
            .with_workaround(format!("Compare the source with `dmctl diff {task} -s {source}`.")));
    }
    Ok(Some(diff.clone()))
}

/// Returns the progress of diff `id` on `sources` once it has ended there, or after `timeout`. Returns `None` if
/// the diff is replaced or dropped.
pub(super) async fn wait_for_end(
    ctx: &LeaderContext,
    task: &str,
    id: u64,
    sources: &[String],
    timeout: Duration,
) -> Option<Vec<DiffProgress>> {
    let deadline = Instant::now() + timeout;
    let mut reports = ctx.leader.workers.changes();
    let mut assignments = ctx.leader.assignments.subscribe();
    loop {
        let progress = ctx.state(|state| {
            (state.diff(task)?.desired.id == id).then(|| observe_diff(ctx, state, task, id, sources))
        })?;
        if overall_stage(&progress) != DiffStage::DiffRunning || Instant::now() >= deadline {
            return Some(progress);
        }
        tokio::select! {
            Ok(()) = reports.changed() => {}
            Ok(()) = assignments.changed() => {}
            () = sleep_until(deadline) => {}
        }
    }
}

/// Returns one page of a source's script. Rejects a diff that has not finished, whose script is incomplete.
pub(crate) async fn get_sql(
    ctx: LeaderContext,
    request: GetDiffSqlRequest,
) -> Result<GetDiffSqlResponse, HandlerError> {
    let GetDiffSqlRequest { task, source, id, page } = request;
    let sources = [source.clone()];
    let no_script = |reason: &str| {
        let word = shell_word(&task);
        Code::DiffRejected
            .error(format!("diff {id} of task {task} has no script for source {source}: {reason}"))
            .with_workaround(format!("Create a script with `dmctl diff {word} --fix-sql fix.sql`."))
    };

    let diff = ctx.state(|state| find_diff(state, &task, &sources))?.filter(|diff| diff.desired.id == id);
    let diff = diff.ok_or_else(|| no_script("it is not the task's last diff"))?;
    if diff.desired.mode() != DiffMode::DiffFixSql {
        return Err(no_script("it was started in another mode").into());
    }
    // A new leader may not have the worker's report yet.
    let progress = wait_for_end(&ctx, &task, id, &sources, REPORT_TIMEOUT).await.unwrap_or_default();
    if overall_stage(&progress) != DiffStage::DiffFinished {
        return Err(no_script("no worker reports that it has finished").into());
    }

    let request = DiffDetailsRequest { source_id: source, task, id, samples: false, sql_page: Some(page) };
    let details = fetch_details(&ctx, request).await?;
    Ok(GetDiffSqlResponse {
        result: true,
        msg: String::new(),
        sql: details.sql,
        next_page: details.next_sql_page,
    })
}
