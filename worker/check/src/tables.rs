//! Runs the pre-checks that need the list of migrated tables.
use dm_proto::{
    config::{ObjectGroup, TaskMode},
    error::{Code, Scope},
};
use dm_schema::TableName;
use dm_worker_core::{
    checkpoint::read_lookalikes,
    rules::{OnlineDdlRole, Rules},
};
use dm_worker_db::{
    catalog::{self, StoredObjectKind},
    failure::{Failure, from_mysql},
};
use mysql_async::Conn;

use crate::{
    binlog_db, clusters, collations, columns,
    context::{CheckContext, Route},
    expressions,
    items::CheckItems,
    profile, sequences, table_map, transform,
};

const ITEM: &str = "table_schema";
const ENGINE_ITEM: &str = "target_table_engine";

/// Checks the migrated tables: their rules, storage engines on the target, sequences, collations and columns.
/// Warns if the task selects no table.
pub(crate) async fn check_tables(context: &mut CheckContext<'_>, items: &mut CheckItems) {
    let CheckContext { subtask, servers, resumes, .. } = *context;
    let rules = match Rules::new(subtask) {
        Ok(rules) => rules,
        Err(failure) => return items.fail(ITEM, &failure),
    };
    let tables = match context.cache.list_tables(context.source).await {
        Ok(rows) => rows,
        Err(failure) => return items.fail(ITEM, &failure),
    };
    if !resumes {
        rules.lookalikes.set(rules.find_lookalikes(&tables));
    } else if let Err(failure) = read_lookalikes(&rules, subtask, &tables).await {
        return items.fail(ITEM, &failure);
    }

    let views = list_selected_views(context, items).await;
    table_map::check_table_map(subtask, &rules, &tables, &views, items);

    let routes = match route_tables(&rules, &tables) {
        Ok(routes) => routes,
        Err(failure) => return items.fail(ITEM, &failure),
    };
    if routes.is_empty() && !servers.source.grants.lacks_select() {
        items.warn(
            ITEM,
            "no table of the source passes the block-allow-list",
            "Check the patterns; tables that are created later are replicated if they match.",
        );
    }

    if subtask.task_mode != TaskMode::Full {
        let schemas = routes.iter().map(|route| route.source.schema.as_str()).collect();
        binlog_db::check_binlog_filters(context.source, schemas, items).await;
        if let Err(failure) = profile::check_cascade_support(servers.profile, &routes, context.source).await {
            items.fail(ITEM, &failure);
        }
    }
    warn_of_online_ddl_tables(&tables, &rules, items);
    if let Err(failure) = check_target_engines(&routes, context.target, items).await {
        return items.fail(ENGINE_ITEM, &failure);
    }
    sequences::check_sequences(context, &rules, items).await;

    if !resumes {
        clusters::check_galera_sequences(&rules, context.source, servers.target, items).await;
        let source_tables: Vec<&TableName> = routes.iter().map(|route| &route.source).collect();
        collations::check_collations(&source_tables, &rules, context.source, servers.profile, items).await;
        profile::check_name_case(servers.profile, &routes, items);
    }

    expressions::check_expression_filters(subtask, resumes, &rules, &routes, context.source, items).await;
    if !resumes {
        expressions::check_where(subtask, &rules, &tables, context.source, items).await;
    }
    columns::check_columns(context, &rules, &routes, items).await;
    Box::pin(transform::check_transform(context, &rules, &routes, items)).await;
}

/// Lists the source's views if the task migrates views. An error is only a warning.
async fn list_selected_views(context: &mut CheckContext<'_>, items: &mut CheckItems) -> Vec<TableName> {
    if !context.subtask.objects.contains(&ObjectGroup::Views) {
        return Vec::new();
    }

    match catalog::list_stored_objects(context.source, StoredObjectKind::View).await {
        Ok(rows) => rows.into_iter().map(|(schema, name, _)| TableName::new(schema, name)).collect(),
        Err(error) => {
            items.warn_about(ITEM, &from_mysql(&error, Scope::Upstream, "cannot list the source's views"));
            Vec::new()
        }
    }
}

/// Returns the route of each migrated table.
fn route_tables(rules: &Rules, tables: &[TableName]) -> Result<Vec<Route>, Failure> {
    let mut routes = Vec::new();
    for source in tables {
        if let Some(target) = rules.target_of(source)? {
            routes.push(Route { source: source.clone(), target });
        }
    }
    Ok(routes)
}

/// Fails the item if an existing target table is not transactional. Returns an error if the tables cannot be listed.
async fn check_target_engines(
    routes: &[Route],
    target: &mut Conn,
    items: &mut CheckItems,
) -> Result<(), Failure> {
    let schemas = routes.iter().map(|route| route.target.schema.as_str()).collect();
    let engines = catalog::list_non_innodb_tables(target, catalog::Databases::Only(&schemas))
        .await
        .map_err(|error| from_mysql(&error, Scope::Downstream, "cannot list the target's tables"))?;

    let non_transactional: Vec<String> = engines
        .into_iter()
        .filter(|(name, _)| routes.iter().any(|route| route.target == *name))
        .map(|(name, engine)| format!("{} ({engine})", name.quoted()))
        .collect();
    items.require(ENGINE_ITEM, non_transactional.is_empty(), || {
        Failure::new(
            Code::CheckFailed,
            format!("tables of the target are not transactional: {}", non_transactional.join(", ")),
        )
        .scope(Scope::Downstream)
        .workaround("Convert them with 'ALTER TABLE ... ENGINE=InnoDB;'.")
    });
    Ok(())
}

/// Warns about tables that are skipped because they are named like the temporary tables of gh-ost or
/// pt-online-schema-change. They may be ordinary tables.
fn warn_of_online_ddl_tables(tables: &[TableName], rules: &Rules, items: &mut CheckItems) {
    let names: Vec<String> = tables
        .iter()
        .filter(|name| rules.online_ddl_role(name) != OnlineDdlRole::Ordinary)
        .map(|name| name.to_string())
        .collect();
    if names.is_empty() {
        return items.pass("online_ddl");
    }

    let remedy = if rules.transform.config().is_empty() {
        "set `online-ddl: false` or narrow the rules"
    } else {
        "narrow the rules in a task file, because a task with transform rules always handles online schema changes"
    };
    items.warn(
        "online_ddl",
        format!(
            "these tables are skipped because their names match the temporary tables of online schema \
             changes (`shadow-table-rules`, `trash-table-rules`): {}",
            names.join(", ")
        ),
        format!(
            "If an online schema change is running, wait until it has finished, because the task cannot see \
             an ALTER TABLE from before its start. If these are ordinary tables, {remedy}."
        ),
    );
}
