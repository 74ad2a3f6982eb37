//! The takeover: claims a source's lane rows on the target and reads the stored progress.

use std::time::Duration;

use dm_failpoints::{Failpoint, hold};
use futures::future::try_join_all;
use tokio::time::Instant;

use super::{
    connections::{IdentifiedLink, open_identified, open_lanes},
    fence_self_test::verify_fence,
    previous_owner::{acquire_ddl_lock, kill_previous_lanes, superseded_error, wait_for_ddl_jobs},
};
use crate::{
    batch::PartMark,
    conflict_detector::ConflictDetector,
    error::{ConnectionRole, TargetError},
    executed::ExecutedSet,
    format::check_format,
    lane::Lane,
    lane_progress::LaneProgress,
    link::Link,
    literal::text_literal,
    meta::{check_engines, check_meta_privileges, create_definition_table, engine_queries},
    meta_rows::{self, LaneRow, RowLock, StoredMeta},
    names::{CONTROL_LANE, MetaNames},
    profile::DdlTracking,
    resume::ResumeState,
    round_trip::RoundTripTime,
    shared::{ControlLane, Shared, State},
    spec::{MAIN_STREAM, TargetSpec},
    tracker::AckTracker,
    txn::TxnIdMode,
};

/// Runs steps 0 to 4 of the takeover (see `docs/internals/target-protocol.md`). Returns the shared state, the connected
/// but idle lanes, and the stored progress.
pub(super) async fn take_over(mut spec: TargetSpec) -> Result<(Shared, Vec<Lane>, ResumeState), TargetError> {
    if spec.lanes == 0 || spec.epoch == 0 {
        return Err(TargetError::Misuse {
            message: "a takeover needs an epoch and at least one lane".to_owned(),
        });
    }

    let names = MetaNames::new(&spec);
    // The lowest bit is set because attempt 0 marks a lane row that has never had a connection.
    let attempt: u64 = rand::random::<u64>() | 1;

    // (0) Check the owner before changing anything. The other connections are opened concurrently, but an
    // error of the check takes precedence.
    let opening = async {
        tokio::try_join!(
            open_lanes(&spec, 0..spec.lanes, attempt),
            open_identified(&spec, ConnectionRole::Ddl, None, &[]),
            Link::open(&spec, ConnectionRole::FenceTest)
        )
    };
    let (inspected, opened) = tokio::join!(Box::pin(inspect_meta(&spec, &names, attempt)), Box::pin(opening));
    let (control, previous, mode) = inspected?;
    let IdentifiedLink { link: mut control, server, max_packet: max_allowed_packet } = control;
    let (mut opened, (ddl_link, _), test_link) = opened?;

    // A stream keeps the transaction id mode that it started with. The caller reads the mode from the
    // executed set.
    spec.mode = mode;
    let extra_lanes = spec.lanes..min_lanes_for_parts(&spec, &previous)?;
    spec.lanes = spec.lanes.max(extra_lanes.end);
    opened.extend(open_lanes(&spec, extra_lanes, attempt).await?);

    let mut lanes = Vec::with_capacity(opened.len());
    for (index, opened) in (0..).zip(opened) {
        let link = opened.require_server(&spec, &server)?;
        lanes.push(Lane { index, link, seq: 0, checked: Default::default(), writes_binlog: true });
    }
    let mut ddl_link = ddl_link.require_server(&spec, &server)?;
    verify_fence(test_link, &spec, &names).await?;

    // (1) Kill the previous connections to release their row locks.
    hold(Failpoint::BeforeKill);
    kill_previous_lanes(&mut control, &spec, &previous).await?;

    // (2) Claim the lane rows.
    let (previous, pinged) = tokio::join!(
        Box::pin(claim_lane_rows(&mut control, &spec, &names, attempt, &previous)),
        RoundTripTime::measure(&mut ddl_link, spec.limits.statement)
    );
    let previous = previous?;
    let pinged = pinged?;
    hold(Failpoint::AfterTakeOver);

    // (3) Kill what remains of the previous attempt, and wait for its DDL connection to close.
    kill_previous_lanes(&mut control, &spec, &previous).await?;
    if spec.profile.ddl == DdlTracking::UserLock {
        acquire_ddl_lock(&mut ddl_link, &spec, &names, attempt).await?;
    }

    // (4) Read the progress. No previous owner can commit any more.
    let is_ours = |found: &[LaneRow]| match meta_rows::find_control_row(found)? {
        own if own.epoch == spec.epoch && own.attempt == attempt => Ok(()),
        other => Err(superseded_error(&spec, other)),
    };
    let idle = lanes.iter_mut().map(|lane| &mut lane.link).chain([&mut ddl_link]).collect();
    let reading = StoredMeta::read(&mut control, &spec, &names, is_ours);
    let StoredMeta {
        lanes: found,
        checkpoint,
        rules,
        meta_was_removed,
        damage,
        is_sealed,
        transform,
        server_of_unlogged_copy,
        ddl,
        load,
    } = Box::pin(keep_alive_during(reading, idle, &spec)).await?;

    let own = meta_rows::find_control_row(&found)?;
    let control_done = own.parse_done(spec.mode)?;
    if !spec.breaks_roster() {
        check_roster(&control_done, &found)?;
    }
    if control_done.has_transform && transform.is_none() {
        return Err(TargetError::MetaMissing {
            what: "the checkpoint's row with the task's `transform`".to_owned(),
        });
    }
    let generation = own.generation;
    if generation > 0 && checkpoint.as_ref().is_none_or(|c| c.generation != generation) {
        return Err(TargetError::MetaMissing { what: format!("the checkpoint of generation {generation}") });
    }

    let mut executed = ExecutedSet::empty(spec.mode, generation);
    if let Some(checkpoint) = &checkpoint {
        executed.merge(&checkpoint.executed)?;
    }
    let checkpointed = executed.clone();
    let parts = merge_lane_progress(&mut executed, &found, &spec, generation)?;

    let mut unfinished = ddl.iter().find(|r| !r.done).cloned();
    if let Some(jobs) = unfinished.as_mut().and_then(|record| record.jobs.as_mut()) {
        // Waiting for the jobs can kill their connection. A superseded worker must not do that to its successor, so
        // check the owner again.
        let row = meta_rows::read_control_row(&mut control, &spec, &names).await?;
        if row.attempt != attempt {
            return Err(superseded_error(&spec, &row));
        }
        // Reading a long job list can exceed the `wait_timeout` of the idle connections, so raise that timeout.
        let raise_timeout = format!("SET SESSION wait_timeout = {}", 3 * spec.limits.statement.as_secs());
        let idle = lanes.iter_mut().map(|lane| &mut lane.link).chain([&mut control]);
        try_join_all(idle.map(|link| link.execute(raise_timeout.as_bytes(), spec.limits.statement))).await?;
        wait_for_ddl_jobs(&mut ddl_link, &spec, jobs).await?;
    }
    let done_ddl: Vec<_> = ddl.iter().filter(|r| r.done).cloned().collect();

    let mut lane_done = Vec::new();
    for index in 0..spec.lanes {
        let row = found.iter().find(|r| is_lane(r, &spec, index));
        let done = row.map(|r| r.parse_done(spec.mode)).transpose()?;
        lane_done.push(done.unwrap_or_else(|| LaneProgress::empty(spec.mode, generation)));
    }

    let in_stream = found.iter().filter(|r| r.stream == spec.stream && r.lane >= 0).count();
    let state = State {
        tracker: AckTracker::new(executed.clone()),
        detector: ConflictDetector::new(spec.lanes),
        lane_done,
        control_done,
        checkpointed,
        generation,
        windows: checkpoint.as_ref().map(|c| c.windows.clone()).unwrap_or_default(),
        ddl_done: done_ddl.iter().filter_map(|r| Some((r.txn.clone()?, r.txn_text.clone()))).collect(),
        has_surplus_lanes: spec.stream == MAIN_STREAM && in_stream > spec.lanes as usize,
        split_transaction: None,
        open_chunks: std::collections::HashMap::new(),
        chunk_batches: std::collections::HashMap::new(),
        ddl_tables: Vec::new(),
        ddl_origins: std::collections::HashMap::new(),
        expects_ddl: false,
        postponed_done: None,
        stored_intent: None,
        has_unfinished_ddl: unfinished.is_some(),
        rejected_transactions: Vec::new(),
        rejected_rows: Vec::new(),
        rejected_statement: 0,
        skips_binlog_of_chunks: false,
        index_builds: 0,
        load_finished: false,
        in_flight: 0,
        stats: crate::TargetStats::default(),
        times: crate::ExecutionTimes::default(),
    };

    let seq = own.seq;
    let has_lost_commits =
        spec.witness.reset(found.iter().map(|row| ((row.stream, row.lane), row.seq)).collect());
    let epoch_changed = previous.iter().any(|r| r.epoch != spec.epoch);
    let round_trip_time = RoundTripTime(pinged.0.min(control.fastest_query));
    let shared = Shared::new(
        spec,
        names,
        attempt,
        (max_allowed_packet, round_trip_time),
        state,
        ControlLane { link: control, seq, busy: false },
        ddl_link,
    );
    insert_missing_lane_rows(&shared, &found).await?;

    for (lane, index) in lanes.iter_mut().zip(0..) {
        lane.seq = found.iter().find(|r| is_lane(r, &shared.spec, index)).map_or(0, |r| r.seq);
        lane.checked = shared.spec.witness.seqs();
    }

    let done_ddl =
        done_ddl.into_iter().filter(|r| r.txn.as_ref().is_some_and(|t| !executed.contains(t))).collect();
    let resume = ResumeState {
        resume_point: executed.resume_point(),
        executed,
        generation,
        checkpoint,
        rules,
        meta_was_removed,
        damage,
        is_sealed,
        transform,
        server_of_unlogged_copy,
        has_lost_commits,
        unfinished_ddl: unfinished,
        done_ddl,
        parts,
        load,
        max_allowed_packet,
        epoch_changed,
    };
    Ok((shared, lanes, resume))
}

