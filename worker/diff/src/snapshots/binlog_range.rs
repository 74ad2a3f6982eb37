//! Reads the transactions of a source's binlog up to a known position.
use dm_binlog::BinlogPosition;
use dm_proto::error::Code;
use dm_replication::StartAt;
use dm_worker_core::{context::Process, rules::Rules, transaction::BinlogRange};
use dm_worker_db::{failure::Failure, source::read_binlog_status};

use crate::servers::Source;

/// Opens the binlog of one of the diff's sources.
pub(super) async fn open_range(
    process: &Process,
    source: &Source,
    at: StartAt,
    end: BinlogPosition,
) -> Result<BinlogRange, Failure> {
    let identity = source.server.identity().await?;
    BinlogRange::open(process, &source.config, &identity, Rules::new(&source.subtask)?, at, end).await
}

/// Returns the current end of a source's binlog.
pub(super) async fn binlog_end(source: &Source) -> Result<BinlogPosition, Failure> {
    let message = "cannot read the current binlog position of the source";
    let mut session = source.server.session().await?;
    let status = source.server.timeout().run(message, read_binlog_status(session.begin_use()?)).await?;
    session.end_use();
    Ok(status.ok_or_else(|| Failure::new(Code::MasterStatusEmpty, message))?.location.position)
}
