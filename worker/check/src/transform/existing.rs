//! Finds the tables and databases that the target already has, and that lack a result of the rules. The load alters neither.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::error::{Code, Scope};
use dm_schema::{Dialect, TableName, collation::KnownCollations};
use dm_worker_core::rules::Rules;
use dm_worker_db::{
    catalog::{self, definition_from_result, show_create_table_sql},
    failure::{Failure, from_mysql},
    problem::Problem,
};
use mysql_async::Conn;

use super::{ITEM, advice::refusal, tables::SourceTable};
use crate::{
    catalog_cache::READ_BATCH_SIZE, columns::parse_definition, context::CheckContext, items::format_entries,
};

pub(super) async fn check_existing_tables(
    target: &mut Conn,
    rules: &Rules,
    dialect: &Dialect,
    tables: &[SourceTable],
) -> Result<Option<Problem>, Failure> {
    let ruled = Vec::from_iter(
        tables.iter().filter(|table| !rules.transform.rule_for(&table.model.name).is_identity()),
    );

    let mut entries = Vec::new();
    for batch in ruled.chunks(READ_BATCH_SIZE) {
        let names = Vec::from_iter(batch.iter().map(|table| &table.target));
        let results =
            catalog::query_each_table(target, &names, show_create_table_sql).await.map_err(|error| {
                from_mysql(&error, Scope::Downstream, "cannot read the definitions of the target's tables")
            })?;

        for (table, result) in batch.iter().zip(results) {
            let Some(create) = definition_from_result(result) else { continue };
            let actual = parse_definition(&create, &table.target, Scope::Downstream)?;
            let missing =
                rules.transform.rule_for(&table.model.name).missing_results(&table.model, &actual, dialect);
            if !missing.is_empty() {
                entries.push(format!("{}: {}", table.target, missing.join(", ")));
            }
        }
    }
    if entries.is_empty() {
        return Ok(None);
    }

    let message = format!("tables on the target do not follow the rules: {}", format_entries(&entries));
    Ok(Some(refusal(
        message,
        "Alter these tables on the target, or drop them so that the load creates them.",
    )))
}

/// Refuses the databases whose default collation is not converted, because the tables that are created later inherit it.
pub(super) async fn check_existing_databases(
    context: &mut CheckContext<'_>,
    rules: &Rules,
) -> Result<Option<Problem>, Failure> {
    let Some(charset) = &rules.transform.config().charset else { return Ok(None) };
    let known = KnownCollations::new(context.servers.profile.collations.clone());

    let on_source = catalog::list_database_collations(context.source).await;
    let on_source =
        on_source.map_err(|e| from_mysql(&e, Scope::Upstream, "cannot list the source's databases"))?;
    let on_target = catalog::list_database_collations(context.target).await;
    let on_target =
        on_target.map_err(|e| from_mysql(&e, Scope::Downstream, "cannot list the target's databases"))?;
    let on_target = BTreeMap::from_iter(on_target);

    let mut entries = BTreeSet::new();
    let mut statements = BTreeSet::new();
    for (schema, original) in on_source {
        let converted = rules.transform.converted_collation(&original);
        if !converted.starts_with("utf8mb4") {
            continue;
        }
        let wanted =
            known.server_spelling(&converted).or_else(|| known.closest(&converted)).unwrap_or(&converted);

        for database in rules.target_databases(&TableName::schema_only(schema))? {
            let Some(actual) = on_target.get(&context.servers.target.stored_name(&database.schema)) else {
                continue;
            };
            // Unless the user has named a collation, another one of utf8mb4 is the user's choice. A binary collation must
            // stay binary, or distinct keys could become equal.
            let is_free = charset.collation.is_none() && !wanted.ends_with("_bin");
            if actual != wanted && !(is_free && actual.starts_with("utf8mb4")) {
                entries.insert(format!("{database} has {actual}"));
                statements
                    .insert(format!("ALTER DATABASE {database} CHARACTER SET utf8mb4 COLLATE {wanted}"));
            }
        }
    }
    if entries.is_empty() {
        return Ok(None);
    }

    let message = format!(
        "databases on the target do not follow the rules: {}",
        format_entries(&Vec::from_iter(entries))
    );
    let problem = Problem::blocker(ITEM, message, "Run on the target").with_statements(statements);
    Ok(Some(problem.with_code(Code::TransformRefused)))
}