/// Opens the control lane and checks the meta tables and their owner. Returns the connection, the lane rows
/// and the stream's transaction id mode. Creates the definition table if it is missing.
async fn inspect_meta(
    spec: &TargetSpec,
    names: &MetaNames,
    attempt: u64,
) -> Result<(IdentifiedLink, Vec<LaneRow>, TxnIdMode), TargetError> {
    let (mut control, mut engines) =
        open_identified(spec, ConnectionRole::Control, Some((CONTROL_LANE, attempt)), &engine_queries(spec))
            .await?;

    let checked = check_engines(spec, &mut engines);
    if matches!(checked, Err(TargetError::MetaMissing { .. })) {
        check_meta_privileges(&mut control.link, spec, names).await?;
    }
    let has_definitions = checked?;

    let queries =
        [meta_rows::lanes_query(spec, names, RowLock::None), meta_rows::checkpoint_query(spec, names)];
    let mut results = control
        .link
        .query_many(&queries, spec.limits.statement)
        .await
        .map_err(meta_rows::map_missing_table)?;
    let previous = meta_rows::parse_lane_rows(&mut results)?;
    check_owner(spec, &previous)?;

    if !has_definitions {
        create_definition_table(&mut control.link, spec, names).await?;
    }

    let mode = meta_rows::parse_checkpoint(&mut results, spec.mode)?
        .map_or(spec.mode, |started| started.executed.mode());
    Ok((control, previous, mode))
}

