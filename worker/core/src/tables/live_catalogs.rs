//! Reads the current table definitions from the source and the target.
use dm_binlog::Flavor;
use dm_schema::{TableModel, TableName};
use dm_worker_db::{
    failure::Failure,
    source::{SourceCatalog, SourceDefinition},
};

use super::other_sources::OtherSources;
use crate::{checkpoint::StoredTable, context::SubtaskContext, target_server::TargetCatalog};

/// Connections over which definitions are read.
pub struct LiveCatalogs {
    pub source: SourceCatalog,
    pub target: TargetCatalog,
    pub others: OtherSources,
    /// The source account can only read the binlog, so the task relies on the target's definitions.
    pub lacks_select: bool,
    /// The identity of a MariaDB source. It is empty for MySQL, whose GTIDs are always comparable, and while the stream
    /// has the positions of a previous server.
    server: String,
}

impl LiveCatalogs {
    pub fn new(context: &SubtaskContext) -> Self {
        Self {
            source: SourceCatalog::new(std::sync::Arc::clone(&context.source)),
            target: TargetCatalog::new(context),
            others: OtherSources::new(context),
            lacks_select: context.identity.grants.lacks_select(),
            server: match context.identity.flavor {
                Flavor::MariaDb if !context.identity.reads_previous_server() => context.identity.unique_id(),
                Flavor::MariaDb | Flavor::MySql => String::new(),
            },
        }
    }

    /// Returns a table's current definition on the source, or `None` if it has none or the account can read none.
    pub async fn read_visible_definition(
        &mut self,
        name: &TableName,
    ) -> Result<Option<SourceDefinition>, Failure> {
        if self.lacks_select { Ok(None) } else { self.source.read_definition(name).await }
    }

    /// Returns a table's current definition on the source, with the binlog location at which it was read.
    /// Returns `None` if the table does not exist.
    pub async fn source_definition(&mut self, name: &TableName) -> Result<Option<StoredTable>, Failure> {
        let definition = self.read_visible_definition(name).await?;
        Ok(definition.map(|definition| StoredTable {
            known_gtids: definition.at.gtids,
            known_file: definition.at.position.file,
            known_pos: definition.at.position.pos,
            known_server: self.server.clone(),
            is_from_current_server: !self.server.is_empty(),
            ..StoredTable::from_create(name, definition.create)
        }))
    }

    /// Returns a table's current definition on the source as a parsed model, or `None` if the table does not
    /// exist.
    pub async fn source_model(&mut self, name: &TableName) -> Result<Option<TableModel>, Failure> {
        let definition = self.read_visible_definition(name).await?;
        definition.map(|definition| StoredTable::from_create(name, definition.create).model()).transpose()
    }
}
