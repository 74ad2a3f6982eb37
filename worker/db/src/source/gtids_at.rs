//! Converts a binlog position into a GTID set.
use std::collections::BTreeMap;

use dm_binlog::{BinlogPosition, Event, Flavor, Gtid, GtidSet};
use dm_dial::Query as _;
use dm_proto::{
    config::SourceConfig,
    error::{Code, Scope},
};
use dm_replication::StartAt;
use mysql_async::Conn;

use super::{BinlogScan, connect, list_binlog_files};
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
    if identity.flavor == Flavor::MariaDb
        && let Some(gtids) = query_mariadb_gtids(&mut connect(source).await?, position).await?
    {
        return Ok(gtids);
    }
    // MariaDB returns no GTIDs for a position that does not exist, and also after an oversized event. Only in the
    // second case can a scan of the binlog find them.
    if identity.flavor == Flavor::MariaDb && !has_position(source, position).await? {
        let message = format!("position {} does not exist in the binlog of the source", position.text());
        return Err(Failure::new(Code::PositionBeyondEnd, message));
    }
    scan_gtids_up_to(source, identity, position).await
}

async fn has_position(source: &SourceConfig, position: &BinlogPosition) -> Result<bool, Failure> {
    let files = list_binlog_files(&mut connect(source).await?).await;
    let files =
        files.map_err(|e| from_mysql(&e, Scope::Upstream, "cannot list the binlog files of the source"))?;
    Ok(files.iter().any(|(file, size)| *file == position.file && *size >= position.pos))
}

/// Has MariaDB compute the GTID position. Returns `None` if the position does not exist, or if an earlier event of its
/// file exceeds `max_allowed_packet`.
pub async fn query_mariadb_gtids(
    conn: &mut Conn,
    position: &BinlogPosition,
) -> Result<Option<String>, Failure> {
    let sql =
        format!("SELECT BINLOG_GTID_POS({}, {})", dm_schema::quote_string(&position.file), position.pos);
    let gtids: Option<Option<String>> = conn.query_first(sql).await.map_err(|e| {
        from_mysql(
            &e,
            Scope::Upstream,
            format!("cannot read the GTIDs at {} from the source", position.text()),
        )
    })?;
    Ok(gtids.flatten())
}

/// Computes the GTID set before `position`, from the list at the start of its file and the GTID events that follow.
pub async fn scan_gtids_up_to(
    source: &SourceConfig,
    identity: &ServerInfo,
    position: &BinlogPosition,
) -> Result<String, Failure> {
    let mut scan = BinlogScan::open(source, identity, StartAt::beginning_of_file(&position.file)).await?;
    let mut set = GtidSet::new(identity.flavor);
    // Without `gtid_strict_mode`, the last GTID of a domain need not be its highest, so the last one is tracked
    // separately and added to the set at the end.
    let mut last_gtids = BTreeMap::new();
    let with_domain = |gtid: &Gtid| match gtid {
        Gtid::MariaDb { domain, .. } => Some((*domain, gtid.clone())),
        Gtid::MySql { .. } => None,
    };

    let mut at = BinlogPosition::first_event(&position.file);
    while at < *position {
        let (header, event) = scan.next(|| at.text()).await?;
        match &event {
            Event::PreviousGtids(before) => set.union(&GtidSet::MySql(before.clone())),
            Event::Gtid(gtid) => {
                if let Some(gtid) = &gtid.gtid {
                    set.add(gtid);
                }
            }
            Event::MariaGtidList(list) => last_gtids.extend(list.gtids.iter().filter_map(with_domain)),
            Event::MariaGtid(event) => last_gtids.extend(with_domain(&event.gtid)),
            Event::Rotate(rotate) if rotate.file != position.file.as_bytes() => break,
            _ => {}
        }
        at.pos = header.next_position().map_or(at.pos, u64::from);
    }
    scan.close().await;

    if at != *position {
        let message = format!(
            "position {} is not an event boundary in the binlog of the source; the next boundary is at \
             offset {}",
            position.text(),
            at.pos
        );
        return Err(Failure::new(Code::PositionBeyondEnd, message));
    }

    for gtid in last_gtids.values() {
        set.add(gtid);
    }
    Ok(set.to_string())
}
