//! What a MySQL source has logged between two points.
use std::time::Duration;

use dm_binlog::{BinlogPosition, Decoder, Event, Flavor, GtidSet, LAST_32_BIT_POSITION};
use dm_proto::{config::SourceConfig, error::Code};
use dm_replication::StartAt;

use super::{
    SourceIdentity,
    binlog::{connect_binlog, damaged, next_event},
};
use crate::{connection::QueryTimeout, failure::Failure};

/// The server may have to skip a whole file first.
const READ_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(60)).with_code(Code::BinlogRead);
/// Statements that begin or end a transaction of rows.
const FRAMES: [&str; 5] = ["BEGIN", "COMMIT", "ROLLBACK", "SAVEPOINT", "XA "];

/// Between a GTID set and a position of the binlog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Logged {
    /// The set, and what came since.
    pub gtids: GtidSet,
    pub transactions: usize,
    /// Definitions may have changed; also said where the position can't be told from others.
    pub definitions: bool,
}

/// Reads on from the set to the position.
pub async fn logged(
    source: &SourceConfig,
    identity: &SourceIdentity,
    after: GtidSet,
    end: &BinlogPosition,
) -> Result<Logged, Failure> {
    let mut found =
        Logged { gtids: after.clone(), transactions: 0, definitions: end.pos > LAST_32_BIT_POSITION };
    if found.definitions {
        return Ok(found);
    }
    let reading = async {
        let mut client = connect_binlog(source, identity, StartAt::Gtid(after)).await?;
        let mut decoder = Decoder::new(Flavor::MySql);
        let mut position = BinlogPosition::default();
        while position < *end {
            let bytes = next_event(&mut client).await?;
            let (header, event) = decoder.decode(&bytes).map_err(|e| damaged(position.text(), e))?;
            position.pos = header.next_position().map_or(position.pos, u64::from);
            match &event {
                Event::Rotate(rotate) => {
                    position = BinlogPosition {
                        file: String::from_utf8_lossy(rotate.file).into_owned(),
                        pos: rotate.position,
                    };
                }
                // It has passed over what is in the set.
                Event::Heartbeat(file) => {
                    let pos = u64::from(header.log_pos);
                    position = BinlogPosition { file: String::from_utf8_lossy(file).into_owned(), pos };
                }
                Event::Gtid(event) => {
                    event.gtid.iter().for_each(|gtid| found.gtids.add(gtid));
                    found.transactions += 1;
                }
                Event::Query(query) => {
                    let text = String::from_utf8_lossy(&query.query).to_ascii_uppercase();
                    found.definitions |= !FRAMES.iter().any(|frame| text.starts_with(frame));
                }
                _ => {}
            }
        }
        client.close().await;
        Ok(found)
    };
    let message = format!("cannot read the binlog of the source up to position {}", end.text());
    READ_TIMEOUT.run(&message, reading).await
}
