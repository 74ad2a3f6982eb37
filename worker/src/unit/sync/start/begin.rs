//! Starts a new binlog stream and writes its first checkpoint.
use std::sync::Arc;

use dm_binlog::{BinlogLocation, BinlogPosition};
use dm_proto::{
    config::{StartPosition, TaskMode},
    error::Code,
};
use dm_replication::StartAt;
use dm_schema::TableName;
use dm_target::{Attachment, ExecutedSet, ResumePoint};
use tracing::{info, warn};

use super::Start;
use crate::{
    checkpoint::{
        applied_before::{AppliedBefore, Window},
        dm_checkpoint::{DmCheckpoint, DmTables},
        start_point,
        stored::StoredTables,
    },
    context::SubtaskContext,
    failure::Failure,
    source::{Definitions, ServerLocation, SourceProof, effective_start, find_start_time, gtids_at},
    tables::{at_target::AtTarget, registry::Tables},
    target::errors::target_failure,
    unit::sync::rows::safe_mode::SafeMode,
};

/// Starts a new stream at the first of these that exists: `--start-time`, DM's checkpoint, `meta` in the task
/// file, or (as in DM) the current end of the binlog for an incremental task.
pub async fn begin(
    context: &SubtaskContext,
    attachment: &Attachment,
    dm: &DmTables,
) -> Result<Start, Failure> {
    let time = context.desired.borrow().as_ref().map(|d| d.start_time.clone()).unwrap_or_default();
    if !time.is_empty() {
        let position = find_start_time(&context.source, &context.identity, &time).await?;
        let start = StartPosition { file: Some(position.file), pos: position.pos, gtid: None };
        // As in DM, a time does not say exactly which transactions the target has, so some may be replayed.
        let window = window(context, false).await?;
        return begin_at(context, attachment, &start, Some(window), dm).await;
    }
    if let Some(checkpoint) = &dm.checkpoint {
        return begin_from(context, attachment, dm, checkpoint).await;
    }
    match &context.subtask.start {
        Some(start) => {
            start.given(&context.source_id)?;
            begin_at(context, attachment, start, None, dm).await
        }
        None if context.subtask.task_mode == TaskMode::Incremental => {
            let BinlogPosition { file, pos } =
                Definitions::new(Arc::clone(&context.source)).end().await?.position;
            warn!(%file, pos, "the task has no `meta`, so it starts at the current end of the source's binlog");
            let start = StartPosition { file: Some(file), pos, gtid: None };
            begin_at(context, attachment, &start, None, dm).await
        }
        None => Err(Failure::new(Code::MetaMissing, "the task has no binlog position to start from")),
    }
}

/// Starts a new stream at DM's checkpoint, in safe mode unless DM stopped cleanly.
pub async fn begin_from(
    context: &SubtaskContext,
    attachment: &Attachment,
    tables: &DmTables,
    dm: &DmCheckpoint,
) -> Result<Start, Failure> {
    let by_gtid = context.source.enable_gtid && context.gtid_mode();
    let window = if dm.exact { None } else { Some(window(context, true).await?) };
    let point = &dm.global;
    info!(
        place = %point.position.text(), gtids = %point.gtids,
        exact = dm.exact, "starting the binlog stream at DM's checkpoint"
    );
    begin_at(context, attachment, &dm.start(by_gtid), window, tables).await
}

/// Returns a safe-mode window up to the current end of the source's binlog, beyond which nothing can be
/// applied. DM's own exit point may be outdated, and without one DM merely guesses a minute.
async fn window(context: &SubtaskContext, strict: bool) -> Result<Window, Failure> {
    let mut at = Definitions::new(Arc::clone(&context.source)).end().await?;
    if !context.gtid_mode() {
        at.gtids.clear();
    }
    Ok(Window { end: ServerLocation { server: context.identity.text(), at }, strict })
}

/// Writes the first checkpoint of a stream that starts at `start`, and returns the pipeline's initial state.
async fn begin_at(
    context: &SubtaskContext,
    attachment: &Attachment,
    start: &StartPosition,
    window: Option<Window>,
    dm: &DmTables,
) -> Result<Start, Failure> {
    let start = effective_start(start, &context.source, &context.identity)?;
    let position = BinlogPosition::new(start.file.unwrap_or_default(), start.pos.max(4));
    let gtids = match start.gtid {
        _ if !context.gtid_mode() => String::new(),
        // A GTID set from the user is taken as it is.
        Some(set) => set,
        None => gtids_at(&context.source, &context.identity, &position).await?,
    };
    let first = BinlogLocation { position: position.clone(), gtids };
    let none: [(TableName, String); 0] = [];
    let mut point = start_point(context, attachment, &first, none).await?;
    let before = window.map(AppliedBefore::Window);
    point.windows = before.as_ref().map(AppliedBefore::to_text).unwrap_or_default();
    // Otherwise the next attempt would restart at DM's checkpoint and apply transactions twice.
    point.beside = dm.mark(context);
    let fresh = before.is_none();
    let safe_mode = SafeMode::new(context, before)?;
    let proof = SourceProof::parse(&point.position_proof)?;
    let mut executed = point.executed.clone();
    let generation = attachment
        .begin(point)
        .await
        .map_err(|e| target_failure(&context.process, &context.task, &context.source_id, &e))?;
    let at = match executed.resume_point() {
        ResumePoint::Gtid(set) => StartAt::Gtid(set),
        ResumePoint::Position(_) => {
            executed = ExecutedSet::up_to_position(generation, position.clone());
            StartAt::at_or_before(position.clone())
        }
    };
    info!(start = %executed, generation, "starting binlog replication");
    let tables = Tables::new(context, StoredTables::default())?;
    let position = Some(position).filter(|p| !p.is_none());
    Ok(Start {
        at,
        executed,
        done_ddl: Vec::new(),
        tables,
        at_target: AtTarget::default(),
        proof,
        known: None,
        safe_mode,
        position,
        fresh,
        dm_table: dm.present,
    })
}
