//! Tests the connection to a source, checks its settings and lists its databases.
use std::cmp::Reverse;

use dm_proto::{
    pb::{InspectSourceRequest, InspectSourceResponse},
    worker::CheckRequest,
};

use crate::{
    api::{
        checks::check_lines::{to_check_line, warning_line},
        workers::{
            check::{CheckNotRun, is_failure, run_on_worker},
            source_access::SourceAccess,
            tables::list_on_worker,
        },
    },
    context::LeaderContext,
    handler_error::HandlerError,
};

/// Checks a source file or a stored source on a worker. Nothing is stored.
pub(crate) async fn handle(
    ctx: LeaderContext,
    request: InspectSourceRequest,
) -> Result<InspectSourceResponse, HandlerError> {
    let source = match request.file.as_str() {
        "" => SourceAccess::stored(&ctx, &request.source).await?,
        file => SourceAccess::from_file(&ctx, file).await?,
    };

    let check = CheckRequest {
        source_id: source.id.clone(),
        source_config: source.config.clone(),
        ..Default::default()
    };
    let checked = run_on_worker(&ctx, &source.worker, check).await.map_err(|CheckNotRun(error)| error)?;
    let mut response = InspectSourceResponse {
        result: !checked.items.iter().any(is_failure),
        lines: checked.items.into_iter().map(to_check_line).collect(),
        server: checked.source,
        ..Default::default()
    };

    if response.result || response.server.is_some() {
        let listed = list_on_worker(&ctx, &source, String::new()).await?;
        response.lines.extend(listed.error.map(|error| warning_line("databases", error.message)));
        response.databases = listed.schemas;
    }

    response.lines.sort_by_key(|line| Reverse(line.state()));
    Ok(response)
}
