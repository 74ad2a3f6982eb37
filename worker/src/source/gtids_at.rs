//! The transactions before a position of the source's binlog.
use dm_binlog::{BinlogPosition, Decoder, Event, Flavor, GtidSet};
use dm_dial::Query as _;
use dm_proto::{
    config::SourceConfig,
    error::{Code, Scope},
};
use dm_replication::StartAt;

use super::{
    SourceIdentity,
    binlog::{connect_binlog, damaged, next_event},
    connect,
};
use crate::failure::{Failure, from_mysql};

/// The GTID set before a position, in the source's own text form.
pub async fn gtids_at(
    source: &SourceConfig,
    identity: &SourceIdentity,
    position: &BinlogPosition,
) -> Result<String, Failure> {
    match identity.flavor {
        Flavor::MariaDb => {
            let mut conn = connect(source).await?;
            let file = dm_schema::quote_string(&position.file);
            let sql = format!("SELECT BINLOG_GTID_POS({file}, {})", position.pos);
            let set: Option<Option<String>> = conn.query_first(sql).await.map_err(|e| {
                from_mysql(&e, Scope::Upstream, "fail to ask for the GTIDs of the start position")
            })?;
            // Nothing comes back for a file that does not exist; the empty text is the very beginning.
            set.flatten().ok_or_else(|| {
                let message = format!("the source has no position {}", position.text());
                Failure::new(Code::PositionBeyondEnd, message)
            })
        }
        Flavor::MySql => scan(source, identity, position).await,
    }
}

/// MySQL: every GTID before the position stands in the file's head and its events.
async fn scan(
    source: &SourceConfig,
    identity: &SourceIdentity,
    position: &BinlogPosition,
) -> Result<String, Failure> {
    let mut client = connect_binlog(source, identity, StartAt::file(&position.file)).await?;
    let mut decoder = Decoder::new(Flavor::MySql);
    let mut set = GtidSet::new(Flavor::MySql);
    let mut at = BinlogPosition::new(&position.file, 4);
    while at < *position {
        let bytes = next_event(&mut client).await?;
        let (header, event) = decoder.decode(&bytes).map_err(|e| damaged(at.text(), e))?;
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
            "{} is not the end of an event of the source's binlog; the next one is at {}",
            position.text(),
            at.pos
        );
        return Err(Failure::new(Code::PositionBeyondEnd, message));
    }
    Ok(set.to_string())
}
