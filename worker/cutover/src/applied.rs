//! Reads on the switch's own connection how much of the old side's binlog the new side has. A subtask's report cannot show
//! that, because the subtask may be connected to other servers than the switch.
use std::sync::Arc;

use dm_binlog::GtidSet;
use dm_proto::error::Code;
use dm_target::{AppliedState, ResumePoint};
use dm_worker_core::{checkpoint::read_applied_state, context::Process};
use dm_worker_db::failure::Failure;

use crate::{
    foreign_writes::{ForeignWrite, WriteDetector},
    gate::{Gate, Link},
    plan::Plan,
    position::Position,
    topology::{Channel, Side, TARGET, Topology},
};

/// Reads the checkpoint of a subtask on the server to which it writes.
pub(crate) async fn read_applied(link: &Link, channel: &Channel) -> Result<Option<AppliedState>, Failure> {
    let subtask = channel.subtask.clone();
    link.call("read the checkpoint", |conn| Box::pin(async move { read_applied_state(conn, &subtask).await }))
        .await
}

/// Returns the first change of a migrated table before `end` in the binlog of `old` that is not `applied`.
pub(crate) async fn first_missing_write(
    process: &Process,
    topology: &Arc<Topology>,
    old: &Gate,
    end: &Position,
    applied: AppliedState,
) -> Result<Option<ForeignWrite>, Failure> {
    // The scan starts where the checkpoint ends. It is not needed if the checkpoint already covers `end`.
    let is_same_server = applied.source_identity == end.server;
    let start = match applied.executed.resume_point() {
        ResumePoint::Gtid(set) if is_same_server || old.info.has_portable_gtids() => {
            if GtidSet::parse(old.info.flavor, &end.gtid).is_ok_and(|all| all.is_subset_of(&set)) {
                return Ok(None);
            }
            Position { gtid: set.to_string(), ..Position::default() }
        }
        ResumePoint::Position(Some(position)) if is_same_server => {
            if position.has_reached(&end.in_binlog()) {
                return Ok(None);
            }
            if position >= end.in_binlog() {
                let message = format!(
                    "the task is at {}, and has not followed {} to its new binlog name",
                    position.text(),
                    old.main.server
                );
                return Err(Failure::new(Code::CutoverFailed, message)
                    .workaround("Wait until the task is synced. Then start the switch again."));
            }
            end.moved_to(&position)
        }
        _ => {
            let message = format!(
                "the task has read server {}, but {} is server {}",
                applied.source_identity, old.main.server, end.server
            );
            return Err(Failure::new(Code::CutoverFailed, message)
                .workaround("Let the address lead to one server only. Then start the switch again."));
        }
    };

    // A checkpoint need not record the events that change nothing. A checkpoint before `end` therefore does not prove
    // that a write is missing, and the rest of the binlog has to be read.
    let mut detector = WriteDetector::open(process, topology, &old.main.server, &old.info, start).await?;
    detector.ignored = Some(applied.executed);
    detector.first_write_before(&end.in_binlog()).await
}

/// Returns a sentence that states how much of the target's binlog `source` has applied. Without a checkpoint of the
/// reverse task, that is the position of the switch.
pub(crate) async fn describe_applied(
    source: &Link,
    topology: &Topology,
    plan: &Plan,
) -> Result<String, Failure> {
    let start = plan.server(TARGET).position;
    let mut position =
        start.map_or_else(|| "the switch".to_owned(), |start| format!("the switch, at {}", start.to_wire()));
    for channel in topology.channels_to(&source.server.key) {
        match read_applied(source, channel).await?.map(|applied| applied.executed.resume_point()) {
            Some(ResumePoint::Gtid(set)) => position = format!("GTID set {set}"),
            Some(ResumePoint::Position(Some(end))) => position = format!("{}:{}", end.file, end.pos),
            _ => {}
        }
    }

    let target = topology.name_with_hosts(Side::Old);
    Ok(format!(
        "{} has applied the binlog of the {target} up to {position}, and may lack any later write",
        source.server
    ))
}
