//! Adds the `dmctl binlog` commands to an error about one transaction.
use dm_binlog::{BinlogPosition, Gtid};
use dm_proto::{
    error::{Code, Verdict, shell_word},
    worker::StopPoint,
};

use crate::{
    context::SubtaskContext,
    failure::{Failure, Next},
};

/// Whether it is about what stands in an event, and not about the stream, the source's server or the target.
pub fn is_of_one_event(failure: &Failure) -> bool {
    let others = [Code::BinlogCorrupt, Code::BinlogRead, Code::SourceIdentityChanged, Code::PacketRefused];
    !others.iter().any(|c| failure.error.is(*c))
}

/// Returns whether skipping the event would be harmful advice. With a full disk, skipping loses the event's
/// rows. In a replication loop, it skips only one of many transactions, and can let a DDL statement through.
fn must_not_skip(failure: &Failure) -> bool {
    [Code::SpoolFull, Code::TargetFull, Code::ReplicationLoop].iter().any(|c| failure.error.is(*c))
}

/// Adds the transaction's position to a failure, and the commands that skip or replace the transaction to its
/// workaround. Returns other failures, such as a lost connection, unchanged.
pub fn stopped(
    failure: Failure,
    context: &SubtaskContext,
    at: &BinlogPosition,
    gtid: Option<&Gtid>,
) -> Failure {
    let code = &failure.error;
    let can_be_resolved =
        matches!(failure.next, Next::Person | Next::Retry) && code.verdict != Verdict::Fatal;
    if at.file.is_empty() || !can_be_resolved || !is_of_one_event(&failure) {
        return failure;
    }
    let stop = StopPoint {
        file: at.file.clone(),
        pos: at.pos,
        gtid: gtid.map(ToString::to_string).unwrap_or_default(),
    };
    if must_not_skip(&failure) {
        return failure.at(stop);
    }
    let [task, source] = [&context.task, &context.source_id].map(|name| shell_word(name));
    let position = format!("{}:{}", at.file, at.pos);
    let commands = format!(
        "To skip it: `dmctl binlog skip {task} --binlog-pos {position} -s {source}`; to run other statements in its place: \
         `dmctl binlog replace {task} --binlog-pos {position} -s {source} \"SQL;\"`."
    );
    let workaround = match failure.error.workaround.as_ref() {
        "" => commands,
        given => format!("{given} {commands}"),
    };
    failure.workaround(workaround).at(stop)
}
