//! Asks one source again and again where its binlog ends.
use std::{sync::Arc, time::Instant};

use dm_binlog::{BinlogPosition, Flavor, GtidSet};
use dm_dial::Query as _;
use dm_proto::{
    config::SourceConfig,
    error::{Code, Scope},
};
use mysql_async::Conn;

use super::{SourceIdentity, binlog_end, connect};
use crate::failure::{Failure, from_mysql};

/// What a source has said of the end of its binlog.
#[derive(Debug, Clone)]
pub struct SourceEnd {
    /// Identity of the server that names places so.
    pub server: String,
    pub position: BinlogPosition,
    /// Everything that it has executed.
    pub gtids: GtidSet,
    pub read_at: Instant,
}

/// Keeps its connection: an answer then takes no longer than the way to the source and back.
pub struct EndReader {
    source: Arc<SourceConfig>,
    conn: Option<(Conn, SourceIdentity)>,
}

impl EndReader {
    pub fn new(source: Arc<SourceConfig>) -> Self {
        Self { source, conn: None }
    }

    /// The present end. The deadline is the caller's: dropped in the middle, it leaves no connection behind.
    pub async fn read(&mut self) -> Result<SourceEnd, Failure> {
        if let Some((mut conn, identity)) = self.conn.take()
            && let Ok(end) = end_of(&mut conn, &identity).await
        {
            self.conn = Some((conn, identity));
            return Ok(end);
        }
        // The server closes what was idle for long, and another one may be behind the address now.
        let mut conn = connect(&self.source).await?;
        let identity = SourceIdentity::read(&mut conn).await?;
        let end = end_of(&mut conn, &identity).await?;
        self.conn = Some((conn, identity));
        Ok(end)
    }
}

async fn end_of(conn: &mut Conn, identity: &SourceIdentity) -> Result<SourceEnd, Failure> {
    let end = binlog_end(conn).await?;
    let end = end.ok_or_else(|| Failure::new(Code::MasterStatusEmpty, "the source writes no binlog"))?;
    let gtids = match identity.flavor {
        Flavor::MySql => end.at.gtids,
        Flavor::MariaDb => {
            let gtids: Option<String> = conn
                .query_first("SELECT @@GLOBAL.gtid_binlog_pos")
                .await
                .map_err(|e| from_mysql(&e, Scope::Upstream, "fail to read the last GTIDs of the binlog"))?;
            gtids.unwrap_or_default()
        }
    };
    let gtids = GtidSet::parse(identity.flavor, &gtids.replace(['\n', ' '], "")).map_err(|e| {
        Failure::new(Code::GtidUnparseable, format!("the source says that it has executed `{gtids}`"))
            .cause(e)
    })?;
    Ok(SourceEnd { server: identity.text(), position: end.at.position, gtids, read_at: Instant::now() })
}
