//! Stores and reads a source's lookalike tables, which share the list of online schema changes.
use std::{collections::BTreeSet, time::Duration};

use dm_proto::config::SubtaskConfig;
use dm_schema::{TableName, quote_string};
use dm_target::{ALL_DEFINITIONS, CheckpointRow, MetaTable};
use dm_worker_db::{
    catalog::list_user_tables,
    connection::{BatchQuery as _, QueryTimeout, SharedConnection},
    failure::Failure,
};
use serde::Deserialize;

use super::{compression::decompress_if_needed, stored::StoredOnlineDdl};
use crate::{context::SubtaskContext, rules::Rules};

const SOURCE_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(120));
const TARGET_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(120));

pub(crate) fn lookalike_names(online: &[StoredOnlineDdl]) -> BTreeSet<TableName> {
    online.iter().filter(|entry| entry.is_lookalike()).map(StoredOnlineDdl::shadow_table).collect()
}

/// Returns the subtask's current lookalikes as entries for its checkpoint.
pub fn lookalike_entries(context: &SubtaskContext) -> Vec<StoredOnlineDdl> {
    context.status.lookalikes.names().into_iter().map(StoredOnlineDdl::lookalike).collect()
}

/// Returns the lookalikes in the base record or in the global row of the definitions. A damaged record has none; the
/// sync unit reports the damage before it applies anything.
fn parse_lookalikes(record: &[u8]) -> BTreeSet<TableName> {
    #[derive(Deserialize)]
    struct Record {
        online: Vec<StoredOnlineDdl>,
    }

    let Ok(json) = decompress_if_needed(record) else { return BTreeSet::new() };
    let Ok(record) = serde_json::from_slice::<Record>(&json) else { return BTreeSet::new() };
    lookalike_names(&record.online)
}

/// Sets the subtask's lookalikes from its checkpoint.
pub fn restore_lookalikes(context: &SubtaskContext, checkpoint: &CheckpointRow) {
    let global = checkpoint.definitions.iter().flatten().find(|row| row.schema.is_empty());
    let record = global.and_then(|row| row.text.as_ref()).unwrap_or(&checkpoint.schemas);
    context.status.lookalikes.set(parse_lookalikes(record));
}

/// Sets the lookalikes of `rules` outside a running subtask: from the checkpoint, or without one from the source's
/// `tables`. The target is queried only if a table has a matching name.
pub async fn read_lookalikes(
    rules: &Rules,
    subtask: &SubtaskConfig,
    tables: &[TableName],
) -> Result<(), Failure> {
    if !tables.iter().any(|name| rules.may_be_lookalike(name)) {
        return Ok(());
    }

    // The global row sorts first, and overrides the base record.
    let sql = format!(
        "SELECT definition FROM {} WHERE source_id = {} AND schema_name = '' AND table_name IN ('', {}) \
         ORDER BY table_name LIMIT 1",
        TableName::new(&subtask.meta_schema, MetaTable::Definition.name(&subtask.task)).quoted(),
        quote_string(&subtask.source_id),
        quote_string(ALL_DEFINITIONS)
    );

    let mut target = SharedConnection::new(subtask.target.clone());
    let message = "cannot read the task's checkpoint from the target";
    let records: Vec<Vec<u8>> = TARGET_TIMEOUT.query(message, Box::pin(target.query_rows(sql))).await?;

    let names = match records.first() {
        Some(record) => parse_lookalikes(record),
        None => rules.find_lookalikes(tables),
    };
    rules.lookalikes.set(names);
    Ok(())
}

/// Returns the lookalikes among the source's current tables.
pub async fn source_lookalikes(
    context: &SubtaskContext,
    rules: &Rules,
) -> Result<BTreeSet<TableName>, Failure> {
    let source = SharedConnection::new(context.source.from.clone());
    let list_tables = || async {
        let mut source = source.clone();
        SOURCE_TIMEOUT.query("cannot list the source's tables", Box::pin(list_user_tables(&mut source))).await
    };
    confirmed_lookalikes(rules, list_tables).await
}

/// Returns the lookalikes whose original table is missing from two consecutive lists of the tables.
///
/// MariaDB and MySQL 5.7 read the names from a directory, so a list can have `_t_old` without `t` while a tool swaps the
/// tables. That query then waits for the swap's metadata lock, so the next list has `t`.
async fn confirmed_lookalikes<F: Future<Output = Result<Vec<TableName>, Failure>>>(
    rules: &Rules,
    mut list_tables: impl FnMut() -> F,
) -> Result<BTreeSet<TableName>, Failure> {
    let mut tables = list_tables().await?;
    if !rules.find_lookalikes(&tables).is_empty() {
        tables.extend(list_tables().await?);
    }
    Ok(rules.find_lookalikes(&tables))
}

/// Sets the lookalikes of a stream that starts without a load. The source may have changed since the start position,
/// so the target's tables count too, unless routes rename them.
pub async fn find_initial_lookalikes(context: &SubtaskContext) -> Result<(), Failure> {
    let rules = Rules::new(&context.subtask)?;
    let mut target = context.target_connection.clone();
    let tables = TARGET_TIMEOUT
        .query("cannot list the target's tables", Box::pin(list_user_tables(&mut target)))
        .await?;

    let keeps_name = |name: &TableName| rules.target_of(name).is_ok_and(|to| to.as_ref() == Some(name));
    let mut names = rules.find_lookalikes(&tables);
    names.retain(|name| rules.possible_originals(name).iter().all(keeps_name));
    names.extend(source_lookalikes(context, &rules).await?);
    context.status.lookalikes.set(names);
    Ok(())
}

#[cfg(test)]
mod tests {
    use dm_proto::config::TaskConfig;

    use super::*;

    #[tokio::test]
    async fn a_table_that_is_listed_during_a_swap_is_not_a_lookalike() {
        let task = "name: t\ntask-mode: all\ntarget-database: {host: h, port: 1, user: u}\nmysql-instances: [{source-id: s}]";
        let rules = Rules::new(&TaskConfig::parse(task).unwrap().subtasks[0]).unwrap();
        let table = |name| TableName::new("shop", name);
        let mut lists = [vec!["_cache_old", "_t_old"], vec!["_cache_old", "_t_old", "t"]].into_iter();
        let list_tables = || std::future::ready(Ok(lists.next().unwrap().into_iter().map(table).collect()));
        let found = confirmed_lookalikes(&rules, list_tables).await.unwrap();
        assert_eq!(found, BTreeSet::from([table("_cache_old")]));
    }

    #[test]
    fn stored_forms_round_trip() {
        let golden = r#"[{"schema":"d","table":"_t_gho","real":"t","statements":[]},{"schema":"d","table":"_c_new","statements":"written by a later version: run that one"}]"#;
        let entries: Vec<StoredOnlineDdl> = serde_json::from_str(golden).unwrap();
        assert_eq!(lookalike_names(&entries), BTreeSet::from([TableName::new("d", "_c_new")]));
        assert_eq!(serde_json::to_string(&entries).unwrap(), golden);
    }
}
