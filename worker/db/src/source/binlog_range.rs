//! Summarises a range of a MySQL source's binlog.
use std::time::Duration;

use dm_binlog::{BinlogPosition, Decoder, Event, Flavor, GtidSet, LAST_32_BIT_POSITION};
use dm_proto::{config::SourceConfig, error::Code};
use dm_replication::StartAt;

use super::binlog::{connect_binlog, corrupt_event_failure, next_event};
use crate::{connection::QueryTimeout, failure::Failure, server::ServerInfo};

/// The server may have to skip an entire binlog file before it sends the first event.
const READ_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(60)).with_code(Code::BinlogRead);
/// The prefixes of transaction control statements. Any other statement may be DDL.
const TRANSACTION_CONTROL: [&str; 5] = ["BEGIN", "COMMIT", "ROLLBACK", "SAVEPOINT", "XA "];

/// A summary of the binlog between a GTID set and a position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BinlogRangeSummary {
    /// The initial set plus the GTIDs in the range.
    pub gtids: GtidSet,
    pub transactions: usize,
    /// Whether table definitions may have changed. Also true for an end position beyond 4 GiB, which is
    /// ambiguous.
    pub may_contain_ddl: bool,
}

/// Reads a MySQL source's binlog from the GTID set `after` up to `end`. Returns the transactions in that
/// range, and whether they may include DDL. If `end` is beyond 4 GiB, reads nothing and assumes DDL.
pub async fn summarise_binlog_range(
    source: &SourceConfig,
    identity: &ServerInfo,
    after: GtidSet,
    end: &BinlogPosition,
) -> Result<BinlogRangeSummary, Failure> {
    let mut summary = BinlogRangeSummary {
        gtids: after.clone(),
        transactions: 0,
        may_contain_ddl: end.pos > LAST_32_BIT_POSITION,
    };
    if summary.may_contain_ddl {
        return Ok(summary);
    }
    let reading = async {
        let mut client = connect_binlog(source, identity, StartAt::Gtid(after)).await?;
        let mut decoder = Decoder::new(Flavor::MySql);
        let mut position = BinlogPosition::default();
        while position < *end {
            let bytes = next_event(&mut client).await?;
            let (header, event) =
                decoder.decode(&bytes).map_err(|e| corrupt_event_failure(position.text(), e))?;
            position.pos = header.next_position().map_or(position.pos, u64::from);
            match &event {
                Event::Rotate(rotate) => {
                    position = BinlogPosition {
                        file: String::from_utf8_lossy(rotate.file).into_owned(),
                        pos: rotate.position,
                    };
                }
                // The server has skipped transactions that are in the initial set.
                Event::Heartbeat(file) => {
                    let pos = u64::from(header.log_pos);
                    position = BinlogPosition { file: String::from_utf8_lossy(file).into_owned(), pos };
                }
                Event::Gtid(event) => {
                    event.gtid.iter().for_each(|gtid| summary.gtids.add(gtid));
                    summary.transactions += 1;
                }
                Event::Query(query) => {
                    let text = String::from_utf8_lossy(&query.query).to_ascii_uppercase();
                    summary.may_contain_ddl |=
                        !TRANSACTION_CONTROL.iter().any(|prefix| text.starts_with(prefix));
                }
                _ => {}
            }
        }
        client.close().await;
        Ok(summary)
    };
    let message = format!("cannot read the binlog of the source up to position {}", end.text());
    READ_TIMEOUT.run(&message, reading).await
}
