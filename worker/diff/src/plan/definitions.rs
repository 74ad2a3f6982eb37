//! Reads the definitions of a table on all its servers, and compares them.
use std::collections::HashMap;

use dm_schema::{
    Dialect, SqlMode, TableDefaults, TableModel, TableName,
    diff::{DefinitionPair, DefinitionReport, ShardDefinition, compare_definitions, find_restrictions},
};
use dm_target::strip_auto_increment;
use dm_worker_core::{
    target_server::TargetCatalog,
    translation::{definition_dialect, preview_target_definition},
};
use dm_worker_db::{
    catalog::{definition_from_result, show_create_table_sql},
    connection::BatchQuery,
    source::exact_definition,
};
use futures::future::try_join_all;

use super::TableGroup;
use crate::{
    error::{Interruption, TableResult},
    servers::Servers,
    session::Server,
};

/// The output of `SHOW CREATE TABLE` for the tables of a [`TableGroup`]. `None` means a missing table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Definitions {
    pub shards: Vec<Option<String>>,
    pub target: Option<String>,
}

impl Definitions {
    /// Reads the definitions of several groups, with one round trip to each server.
    pub(crate) async fn read(servers: &Servers, groups: &[TableGroup]) -> TableResult<Vec<Self>> {
        let mut reading = Vec::new();
        for (index, source) in servers.sources.iter().enumerate() {
            let shards = groups.iter().flat_map(|group| &group.shards).filter(|shard| shard.source == index);
            reading.push(show_create(&source.server, shards.map(|shard| &shard.name).collect()));
        }
        let targets = groups.iter().map(|group| &group.target).collect();
        let (mut sources, mut target) =
            tokio::try_join!(try_join_all(reading), show_create(&servers.target, targets))?;

        let collect = |group: &TableGroup| Self {
            shards: group.shards.iter().map(|shard| sources[shard.source].remove(&shard.name)).collect(),
            target: target.remove(&group.target),
        };
        Ok(groups.iter().map(collect).collect())
    }

    /// Fails with [`Interruption::Ddl`] unless these are still the definitions of `group`.
    pub(crate) async fn verify(&self, servers: &Servers, group: &TableGroup) -> TableResult<()> {
        let current = Self::read(servers, std::slice::from_ref(group)).await?;
        if current.first() == Some(self) { Ok(()) } else { Err(Interruption::Ddl) }
    }
}

/// Returns the definitions of those tables that exist, without their AUTO_INCREMENT counters.
pub(crate) async fn show_create(
    server: &Server,
    tables: Vec<&TableName>,
) -> TableResult<HashMap<TableName, String>> {
    if tables.is_empty() {
        return Ok(HashMap::new());
    }

    let queries: Vec<String> = tables.iter().copied().map(show_create_table_sql).collect();
    let mut session = server.session().await?;
    let results = server.receive(session.begin_use()?.query_batch(&queries)).await?;
    session.end_use();

    let named = |(table, result): (&TableName, _)| {
        Some((table.clone(), strip_auto_increment(&definition_from_result(result)?).to_string()))
    };
    Ok(tables.into_iter().zip(results).filter_map(named).collect())
}

/// Parses the definition of the table `name`.
pub(crate) fn parse(create: &str, name: &TableName) -> TableResult<TableModel> {
    match TableModel::parse_create(create, SqlMode::default(), &name.schema, &TableDefaults::default()) {
        Ok(model) => Ok(TableModel { name: name.clone(), ..model }),
        Err(error) => {
            Err(Interruption::Incomparable(format!("cannot parse the definition of {name}: {error}")))
        }
    }
}

/// Parses the definition of a table on the target, and adds what the target's profile implies.
pub(crate) fn parse_on_target(servers: &Servers, create: &str, name: &TableName) -> TableResult<TableModel> {
    Ok(TargetCatalog::new(&servers.context).with_server_defaults(parse(create, name)?))
}

