//! Polls a source for the end of its binlog.
use std::{sync::Arc, time::Instant};

use dm_binlog::{BinlogPosition, Flavor, GtidSet};
use dm_dial::Query as _;
use dm_proto::{
    config::SourceConfig,
    error::{Code, Scope},
};
use mysql_async::Conn;

use super::{connect, read_binlog_status};
use crate::{
    failure::{Failure, UNPARSEABLE_GTIDS_WORKAROUND, from_mysql},
    server::{ADDRESS_POLL_INTERVAL, ServerInfo},
};

/// The end of a source's binlog at one moment.
#[derive(Debug, Clone)]
pub struct SourceEnd {
    /// The identity of the server to which `position` refers.
    pub server: String,
    pub position: BinlogPosition,
    /// The GTIDs that the server has executed.
    pub gtids: GtidSet,
    pub read_at: Instant,
}

/// Reads the end of a source's binlog repeatedly. The connection stays open for a while, so that frequent polls
/// cost no handshake.
pub struct BinlogEndReader {
    source: Arc<SourceConfig>,
    conn: Option<(Conn, ServerInfo)>,
    connected_at: Instant,
}

impl BinlogEndReader {
    pub fn new(source: Arc<SourceConfig>) -> Self {
        Self { source, conn: None, connected_at: Instant::now() }
    }

    /// Returns the current end of the source's binlog. The caller must apply a timeout. Cancelling the call
    /// closes the connection.
    pub async fn read(&mut self) -> Result<SourceEnd, Failure> {
        if let Some((mut conn, identity)) = self.conn.take()
            && self.connected_at.elapsed() < ADDRESS_POLL_INTERVAL
            && let Ok(end) = read_source_end(&mut conn, &identity).await
        {
            self.conn = Some((conn, identity));
            return Ok(end);
        }

        // An old connection is replaced even if it works, because the address may lead to another server by now.
        self.connected_at = Instant::now();
        let mut conn = connect(&self.source).await?;
        let identity = ServerInfo::of_source(&mut conn).await?;
        let end = read_source_end(&mut conn, &identity).await?;
        self.conn = Some((conn, identity));
        Ok(end)
    }
}

/// Queries the current binlog position and the executed GTID set.
pub async fn read_source_end(conn: &mut Conn, identity: &ServerInfo) -> Result<SourceEnd, Failure> {
    let end = read_binlog_status(conn).await?;
    let end = end.ok_or_else(|| {
        Failure::new(
            Code::MasterStatusEmpty,
            "cannot read the binlog position: binary logging is disabled on the source",
        )
    })?;

    let gtids = match identity.flavor {
        Flavor::MySql => end.location.gtids,
        Flavor::MariaDb => {
            let gtids: Option<String> =
                conn.query_first("SELECT @@GLOBAL.gtid_binlog_pos").await.map_err(|e| {
                    from_mysql(&e, Scope::Upstream, "cannot read gtid_binlog_pos from the source")
                })?;
            gtids.unwrap_or_default()
        }
    };
    let gtids = GtidSet::parse(identity.flavor, &gtids.replace(['\n', ' '], "")).map_err(|e| {
        Failure::new(
            Code::GtidUnparseable,
            format!("cannot parse the executed GTID set `{gtids}` of the source"),
        )
        .workaround(UNPARSEABLE_GTIDS_WORKAROUND)
        .cause(e)
    })?;

    Ok(SourceEnd {
        server: identity.unique_id(),
        position: end.location.position,
        gtids,
        read_at: Instant::now(),
    })
}
