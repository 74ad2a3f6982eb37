//! What an error about one transaction says of the operators that end it.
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

/// Skipping is bad advice for these errors. With a full disk it loses the event's rows. In a loop it skips only one of
/// many transactions, and can let a DDL statement through.
fn must_not_skip(failure: &Failure) -> bool {
    [Code::SpoolFull, Code::TargetFull, Code::ReplicationLoop].iter().any(|c| failure.error.is(*c))
}

/// Puts the place and the commands that end it to an error about one transaction.
pub fn stopped(
    failure: Failure,
    context: &SubtaskContext,
    at: &BinlogPosition,
    gtid: Option<&Gtid>,
) -> Failure {
    let code = &failure.error;
    let ends = matches!(failure.next, Next::Person | Next::Retry) && code.verdict != Verdict::Fatal;
    if at.file.is_empty() || !ends || !is_of_one_event(&failure) {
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
    let place = format!("{}:{}", at.file, at.pos);
    let commands = format!(
        "To skip it: `dmctl binlog skip {task} --binlog-pos {place} -s {source}`; to run other statements in its place: \
         `dmctl binlog replace {task} --binlog-pos {place} -s {source} \"SQL;\"`."
    );
    let workaround = match failure.error.workaround.as_ref() {
        "" => commands,
        given => format!("{given} {commands}"),
    };
    failure.workaround(workaround).at(stop)
}