/// Restores the ENUM and SET members that a source has printed with `?`.
pub(crate) async fn with_exact_members(
    server: &Server,
    name: &TableName,
    printed: &str,
) -> TableResult<String> {
    if !printed.contains('?') {
        return Ok(printed.to_owned());
    }
    let mut session = server.session().await?;
    let exact = server.receive(Box::pin(exact_definition(session.begin_use()?, name, printed))).await?;
    session.end_use();
    Ok(exact.create)
}

/// Compares the target's definition with the one that the load would create for each of this subtask's shards.
pub(crate) fn compare_with_target(
    servers: &Servers,
    group: &TableGroup,
    printed: &Definitions,
    shards: &[ShardDefinition],
    actual: &TableModel,
) -> TableResult<DefinitionReport> {
    let context = &servers.context;
    let rules = &servers.sources[servers.own].rules;

    let mut report = DefinitionReport::default();
    for ((shard, create), definition) in group.shards.iter().zip(&printed.shards).zip(shards) {
        let Some((create, actual_sql)) = create.as_ref().zip(printed.target.as_ref()) else { continue };
        let rule = rules.transform.rule_for(&shard.name);
        let is_plain_copy = rule.is_identity() && create == actual_sql && actual.foreign_keys.is_empty();
        if shard.source != servers.own || is_plain_copy {
            continue;
        }

        let dialect = definition_dialect(context.identity.flavor, &context.profile);
        let expected_sql =
            preview_target_definition(create, (&shard.name, &group.target), rules, &dialect, |_| {})
                .map_err(|failure| Interruption::Incomparable(failure.message_with_cause()))?;
        let pair = DefinitionPair {
            expected: &parse_on_target(servers, &expected_sql, &group.target)?,
            expected_sql: &expected_sql,
            actual,
            actual_sql,
            extracted: &definition.values.extracted,
            merged: group.shards.len() > 1 || group.unreadable_source.is_some(),
        };

        let found = compare_or_accept_original(servers, &pair, &dialect);
        // The sentences compare "the source" with the target, and would otherwise misstate the source's types.
        if !rule.is_identity() && found != DefinitionReport::default() {
            report.notes.push("The source's definition is shown with the task's rules applied.".to_owned());
        }
        report.differences.extend(found.differences);
        for missing in rule.missing_results(&definition.model, actual, &dialect) {
            report.differences.push(format!("The target does not follow the task's rules: {missing}."));
        }
        report.notes.extend(found.notes);

        // A backup has the source's definitions, so a stricter definition on a restored target shows that the start
        // position has skipped DDL. It is therefore reported as a difference.
        if context.subtask.is_restored {
            let same_product = context.identity.is_mariadb() == context.profile.mariadb && !actual.utf8_only;
            report.differences.extend(find_restrictions(&pair, same_product));
        }
    }

    report.notes.retain(|note| !report.differences.contains(note));
    for list in [&mut report.differences, &mut report.notes] {
        list.sort();
        list.dedup();
    }
    Ok(report)
}

/// Compares two definitions. A reverse task also accepts a target table from which the rules derive its source table.
fn compare_or_accept_original(
    servers: &Servers,
    pair: &DefinitionPair<'_>,
    dialect: &Dialect,
) -> DefinitionReport {
    let plain = compare_definitions(pair);
    let original = &pair.actual.name;
    let rule = servers.sources[servers.own].rules.transform.reversed_rule_for(original);
    if rule.is_identity() {
        return plain;
    }

    // DDL after the switch reaches the original table unchanged, so the rule may no longer apply to that table.
    let Ok(derived_sql) = rule.rewrite_definition(pair.actual_sql) else { return plain };
    let derived_sql = dialect.translate(&derived_sql, |_, _| {});
    let Ok(derived) = parse_on_target(servers, &derived_sql, original) else { return plain };

    let ruled = compare_definitions(&DefinitionPair { actual: &derived, actual_sql: &derived_sql, ..*pair });
    if ruled.differences.len() <= plain.differences.len() { ruled } else { plain }
}
