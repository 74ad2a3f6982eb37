//! Lists the tables that the load will create on the target.
use std::collections::HashSet;

use dm_proto::error::Scope;
use dm_schema::TableName;
use dm_target::Profile;
use dm_worker_core::rules::Rules;
use dm_worker_db::{
    catalog,
    failure::{Failure, from_mysql},
};
use mysql_async::Conn;

use crate::context::Route;

/// Lists the tables that the load would create. For merged shards, the first shard supplies the definition.
pub(super) async fn missing_tables(
    rules: &Rules,
    profile: &Profile,
    source_tables: Vec<TableName>,
    target: &mut Conn,
) -> Result<Vec<Route>, Failure> {
    let mut routes = routed_tables(rules, source_tables)?;
    let mut seen = HashSet::new();
    routes.retain(|route| seen.insert(route.target.clone()));
    without_existing(routes, profile, target).await
}

/// Lists the migrated tables whose target table the load may create, sorted by name.
pub(super) fn routed_tables(rules: &Rules, mut listed: Vec<TableName>) -> Result<Vec<Route>, Failure> {
    listed.sort();

    let mut routes = Vec::new();
    for source in listed {
        // The user creates the tables to which a route adds columns, so they are left out.
        if let Some(target) = rules.target_of(&source)?
            && rules.extracted_columns(&source)?.is_empty()
        {
            routes.push(Route { source, target });
        }
    }
    Ok(routes)
}

/// Removes the routes whose target table exists.
pub(super) async fn without_existing(
    mut routes: Vec<Route>,
    profile: &Profile,
    target: &mut Conn,
) -> Result<Vec<Route>, Failure> {
    let names: Vec<&TableName> = routes.iter().map(|route| &route.target).collect();
    let existing = catalog::existing_tables(target, &names, profile.folds_names)
        .await
        .map_err(|e| from_mysql(&e, Scope::Downstream, "cannot list the target's tables"))?;

    routes.retain(|route| !existing.contains(&route.target));
    Ok(routes)
}
