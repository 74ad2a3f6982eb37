//! Names the tables that behave differently on the new side, although their rows are equal.
use std::collections::BTreeSet;

use dm_proto::error::Scope;
use dm_schema::{
    TableName,
    diff::{DefinitionPair, find_restrictions},
};
use dm_target::strip_auto_increment;
use dm_worker_check::{deep_cascades, json_types};
use dm_worker_core::{
    guards::is_ignored, tables::parse_definition, target_server, translation::rename_definition,
};
use dm_worker_db::{
    catalog::{definition_from_result, show_create_table_sql},
    connection::BatchQuery as _,
    failure::{Failure, from_mysql},
    problem::Problem,
    source,
};
use mysql_async::Conn;

use super::{existing_tables::ExistingTables, result::Checklist, survey::Survey};
use crate::{
    names::format_list,
    topology::{Channel, Topology},
};

const NAME: &str = "application";
/// The number of tables whose definitions are in memory at a time.
const TABLES_PER_BATCH: usize = 200;

/// Adds the lines of all subtasks. They are only warnings, and so is a failure to read their facts.
pub(super) async fn describe_table_behaviour(
    topology: &Topology,
    Checklist { checks, surveys, .. }: &mut Checklist,
) {
    for channel in topology.channels() {
        let Some((old, new)) = surveys.get(&channel.from).zip(surveys.get(&channel.to)) else { continue };
        let mut lines = Vec::new();
        // Before the copy, only the tables that the user has created can be compared.
        let existing = BTreeSet::from_iter(&new.all_tables);
        if topology.is_before_copy && !new.tables.iter().any(|table| existing.contains(table)) {
            continue;
        }
        if let Err(failure) = Box::pin(check_tables(topology, channel, old, new, &mut lines)).await {
            lines.push(Problem::from_failure(NAME, &failure));
        }
        for mut line in lines {
            line.tolerate();
            NAME.clone_into(&mut line.name);
            checks.push(channel.adapt_line(line).shown_before_switch());
        }
    }
}

async fn check_tables(
    topology: &Topology,
    channel: &Channel,
    old: &Survey,
    new: &Survey,
    lines: &mut Vec<Problem>,
) -> Result<(), Failure> {
    let (mut source, mut target) =
        tokio::try_join!(source::connect(&channel.source), target_server::connect(&channel.subtask))?;

    let mut tables = Vec::new();
    let mut routes = Vec::new();
    for table in &old.tables {
        if let Some(routed) = channel.rules.target_of(table)? {
            tables.push(table.clone());
            routes.push(routed);
        }
    }

    let same_product = old.info.product == new.info.product;
    let mut restrictions = Vec::new();
    let mut existing = ExistingTables::before_copy(topology, channel, old).await?;
    for (tables, routes) in tables.chunks(TABLES_PER_BATCH).zip(routes.chunks(TABLES_PER_BATCH)) {
        let (on_source, on_target) = tokio::try_join!(
            read_definitions(&mut source, tables, Scope::Upstream),
            read_definitions(&mut target, routes, Scope::Downstream)
        )?;
        for ((table, routed), definitions) in tables.iter().zip(routes).zip(on_source.iter().zip(&on_target))
        {
            // A table that one side lacks is skipped here, because the diff reports it.
            if let (Some(on_source), Some(on_target)) = definitions {
                restrictions.extend(restrictions_of(
                    channel,
                    table,
                    routed,
                    on_source,
                    on_target,
                    same_product,
                )?);
                if let Some(existing) = &mut existing {
                    existing.compare(table, routed, on_source, on_target)?;
                }
            }
        }
    }
    lines.extend(describe_restrictions(topology, restrictions));
    lines.extend(existing.and_then(ExistingTables::into_warning));

    // Before the copy, the pre-check reports these two.
    let is_wanted = |item: &str| !topology.is_before_copy && !is_ignored(&channel.subtask, item);
    if is_wanted(deep_cascades::ITEM) {
        lines.extend(
            deep_cascades::find_deep_cascades(&mut source, &old.info, &new.info, &channel.rules).await?,
        );
    }
    if is_wanted(json_types::ITEM) {
        lines.extend(json_types::find_typed_json(&mut source, &old.info, &new.info, &tables).await?);
    }

    // Both connections were only read from, so a failure to close them changes nothing.
    drop(tokio::join!(source.disconnect(), target.disconnect()));
    Ok(())
}

/// Returns the definition of each table that exists, without its AUTO_INCREMENT counter.
async fn read_definitions(
    conn: &mut Conn,
    tables: &[TableName],
    scope: Scope,
) -> Result<Vec<Option<String>>, Failure> {
    let queries = Vec::from_iter(tables.iter().map(show_create_table_sql));
    let results = conn.query_batch(&queries).await;
    let results =
        results.map_err(|e| from_mysql(&e, scope, "cannot compare the definitions of the tables"))?;
    Ok(results
        .into_iter()
        .map(|result| Some(strip_auto_increment(&definition_from_result(result)?)))
        .collect())
}

/// Describes what can reject a row in the target's table, and names that table in each description.
fn restrictions_of(
    channel: &Channel,
    table: &TableName,
    routed: &TableName,
    on_source: &str,
    on_target: &str,
    same_product: bool,
) -> Result<Vec<String>, Failure> {
    if on_source == on_target {
        return Ok(Vec::new());
    }

    // The definition is not translated, because a substitute for a collation can reject rows too.
    let expected_sql = rename_definition(on_source, table, routed, &channel.rules)?;
    let expected = parse_definition(&expected_sql, routed)?.renamed(routed.clone());
    let actual = parse_definition(on_target, routed)?.renamed(routed.clone());

    // The user has asked for the results of the rules, and other lines of the checklist describe their consequences.
    let pair = DefinitionPair {
        expected: &channel.rules.comparable_source(table, &expected)?,
        expected_sql: &expected_sql,
        actual: &channel.rules.comparable_target(table, &actual)?,
        actual_sql: on_target,
        extracted: &channel.rules.extracted_columns(table)?,
        merged: false,
    };
    let sentences = find_restrictions(&pair, same_product);
    Ok(sentences.iter().map(|sentence| format!("{routed} ({})", sentence.trim_end_matches('.'))).collect())
}

fn describe_restrictions(topology: &Topology, mut restrictions: Vec<String>) -> Option<Problem> {
    if restrictions.is_empty() {
        return None;
    }
    // Merged shards share their target table, so the same restriction can be found several times.
    restrictions.sort();
    restrictions.dedup();
    let message =
        format!("the target can reject rows that the source accepts: {}", format_list(restrictions));
    // Until the switch back, an ALTER TABLE on the idle side is a foreign write, which blocks that switch.
    let moment = if topology.options.back { "after" } else { "before" };
    let advice = format!("Unless that is intended, alter these tables on the target {moment} the switch.");
    Some(Problem::warning(NAME, message, advice))
}