/// Pings the `idle` connections while `work` runs, which may take longer than their `wait_timeout`.
async fn keep_alive_during<T>(
    work: impl Future<Output = Result<T, TargetError>>,
    mut idle: Vec<&mut Link>,
    spec: &TargetSpec,
) -> Result<T, TargetError> {
    let mut work = std::pin::pin!(work);
    loop {
        if let Ok(result) = tokio::time::timeout(spec.limits.ping, &mut work).await {
            return result;
        }
        try_join_all(Vec::from_iter(idle.iter_mut().map(|link| link.ping(spec.limits.statement)))).await?;
    }
}

/// Adds the transactions that the main stream's lane rows record to `executed`. Returns the marks of the transactions
/// that are still only partly applied.
fn merge_lane_progress(
    executed: &mut ExecutedSet,
    found: &[LaneRow],
    spec: &TargetSpec,
    generation: u64,
) -> Result<Vec<PartMark>, TargetError> {
    let mut parts = Vec::new();
    for row in found.iter().filter(|row| row.stream == MAIN_STREAM) {
        if row.generation != generation {
            return Err(TargetError::Corrupt {
                what: format!("row {} of the `_lane` table", row.lane),
                message: format!("generation {} instead of {generation}", row.generation),
            });
        }

        executed.merge(&row.parse_low(spec.mode)?)?;
        let done = row.parse_done(spec.mode)?;
        executed.merge(&done.set)?;
        parts.extend(done.part);
    }

    parts.retain(|part| !executed.contains(&part.txn));
    Ok(parts)
}

/// Returns whether `row` belongs to lane `index` of the stream in `spec`.
fn is_lane(row: &LaneRow, spec: &TargetSpec, index: u32) -> bool {
    row.stream == spec.stream && i64::from(row.lane) == i64::from(index)
}

/// Fails if the control row is missing, or a row has a higher epoch, another cluster's id or a later format.
fn check_owner(spec: &TargetSpec, found: &[LaneRow]) -> Result<(), TargetError> {
    meta_rows::find_control_row(found)?;
    for row in found {
        spec.check_owner(&row.cluster_id)?;
        if row.epoch > spec.epoch && !spec.breaks_epoch() {
            return Err(TargetError::Fenced { epoch: spec.epoch, epoch_found: row.epoch });
        }
    }
    found.iter().try_for_each(|row| check_format(&row.done))
}

/// Returns the minimum number of lanes needed to keep every lane with a partly applied transaction, plus a
/// free one.
fn min_lanes_for_parts(spec: &TargetSpec, found: &[LaneRow]) -> Result<u32, TargetError> {
    let mut lanes = 0;
    let mut marks = 0;
    for row in found.iter().filter(|r| r.stream == spec.stream && r.lane >= 0) {
        if row.parse_done(spec.mode)?.part.is_some() {
            lanes = lanes.max(u32::try_from(row.lane).unwrap_or(0) + 1);
            marks += 1;
        }
    }
    Ok(if marks > 0 { lanes.max(marks + 1) } else { lanes })
}

