//! Starts a new binlog stream and writes its first checkpoint.
use std::sync::Arc;

use dm_binlog::{BinlogLocation, BinlogPosition, FIRST_EVENT_POS};
use dm_proto::{
    config::{StartPosition, TaskMode},
    error::Code,
};
use dm_replication::StartAt;
use dm_target::{Attachment, ExecutedSet, ResumePoint};
use dm_worker_core::{
    checkpoint::{
        AppliedBefore, DmCheckpoint, DmTables, SafeModeWindow, StartDefinitions, build_start_point,
        find_initial_lookalikes, set_first_resume_location, start_on_current_server,
    },
    context::SubtaskContext,
    tables::{PersistedDefinitions, TableRegistry},
    target_server::target_failure,
};
use dm_worker_db::{
    failure::Failure,
    source::{
        ServerLocation, SourceCatalog, SourceFingerprint, effective_start, gtids_at, position_at_start_time,
    },
};
use tracing::{info, warn};

use super::StreamStart;
use crate::rows::safe_mode::SafeMode;

/// Starts a new stream at the first of these that exists: `--start-time`, DM's checkpoint, `meta` in the task
/// file, or (as in DM) the current end of the binlog for an incremental task.
pub(super) async fn start_new_stream(
    context: &SubtaskContext,
    attachment: &Attachment,
    dm: &DmTables,
) -> Result<StreamStart, Failure> {
    let start_time =
        context.desired.borrow().as_ref().map(|desired| desired.start_time.clone()).unwrap_or_default();
    if !start_time.is_empty() {
        let position = position_at_start_time(&context.source, &context.identity, &start_time).await?;
        let start = StartPosition { file: Some(position.file), pos: position.pos, gtid: None };
        // As in DM, a time does not say exactly which transactions the target has, so some may be replayed.
        let window = SafeModeWindow { end: current_binlog_end(context).await?, strict: false };
        return start_at_position(context, attachment, &start, Some(window), dm).await;
    }

    if let Some(checkpoint) = &dm.checkpoint {
        return start_from_dm_checkpoint(context, attachment, dm, checkpoint).await;
    }

    match &context.subtask.start {
        Some(start) => {
            start.ensure_specified(&context.source_id)?;
            start_at_position(context, attachment, &start_on_current_server(context, start)?, None, dm).await
        }
        None if context.subtask.task_mode == TaskMode::Incremental => {
            let BinlogPosition { file, pos } =
                SourceCatalog::new(Arc::clone(&context.source)).binlog_end().await?.position;
            warn!(%file, pos, "the task has no `meta`, so it starts at the current end of the source's binlog");
            let start = StartPosition { file: Some(file), pos, gtid: None };
            start_at_position(context, attachment, &start, None, dm).await
        }
        None => Err(Failure::new(Code::MetaMissing, "the task has no binlog position to start from")),
    }
}

/// Starts a new stream at DM's checkpoint, in safe mode unless DM stopped cleanly.
pub(super) async fn start_from_dm_checkpoint(
    context: &SubtaskContext,
    attachment: &Attachment,
    tables: &DmTables,
    dm: &DmCheckpoint,
) -> Result<StreamStart, Failure> {
    let by_gtid = context.source.enable_gtid && context.gtid_mode();
    let window = if dm.exact {
        None
    } else {
        Some(SafeModeWindow { end: current_binlog_end(context).await?, strict: true })
    };

    let point = &dm.global;
    info!(
        place = %point.position.text(), gtids = %point.gtids,
        exact = dm.exact, "starting the binlog stream at DM's checkpoint"
    );
    start_at_position(context, attachment, &dm.start_position(by_gtid), window, tables).await
}

/// Returns the current end of the source's binlog. Safe mode ends there, because nothing beyond it can be applied.
/// DM's own exit point may be outdated, and without one DM merely guesses a minute.
async fn current_binlog_end(context: &SubtaskContext) -> Result<ServerLocation, Failure> {
    let mut at = SourceCatalog::new(Arc::clone(&context.source)).binlog_end().await?;
    if !context.gtid_mode() {
        at.gtids.clear();
    }
    Ok(ServerLocation { server: context.identity.unique_id(), at })
}

/// Writes the first checkpoint of a stream that starts at `start`, and returns the pipeline's initial state.
async fn start_at_position(
    context: &SubtaskContext,
    attachment: &Attachment,
    start: &StartPosition,
    window: Option<SafeModeWindow>,
    dm: &DmTables,
) -> Result<StreamStart, Failure> {
    let start = effective_start(start, &context.source, &context.identity)?;
    let position = BinlogPosition::new(start.file.unwrap_or_default(), start.pos.max(FIRST_EVENT_POS));
    let gtids = match start.gtid {
        _ if !context.gtid_mode() => String::new(),
        // A GTID set from the user is taken as it is.
        Some(set) => set,
        None => gtids_at(&context.source, &context.identity, &position).await?,
    };
    let first = BinlogLocation { position: position.clone(), gtids };

    find_initial_lookalikes(context).await?;
    let definitions = StartDefinitions::read(context).await?;
    let mut point = build_start_point(context, attachment, &first, definitions).await?;
    let (stored, persisted) = PersistedDefinitions::from_start_point(&point)?;
    let before = window.map(AppliedBefore::Window);
    if let Some(before) = &before {
        point.windows = format!("{}\n{}", before.to_text(), point.windows).trim_end().to_owned();
    }
    set_first_resume_location(context, &mut point, &first)?;
    // Mark DM's checkpoint as seen. Otherwise the next attempt would restart there and apply transactions twice.
    point.extra_statements = dm.mark_as_seen_sql(context);

    let fresh = before.is_none();
    let safe_mode = SafeMode::new(context, before).await?;
    let fingerprint = SourceFingerprint::parse(&point.source_fingerprint)?;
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

    let tables = TableRegistry::new(context, stored)?;
    let position = if position.is_none() { None } else { Some(position) };
    Ok(StreamStart {
        at,
        gtids_at_start: None,
        surviving_gtids: None,
        executed,
        done_ddl: Vec::new(),
        tables,
        persisted,
        fingerprint,
        applied_up_to: None,
        safe_mode,
        position,
        fresh,
        dm_table: dm.present,
    })
}
