//! One consistent snapshot of the source, read over several connections, and the exact binlog position it stands at.
use std::iter;

use dm_binlog::BinlogLocation;
use dm_schema::TableName;
use futures::future::try_join_all;
use mysql_async::Conn;

use super::{
    before::Before,
    deadline::{ANSWER, within},
    session::failed,
    table::LoadTable,
};
use crate::failure::Failure;

/// An open snapshot: every read on its connections sees the source as it was at one moment.
pub struct Snapshot {
    pub conn: Conn,
    /// With the same view.
    pub more: Vec<Conn>,
    /// Everything up to here is in it, and nothing after.
    pub at: BinlogLocation,
    /// Where the source could not be locked: the view is between `at` and here.
    pub until: Option<BinlogLocation>,
    /// Told to the user in the load's progress.
    pub method: &'static str,
    /// The tables from before it was opened.
    pub before: Before,
}

impl Snapshot {
    /// For people.
    pub fn shown(&self) -> String {
        format!("{}: {}, gtid-set: {}", self.method, self.at.position.text(), self.at.gtids)
    }

    /// All connections.
    pub fn conns(&mut self) -> impl Iterator<Item = &mut Conn> + Send {
        iter::once(&mut self.conn).chain(&mut self.more)
    }

    /// Every connection keeps these tables' definitions as they are: one that opened a table only when its turn comes would wait
    /// behind an ALTER that waits for another one.
    pub async fn keep(&mut self, tables: &[TableName]) -> Result<(), Failure> {
        let keeping = self.conns().map(async |conn| {
            for table in tables {
                LoadTable::open(conn, table, 0).await?;
            }
            Ok::<_, Failure>(())
        });
        try_join_all(keeping).await.map(drop)
    }

    /// In the order of [`Self::conns`].
    pub fn into_conns(self) -> Vec<Conn> {
        iter::once(self.conn).chain(self.more).collect()
    }

    /// Ends the snapshot.
    pub async fn close(conns: Vec<Conn>) -> Result<(), Failure> {
        let doing = "close the snapshot's connections";
        let closing =
            conns.into_iter().map(async |conn: Conn| conn.disconnect().await.map_err(|e| failed(&e, doing)));
        within(doing, ANSWER, try_join_all(closing)).await.map(drop)
    }
}
