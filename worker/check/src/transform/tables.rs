//! Reads the definitions to which the rules apply.
use dm_proto::error::Scope;
use dm_schema::{TableModel, TableName};
use dm_worker_db::failure::{Failure, from_mysql};

use crate::{
    catalog_cache::READ_BATCH_SIZE,
    columns::parse_definition,
    context::{CheckContext, Route},
};

/// A migrated table of the source.
pub(super) struct SourceTable {
    /// The source's definition, under the source's name.
    pub model: TableModel,
    /// The output of SHOW CREATE TABLE.
    pub create: String,
    pub target: TableName,
}

/// Reads the definitions of the migrated tables that still exist, and keeps them in the cache for later checks.
pub(super) async fn read_source_tables(
    context: &mut CheckContext<'_>,
    routes: &[Route],
) -> Result<Vec<SourceTable>, Failure> {
    let mut tables = Vec::new();
    for batch in routes.chunks(READ_BATCH_SIZE) {
        let names = Vec::from_iter(batch.iter().map(|route| &route.source));
        let definitions = context.cache.read_definitions(context.source, &names).await;
        let definitions = definitions.map_err(|error| {
            from_mysql(&error, Scope::Upstream, "cannot read the definitions of the source's tables")
        })?;

        for (route, create) in batch.iter().zip(definitions) {
            let Some(create) = create else { continue };
            let model = parse_definition(&create, &route.source, Scope::Upstream)?;
            context.cache.insert_definition(&route.source, &create);
            tables.push(SourceTable {
                model: TableModel { name: route.source.clone(), ..model },
                create,
                target: route.target.clone(),
            });
        }
    }
    Ok(tables)
}
