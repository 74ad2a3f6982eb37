//! What the checks of a task share, once both servers have responded.
use dm_proto::{
    config::{SourceConfig, SubtaskConfig},
    worker::CheckRequest,
};
use dm_schema::TableName;
use dm_target::Profile;
use dm_worker_db::server::ServerInfo;
use mysql_async::Conn;

use crate::catalog_cache::CatalogCache;

/// An open connection, and the description of its server.
pub(crate) struct ConnectedServer {
    pub conn: Conn,
    pub info: ServerInfo,
}

/// What is known about the two servers of a subtask.
#[derive(Clone, Copy)]
pub(crate) struct Servers<'a> {
    pub source: &'a ServerInfo,
    pub target: &'a ServerInfo,
    /// The capabilities of the target, or the default if the probe has failed.
    pub profile: &'a Profile,
}

/// The input of the checks that need both servers.
pub(crate) struct CheckContext<'a> {
    pub request: &'a CheckRequest,
    pub source_config: &'a SourceConfig,
    pub subtask: &'a SubtaskConfig,
    /// The subtasks of the task's other sources.
    pub other_subtasks: &'a [SubtaskConfig],
    pub servers: Servers<'a>,
    pub source: &'a mut Conn,
    pub target: &'a mut Conn,
    pub cache: CatalogCache,
    /// The task has never run, or starts over.
    pub is_new: bool,
    /// The task continues from a checkpoint. If a load has started without writing one, this and `is_new` are both false.
    pub resumes: bool,
    /// The source tables whose `transform` entries differ from the stored ones, under the names in those entries.
    pub restated_tables: Vec<TableName>,
}

impl CheckContext<'_> {
    /// Returns whether no earlier pre-check has seen the `transform` rules for a source table.
    pub(crate) fn is_rule_new(&self, source: &TableName) -> bool {
        self.is_new || self.restated_tables.iter().any(|table| table.folded() == source.folded())
    }
}

/// A table of the source and its name on the target.
#[derive(Debug, Clone)]
pub(crate) struct Route {
    pub source: TableName,
    pub target: TableName,
}
