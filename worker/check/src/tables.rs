//! Runs the pre-checks that need the list of migrated tables.
use dm_proto::{
    config::{ObjectGroup, SubtaskConfig, TaskMode},
    error::{Code, Scope},
};
use dm_schema::TableName;
use dm_worker_core::{
    checkpoint::lookalikes::read_lookalikes,
    rules::{OnlineDdlRole, Rules},
};
use dm_worker_db::{
    catalog::{self, StoredObjectKind},
    failure::{Failure, from_mysql},
};
use mysql_async::Conn;

use super::{
    CatalogCache, CheckItems, Servers, binlog_db, clusters, collations, columns, expressions, sequences,
    table_map,
};

/// Checks the migrated tables: their rules, storage engines on the target, sequences, collations and columns.
/// Warns if the task selects no table.
///
/// `resumes` is true if the task continues from a checkpoint.
pub async fn check_tables(
    subtask: &SubtaskConfig,
    servers: Servers<'_>,
    resumes: bool,
    (source, cache): (&mut Conn, &mut CatalogCache),
    target: &mut Conn,
    items: &mut CheckItems,
) {
    let profile = servers.profile;
    let rules = match Rules::new(subtask) {
        Ok(rules) => rules,
        Err(failure) => return items.fail("table_schema", &failure),
    };
    let tables = match cache.list_tables(source).await {
        Ok(rows) => rows,
        Err(failure) => return items.fail("table_schema", &failure),
    };
    if !resumes {
        rules.lookalikes.set(rules.find_lookalikes(&tables));
    } else if let Err(failure) = read_lookalikes(&rules, subtask, &tables).await {
        return items.fail("table_schema", &failure);
    }
    let mut views = Vec::new();
    if subtask.objects.contains(&ObjectGroup::Views) {
        match catalog::list_stored_objects(source, StoredObjectKind::View).await {
            Ok(rows) => views.extend(rows.into_iter().map(|(schema, name, _)| TableName::new(schema, name))),
            Err(error) => items.warn_about(
                "table_schema",
                &from_mysql(&error, Scope::Upstream, "cannot list the source's views"),
            ),
        }
    }
    table_map::check_table_map(subtask, &rules, &tables, &views, items);
    let pairs: Result<Vec<(TableName, TableName)>, Failure> = tables
        .iter()
        .filter_map(|name| rules.target_of(name).transpose().map(|to| to.map(|to| (name.clone(), to))))
        .collect();
    let pairs = match pairs {
        Ok(pairs) => pairs,
        Err(failure) => return items.fail("table_schema", &failure),
    };
    if pairs.is_empty() && !servers.source.grants.lacks_select() {
        items.warn(
            "table_schema",
            "no table of the source passes the block-allow-list",
            "Check the patterns; tables that are created later are replicated if they match.",
        );
    }
    if !matches!(subtask.task_mode, TaskMode::Full) {
        let schemas = pairs.iter().map(|(name, _)| name.schema.as_str()).collect();
        binlog_db::check_binlog_filters(source, schemas, items).await;
        if let Err(failure) = super::profile::check_cascade_support(profile, &pairs, source).await {
            items.fail("table_schema", &failure);
        }
    }
    warn_of_online_ddl_tables(&tables, &rules, items);
    let target_schemas = pairs.iter().map(|(_, to)| to.schema.as_str()).collect();
    let engines =
        match catalog::list_non_innodb_tables(target, catalog::Databases::Only(&target_schemas)).await {
            Ok(rows) => rows,
            Err(error) => {
                let failure = from_mysql(&error, Scope::Downstream, "cannot list the target's tables");
                return items.fail("target_table_engine", &failure);
            }
        };
    let non_transactional: Vec<String> = engines
        .into_iter()
        .filter(|(name, _)| pairs.iter().any(|(_, to)| to == name))
        .map(|(name, engine)| format!("{} ({engine})", name.quoted()))
        .collect();
    items.require("target_table_engine", non_transactional.is_empty(), || {
        Failure::new(
            Code::CheckFailed,
            format!("tables of the target are not transactional: {}", non_transactional.join(", ")),
        )
        .scope(Scope::Downstream)
        .workaround("Convert them with 'ALTER TABLE ... ENGINE=InnoDB;'.")
    });
    sequences::check_sequences(&rules, source, (target, servers), items).await;
    if !resumes {
        clusters::check_galera_sequences(&rules, source, servers.target, items).await;
        let source_tables: Vec<&TableName> = pairs.iter().map(|(name, _)| name).collect();
        collations::check_collations(&source_tables, source, profile, items).await;
        super::profile::check_name_case(profile, &pairs, items);
    }
    expressions::check_expression_filters(subtask, resumes, &rules, &pairs, source, items).await;
    columns::check_columns(subtask, resumes, &rules, &pairs, (source, cache), (target, servers), items).await;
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
    items.warn(
        "online_ddl",
        format!(
            "these tables are skipped because their names match the temporary tables of online schema \
             changes (`shadow-table-rules`, `trash-table-rules`): {}",
            names.join(", ")
        ),
        "If an online schema change is running, wait until it has finished, because the task cannot see \
         an ALTER TABLE from before its start. If these are ordinary tables, set `online-ddl: false` or \
         narrow the rules.",
    );
}
