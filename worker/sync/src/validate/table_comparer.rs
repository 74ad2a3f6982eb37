//! Builds the queries that read the rows of one validated table from either server.
use dm_schema::{RowComparer, TableName};

use super::connections::Server;

/// How rows of one table are compared.
#[derive(Debug)]
pub(super) struct TableComparer {
    pub comparer: RowComparer,
    /// Whether other tables also write to the target table, so that an extra row there may be theirs.
    pub shared: bool,
    pub compares_all_columns: bool,
    pub source: TableName,
    pub target: TableName,
}

impl TableComparer {
    /// Returns one query for each condition, separated by `;`.
    pub(super) fn row_queries<'c>(
        &self,
        server: Server,
        conditions: impl Iterator<Item = &'c [u8]>,
    ) -> Vec<u8> {
        let mut sql = Vec::new();
        for condition in conditions {
            if !sql.is_empty() {
                sql.push(b';');
            }
            match server {
                Server::Source => self.comparer.push_source_query(&mut sql, condition),
                Server::Target => self.comparer.push_target_query(&mut sql, condition),
            }
        }
        sql
    }
}
