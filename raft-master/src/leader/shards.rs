//! The bound on what a worker reports of its merged tables.
use dm_proto::worker::ShardReport;
use prost::Message;

/// Bytes of a command beside the report in it.
const OTHER_BYTES: usize = 64 << 10;

/// Why a report of merged tables can't be stored in the replicated state, where a command has `max_command` bytes at most.
pub fn shards_too_large(report: &ShardReport, max_command: usize) -> Option<String> {
    let bytes = report.encoded_len();
    let tables = report.tables.len();
    (bytes + OTHER_BYTES > max_command).then(|| {
        format!(
            "{tables} tables of this source are merged, and their definitions have {bytes} bytes, more than the {max_command} bytes that the \
             masters can store: their DDL waits, and the DDL of other shards does not consider them; divide the tables among several tasks"
        )
    })
}