/// Writes this worker's epoch and `attempt` to the source's lane rows (step 2), and returns the rows as they
/// were before. After a lock conflict, kills the connections of the `previous` rows and retries.
async fn claim_lane_rows(
    link: &mut Link,
    spec: &TargetSpec,
    names: &MetaNames,
    attempt: u64,
    previous: &[LaneRow],
) -> Result<Vec<LaneRow>, TargetError> {
    let started = Instant::now();
    loop {
        match try_claim_lane_rows(link, spec, names, attempt).await {
            Ok(rows) => return Ok(rows),
            // A previous connection holds a row lock until its request finishes or the kill takes effect.
            Err(error) if error.is_conflict() && started.elapsed() < spec.limits.takeover => {
                kill_previous_lanes(link, spec, previous).await?;
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Locks the control row and then all lane rows in key order, checks the owner again, and commits this epoch
/// and attempt to every row. Returns the rows as they were before.
async fn try_claim_lane_rows(
    link: &mut Link,
    spec: &TargetSpec,
    names: &MetaNames,
    attempt: u64,
) -> Result<Vec<LaneRow>, TargetError> {
    let timeout = spec.limits.statement;
    let locking = [
        "ROLLBACK".to_owned(),
        spec.profile.begin.to_owned(),
        meta_rows::control_query(spec, names, RowLock::ForUpdate),
        meta_rows::lanes_query(spec, names, RowLock::ForUpdate),
    ];
    let locked = link.query_many(&locking, timeout).await.map_err(meta_rows::map_missing_table)?;
    let rows = meta_rows::parse_lane_rows(&mut locked.skip(locking.len() - 1))?;
    check_owner(spec, &rows)?;

    let update = format!(
        "UPDATE {} SET `epoch` = {}, `attempt` = {attempt}, `cluster_id` = {} WHERE `source_id` = {}",
        names.lane,
        spec.epoch,
        text_literal(&spec.cluster_id),
        text_literal(&spec.source_id)
    );
    let result = link.execute(update.as_bytes(), timeout).await?;
    if result.affected != rows.len() as u64 {
        return Err(TargetError::Corrupt {
            what: "the `_lane` table".to_owned(),
            message: format!("{} of {} rows were taken over", result.affected, rows.len()),
        });
    }

    hold(Failpoint::BeforeTakeOver);
    link.execute(b"COMMIT", timeout).await?;
    Ok(rows)
}

/// Fails if `found` lacks a lane row that must exist according to the lane counts stored in `control`.
fn check_roster(control: &LaneProgress, found: &[LaneRow]) -> Result<(), TargetError> {
    for &(stream, count) in &control.roster {
        for lane in 0..count {
            if !found.iter().any(|r| r.stream == stream && i64::from(r.lane) == i64::from(lane)) {
                return Err(TargetError::MetaMissing {
                    what: format!("the `_lane` table's row for lane {lane} of stream {stream}"),
                });
            }
        }
    }
    Ok(())
}

/// Inserts the lane rows that `spec.lanes` requires and `found` lacks, in one transaction on the control
/// lane.
async fn insert_missing_lane_rows(shared: &Shared, found: &[LaneRow]) -> Result<(), TargetError> {
    let spec = &shared.spec;
    let missing: Vec<u32> =
        (0..spec.lanes).filter(|&index| !found.iter().any(|r| is_lane(r, spec, index))).collect();
    if missing.is_empty() {
        return Ok(());
    }

    let generation = shared.state().generation;
    let values: Vec<String> = missing
        .iter()
        .map(|lane| {
            format!(
                "({}, {}, {lane}, {}, {}, {}, 0, {generation}, '', '')",
                text_literal(&spec.source_id),
                spec.stream,
                text_literal(&spec.cluster_id),
                spec.epoch,
                shared.attempt
            )
        })
        .collect();
    let sql = format!(
        "INSERT INTO {} (`source_id`, `stream`, `lane`, `cluster_id`, `epoch`, `attempt`, `seq`, `generation`, `low`, \
         `done`) VALUES {}",
        shared.names.lane,
        values.join(", ")
    );

    shared.set_roster(spec.stream, spec.lanes);
    hold(Failpoint::BeforeLaneRows);
    shared
        .with_control_lane(async |shared, control| {
            shared
                .send_control_request(control, &[], |request| {
                    request.record_exactly(sql.as_bytes(), missing.len() as u64)
                })
                .await
        })
        .await?;
    hold(Failpoint::AfterLaneRows);
    Ok(())
}
