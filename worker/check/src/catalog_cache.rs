//! Keeps the source's table names and definitions that one check has read, so that a later check need not read them again.
use std::collections::HashMap;

use dm_proto::error::Scope;
use dm_schema::TableName;
use dm_worker_db::{
    catalog::{
        Databases, TableSize, definition_from_result, list_table_sizes, list_user_tables,
        show_create_table_sql,
    },
    connection::BatchQuery as _,
    failure::{Failure, from_mysql},
};
use mysql_async::Conn;
use tokio::sync::OnceCell;

/// Definitions that one request reads.
pub(crate) const READ_BATCH_SIZE: usize = 200;

#[derive(Default)]
pub(crate) struct CatalogCache {
    tables: OnceCell<Vec<TableName>>,
    definitions: HashMap<TableName, String>,
}

impl CatalogCache {
    /// Lists the base tables outside the system databases, from the cache or else from `source`.
    pub(crate) async fn list_tables(&self, source: &mut Conn) -> Result<Vec<TableName>, Failure> {
        let listed = self.tables.get_or_try_init(|| list_user_tables(source)).await;
        listed
            .cloned()
            .map_err(|error| from_mysql(&error, Scope::Upstream, "cannot list the source's tables"))
    }

    /// Reads the sizes of the selected tables, from only their databases.
    pub(crate) async fn read_sizes(
        &self,
        source: &mut Conn,
        is_selected: impl Fn(&TableName) -> bool,
    ) -> Result<Vec<TableSize>, Failure> {
        let names = self.list_tables(source).await?;
        let schemas =
            names.iter().filter(|name| is_selected(name)).map(|name| name.schema.as_str()).collect();

        let mut tables = list_table_sizes(source, Databases::Only(&schemas)).await.map_err(|error| {
            from_mysql(&error, Scope::Upstream, "cannot read the sizes of the source's tables")
        })?;

        tables.retain(|table| is_selected(&table.name));
        Ok(tables)
    }

    pub(crate) fn insert_definition(&mut self, name: &TableName, create: &str) {
        self.definitions.insert(name.clone(), create.to_owned());
    }

    /// Returns the definition of each table, from the cache or else from `source`. A missing table has none.
    pub(crate) async fn read_definitions(
        &self,
        source: &mut Conn,
        names: &[&TableName],
    ) -> mysql_async::Result<Vec<Option<String>>> {
        let unknown = names.iter().copied().filter(|name| !self.definitions.contains_key(name));
        let queries: Vec<String> = unknown.map(show_create_table_sql).collect();
        let mut read = source.query_batch(&queries).await?.into_iter().map(definition_from_result);

        // `read` has the definitions of the unknown tables, in their order.
        let mut definitions = Vec::new();
        for name in names {
            match self.definitions.get(name) {
                Some(cached) => definitions.push(Some(cached.clone())),
                None => definitions.push(read.next().flatten()),
            }
        }
        Ok(definitions)
    }
}
