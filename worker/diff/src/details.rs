//! Serves the parts of a diff's result that are too large for the worker's reports.
use dm_proto::{
    error::Code,
    worker::{DiffDetailsRequest, DiffDetailsResponse},
};
use dm_worker_core::{context::Process, target_server::classify_target_error};
use dm_worker_db::failure::Failure;
use futures::future::BoxFuture;

/// Returns the tables of a subtask's diff, or a page of its script.
pub fn diff_details<'a>(
    process: &'a Process,
    request: &'a DiffDetailsRequest,
) -> BoxFuture<'a, Result<DiffDetailsResponse, Failure>> {
    Box::pin(async move {
        let DiffDetailsRequest { source_id, task, id, .. } = request;
        let unknown = |what: &str| {
            Failure::new(
                Code::DiffRejected,
                format!(
                    "the worker of source {source_id} does not have the {what} of diff {id} of task {task}"
                ),
            )
            .workaround("The source may be moving to another worker. Repeat the command.")
        };

        let status = process
            .statuses
            .subtasks(source_id)
            .into_iter()
            .find(|status| status.task() == task)
            .ok_or_else(|| unknown("result"))?;

        let Some(page) = request.sql_page else {
            let (progress, tables) = status
                .diff
                .details(request.samples)
                .filter(|(progress, _)| progress.id == *id)
                .ok_or_else(|| unknown("result"))?;
            return Ok(DiffDetailsResponse {
                progress: Some(progress),
                tables,
                ..DiffDetailsResponse::default()
            });
        };

        let target = status.diff.script_location().ok_or_else(|| unknown("script"))?;
        let (sql, next_sql_page) = Box::pin(dm_target::read_script_page(&target, page))
            .await
            .map_err(|error| classify_target_error(&error))?;

        // The id is checked last, because another diff may have replaced the script during the read.
        let progress =
            status.diff.progress().filter(|progress| progress.id == *id).ok_or_else(|| unknown("script"))?;
        Ok(DiffDetailsResponse {
            progress: Some(progress),
            sql,
            next_sql_page,
            ..DiffDetailsResponse::default()
        })
    })
}
