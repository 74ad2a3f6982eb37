//! `binlog skip-statements`, which skips all statement-format DML that a source has logged so far.
use dm_proto::{
    error::{Code, Error, shell_word},
    pb::{CommonWorkerResponse, HandleErrorRequest},
    worker::{CheckRequest, CheckedBinlogEnd, ErrorOperator, OperatorKind},
};
use dm_state::STATEMENT_SKIPS_SINCE;

use super::handle_error::store_operator;
use crate::{
    api::workers::{
        check::{CheckNotRun, is_failure, run_on_worker},
        source_access::SourceAccess,
    },
    context::LeaderContext,
    handler_error::HandlerError,
};

/// Stores an operator whose position is the present end of the source's binlog, so that no later statement is skipped.
pub(super) async fn skip_statements(
    ctx: &LeaderContext,
    request: &HandleErrorRequest,
    sources: &[String],
) -> Result<CommonWorkerResponse, HandlerError> {
    let task = &request.task;
    let source = only_source(request, sources)?;
    ctx.require_cluster_version(STATEMENT_SKIPS_SINCE)?;

    let access = SourceAccess::stored(ctx, source).await?;
    let CheckedBinlogEnd { server, file, pos } = read_binlog_end(ctx, &access).await?;
    let outcome = format!(
        "the task skips the changes that were logged as statements before {file}:{pos}. No switch is possible until \
         all its tables are verified: once it has caught up, run `dmctl diff {} --repair`",
        shell_word(task)
    );

    let kind = OperatorKind::OperatorSkipStatements.into();
    let operator = ErrorOperator { kind, file, pos, server, ..Default::default() };
    let mut response = store_operator(ctx, task, source, &access.worker, operator).await?;
    if response.result {
        let separator = if response.msg.is_empty() { "" } else { "; " };
        response.msg += &format!("{separator}{outcome}");
    }
    Ok(response)
}

/// Rejects a request with a position, or for several sources: the command outdates every table of each source.
fn only_source<'s>(request: &HandleErrorRequest, sources: &'s [String]) -> Result<&'s str, Error> {
    if !request.binlog_pos.is_empty() || !request.sqls.is_empty() {
        let error = Code::InvalidOperation.error("binlog skip-statements takes no position and no statement");
        return Err(error.with_workaround("Omit `-b`. The command covers the binlog up to its present end."));
    }

    let [source] = sources else {
        let message = format!(
            "binlog skip-statements applies to one source, but these are selected: {}",
            sources.join(", ")
        );
        return Err(Code::InvalidOperation.error(message).with_workaround("Select one source with `-s`."));
    };
    Ok(source)
}

/// Has the source's worker read the end of the binlog. Fails if new sessions would log statements too.
async fn read_binlog_end(ctx: &LeaderContext, source: &SourceAccess) -> Result<CheckedBinlogEnd, Error> {
    let request = CheckRequest {
        source_id: source.id.clone(),
        source_config: source.config.clone(),
        reads_binlog_end: true,
        ..Default::default()
    };
    let response = run_on_worker(ctx, &source.worker, request).await.map_err(|CheckNotRun(error)| error)?;

    if let Some(error) = response.items.into_iter().filter(is_failure).find_map(|item| item.error) {
        return Err(error.into());
    }
    response.binlog_end.ok_or_else(|| {
        let message = format!(
            "dm-worker {} runs an earlier version that does not support binlog skip-statements",
            source.worker
        );
        Code::InvalidOperation
            .error(message)
            .with_workaround("Upgrade all workers, then run the command again.")
    })
}
