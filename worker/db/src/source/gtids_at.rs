//! Converts a binlog position into a GTID set.
use dm_binlog::{BinlogPosition, Decoder, Event, Flavor, GtidSet};
use dm_dial::Query as _;
use dm_proto::{
    config::SourceConfig,
    error::{Code, Scope},
};
use dm_replication::StartAt;

use super::{
    binlog::{connect_binlog, corrupt_event_failure, next_event},
    connect,
};
use crate::{
    failure::{Failure, from_mysql},
    server::ServerInfo,
};

/// Returns the GTID set of all transactions before `position`, in the source's text form.
pub async fn gtids_at(
    source: &SourceConfig,
    identity: &ServerInfo,
    position: &BinlogPosition,
) -> Result<String, Failure> {
    match identity.flavor {
        Flavor::MariaDb => {
            let mut conn = connect(source).await?;
            let file = dm_schema::quote_string(&position.file);
            let sql = format!("SELECT BINLOG_GTID_POS({file}, {})", position.pos);
            let set: Option<Option<String>> = conn.query_first(sql).await.map_err(|e| {
                from_mysql(
                    &e,
                    Scope::Upstream,
                    "cannot read the GTID set of the start position from the source",
                )
            })?;
            // The result is NULL for a file that does not exist, and empty at the very beginning of the
            // binlog.
            set.flatten().ok_or_else(|| {
                let message =
                    format!("position {} does not exist in the binlog of the source", position.text());
                Failure::new(Code::PositionBeyondEnd, message)
            })
        }
        Flavor::MySql => scan_gtids_up_to(source, identity, position).await,
    }
}

/// Computes the GTID set before `position` on MySQL, from the file's Previous_gtids event and the GTID events
/// that follow.
async fn scan_gtids_up_to(
    source: &SourceConfig,
    identity: &ServerInfo,
    position: &BinlogPosition,
) -> Result<String, Failure> {
    let mut client = connect_binlog(source, identity, StartAt::beginning_of_file(&position.file)).await?;
    let mut decoder = Decoder::new(Flavor::MySql);
    let mut set = GtidSet::new(Flavor::MySql);
    let mut at = BinlogPosition::new(&position.file, 4);
    while at < *position {
        let bytes = next_event(&mut client).await?;
        let (header, event) = decoder.decode(&bytes).map_err(|e| corrupt_event_failure(at.text(), e))?;
        match &event {
            Event::PreviousGtids(before) => set.union(&GtidSet::MySql(before.clone())),
            Event::Gtid(gtid) => {
                if let Some(gtid) = &gtid.gtid {
                    set.add(gtid);
                }
            }
            Event::Rotate(rotate) if rotate.file != position.file.as_bytes() => break,
            _ => {}
        }
        at.pos = header.next_position().map_or(at.pos, u64::from);
    }
    client.close().await;
    if at != *position {
        let message = format!(
            "position {} is not an event boundary in the binlog of the source; the next boundary is at \
             offset {}",
            position.text(),
            at.pos
        );
        return Err(Failure::new(Code::PositionBeyondEnd, message));
    }
    Ok(set.to_string())
}
