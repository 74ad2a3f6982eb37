//! Keeps the source's table definitions that one check has read, so that a later check need not read them again.
use std::collections::HashMap;

use dm_schema::TableName;
use dm_worker_db::{
    catalog::{definition_from_result, show_create_table_sql},
    connection::BatchQuery as _,
};
use mysql_async::Conn;

#[derive(Default)]
pub struct DefinitionCache(HashMap<TableName, String>);

impl DefinitionCache {
    pub fn insert(&mut self, name: &TableName, create: &str) {
        self.0.insert(name.clone(), create.to_owned());
    }

    /// Returns the definition of each table, from the cache or else from `source`. A missing table has none.
    pub async fn read(
        &self,
        source: &mut Conn,
        names: &[&TableName],
    ) -> mysql_async::Result<Vec<Option<String>>> {
        let unknown = names.iter().copied().filter(|name| !self.0.contains_key(name));
        let queries: Vec<String> = unknown.map(show_create_table_sql).collect();
        let mut read = source.query_batch(&queries).await?.into_iter().map(definition_from_result);
        Ok(names.iter().map(|name| self.0.get(name).cloned().or_else(|| read.next()?)).collect())
    }
}
