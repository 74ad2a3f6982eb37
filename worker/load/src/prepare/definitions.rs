//! Reads the definitions that the source's tables have at one binlog position, without a lock or a snapshot.
use std::collections::BTreeMap;

use dm_binlog::BinlogLocation;
use dm_schema::TableName;
use dm_worker_core::{context::SubtaskContext, rules::Rules, tables::NamedObjects, transaction::BinlogRange};
use dm_worker_db::{
    catalog::TableSize,
    failure::{Failure, RetryPolicy},
};
use dm_worker_scan::{
    connect_to_same_server, list_tables, read_binlog_end, table_changed_error, wait_for_commits,
    with_executed_gtids,
};
use futures::future::try_join_all;
use mysql_async::Conn;
use parking_lot::Mutex;
use tracing::debug;

use super::new_load::{SourceTables, read_databases};
use crate::{
    overwrite::TargetWriters,
    plan::{LoadPlan, LoadTable},
};

const MAX_PASSES: usize = 100;
/// Opening a connection costs about as much as reading this many definitions.
const TABLES_PER_CONNECTION: usize = 25;

/// Returns a position at which the stream can start, and the tables at that position. Each pass reads only the
/// definitions that DDL has changed during the previous pass.
pub(crate) async fn read_definitions(
    context: &SubtaskContext,
    rules: &Rules,
) -> Result<(BinlogLocation, LoadPlan, TargetWriters), Failure> {
    let connect = || connect_to_same_server(context, "autocommit = 1");
    let mut conns = vec![connect().await?];
    let mut known: BTreeMap<TableName, LoadTable> = BTreeMap::new();
    let mut scanned_to = None;
    let mut changed = TableName::new("", "");

    for _ in 0..MAX_PASSES {
        let start = visible_location(context, &mut conns[0]).await?;
        let SourceTables { copied, writers } =
            SourceTables::select(context, rules, list_tables(&mut conns[0]).await?)?;

        let wanted =
            copied.len().div_ceil(TABLES_PER_CONNECTION).min(context.subtask.mydumper.threads as usize);
        conns.extend(try_join_all((conns.len()..wanted).map(|_| connect())).await?);
        let unknown =
            Mutex::new(Vec::from_iter(copied.iter().filter(|(size, _)| !known.contains_key(&size.name))));
        let read = try_join_all(conns.iter_mut().map(|conn| read_tables(conn, rules, &unknown))).await?;
        known.extend(read.into_iter().flatten().map(|table| (table.source.clone(), table)));

        let end = read_binlog_end(&mut conns[0]).await?;
        // DDL is in the binlog before its result can be seen, so the binlog up to `end` has every statement that can
        // have affected the definitions above. Forget the definitions of the tables that those statements name.
        let since = scanned_to.replace(end.clone()).unwrap_or_else(|| start.position.clone());
        let earlier = NamedObjects::between(context, &since, &start.position).await?;
        let named = NamedObjects::between(context, &start.position, &end).await?;
        known.retain(|name, _| !earlier.contains(name) && !named.contains(name));

        let unread = copied.iter().map(|(size, _)| &size.name).find(|name| !known.contains_key(name));
        // A table that was dropped before the list was read still existed at `start`, so DDL on any selected table
        // needs another pass, even if the list lacks that table.
        if let Some(name) = unread.or_else(|| named.iter().find(|name| rules.selects_for_load(name))) {
            changed = name.clone();
            continue;
        }

        let tables = copied.iter().filter_map(|(size, _)| known.remove(&size.name)).collect();
        let mut plan = LoadPlan { tables, ..LoadPlan::default() };
        read_databases(&mut conns[0], rules, &mut plan).await?;
        return Ok((start, plan, writers));
    }

    Err(table_changed_error(&changed))
}

/// Takes tables from `queue` and reads their definitions. Skips a table that has just been dropped.
async fn read_tables(
    conn: &mut Conn,
    rules: &Rules,
    queue: &Mutex<Vec<&(TableSize, TableName)>>,
) -> Result<Vec<LoadTable>, Failure> {
    let mut tables = Vec::new();
    loop {
        let next = queue.lock().pop();
        let Some((size, target)) = next else { return Ok(tables) };
        match LoadTable::describe(conn, rules, size, target.clone()).await {
            Ok(table) => tables.push(table),
            Err(failure) if failure.retry_policy == RetryPolicy::Retry => {
                debug!(%failure, "reading the definition again")
            }
            Err(failure) => return Err(failure),
        }
    }
}

/// Returns a recent position before which every transaction is visible, and GTIDs that include those transactions.
async fn visible_location(context: &SubtaskContext, conn: &mut Conn) -> Result<BinlogLocation, Failure> {
    let visible =
        wait_for_commits(conn, &context.identity, |at, end| BinlogRange::of_subtask(context, at, end))
            .await?;
    let position = match visible {
        Some(position) => position,
        None => read_binlog_end(conn).await?,
    };
    with_executed_gtids(context, conn, position).await
}
