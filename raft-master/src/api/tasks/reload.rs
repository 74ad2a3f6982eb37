//! `reload`: has the workers copy tables again. They record the request on the target, where their progress is.
use dm_proto::{
    error::{Code, Error, shell_word},
    pb::{ReloadRequest, ReloadResponse},
    worker::{DefinitionOp, DefinitionRequest},
};

use crate::{
    api::{diff::normalise_tables, workers::subtask_request::call_worker},
    context::LeaderContext,
    handler_error::HandlerError,
};

/// Workers that report this checkpoint format can reload tables.
const RELOAD_FORMAT: u32 = 3;

pub(crate) async fn handle(
    ctx: LeaderContext,
    request: ReloadRequest,
) -> Result<ReloadResponse, HandlerError> {
    Ok(match reload(&ctx, &request).await {
        Ok(response) => response,
        Err(msg) => ReloadResponse { result: false, msg, tables: Vec::new() },
    })
}

/// Checks and unquotes the table names of a request.
pub(crate) fn reloaded_tables(request: &ReloadRequest) -> Result<Vec<String>, Error> {
    match normalise_tables(&request.task, &request.tables) {
        Ok(tables) if !tables.is_empty() => Ok(tables),
        _ => Err(rejection(request, "the list of tables is empty, too long, or has an unqualified name")
            .with_workaround(
                "Write each table as DATABASE.TABLE, or select a whole database as DATABASE.*.",
            )),
    }
}

/// Starts the reload on the affected sources. It requests a preview from all sources first, so that a rejection by one
/// source changes nothing.
async fn reload(ctx: &LeaderContext, request: &ReloadRequest) -> Result<ReloadResponse, String> {
    let task = &request.task;
    let entries = reloaded_tables(request).map_err(|error| error.to_string())?;
    let sources = select_sources(ctx, request).map_err(|error| error.to_string())?;
    let call = |source: &str, op: DefinitionOp| {
        let request = DefinitionRequest {
            source_id: source.to_owned(),
            task: task.clone(),
            op: op.into(),
            tables: entries.clone(),
            confirmed_tables: request.confirmed_tables.clone(),
            ..DefinitionRequest::default()
        };
        call_worker(ctx, "reload", request)
    };

    let mut unmatched = entries.clone();
    let mut affected = Vec::new();
    let mut tables = Vec::new();
    for source in &sources {
        let (_, preview) =
            call(source, DefinitionOp::DefinitionPreviewReload).await.map_err(|failure| failure.msg)?;
        unmatched.retain(|entry| preview.unmatched.contains(entry));
        if !preview.reloaded.is_empty() {
            affected.push(source);
        }
        tables.extend(preview.reloaded);
    }
    if !unmatched.is_empty() {
        let advice =
            format!("Check the names against the rules that `dmctl config task {}` shows.", shell_word(task));
        return Err(rejection(request, &format!("it migrates no table {}", unmatched.join(", ")))
            .with_workaround(advice)
            .to_string());
    }
    if request.dry_run {
        return Ok(ReloadResponse { result: true, msg: String::new(), tables });
    }

    let mut msg = String::new();
    for source in affected {
        let (_, started) =
            call(source, DefinitionOp::DefinitionReload).await.map_err(|failure| failure.msg)?;
        ctx.record_audit(&format!("reload {task} {} on {source}", entries.join(","))).await;
        msg = started.text;
    }
    Ok(ReloadResponse { result: true, msg, tables })
}

/// Returns the sources of the request. Fails if one of them cannot reload now.
fn select_sources(ctx: &LeaderContext, request: &ReloadRequest) -> Result<Vec<String>, Error> {
    let task = &request.task;
    let sources: Vec<String> = if request.sources.is_empty() {
        ctx.state(|state| {
            state.sources.keys().filter(|source| state.subtask(task, source).is_some()).cloned().collect()
        })
    } else {
        request.sources.clone()
    };
    if sources.is_empty() {
        return Err(Error::new(Code::TaskNotFound, format!("task {task} does not exist"))
            .with_workaround("Check the task's name with `dmctl query-status`."));
    }

    for source in &sources {
        if ctx.state(|state| state.unsettled_cutover_on(source).is_some()) {
            let advice = format!(
                "Wait until `dmctl cutover {} --status` shows that the switch has ended.",
                shell_word(task)
            );
            return Err(rejection(request, &format!("a switch of source {source} is running"))
                .with_workaround(advice));
        }

        let owner = ctx.binding(source).and_then(|binding| ctx.owner(&binding));
        if owner.is_some_and(|worker| worker.checkpoint_format < RELOAD_FORMAT) {
            let advice = "Upgrade the worker, which `dmctl list-member --worker` shows.";
            return Err(rejection(request, &format!("the worker of source {source} is too old"))
                .with_workaround(advice));
        }
    }
    Ok(sources)
}

fn rejection(request: &ReloadRequest, reason: &str) -> Error {
    Code::ReloadRejected.error(format!("cannot reload tables of task {}: {reason}", request.task))
}
