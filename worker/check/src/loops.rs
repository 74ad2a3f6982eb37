//! Pre-check that a task does not read its own writes: directly, through other tasks of the cluster, or through native
//! replication from its target to its source.
use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use dm_dial::ServerIdentity;
use dm_proto::{
    config::{Endpoint, SourceConfig, SubtaskConfig, TaskConfig},
    error::{Code, Scope, shell_word},
    worker::RunningSubtask,
};
use dm_schema::TableName;
use dm_worker_core::{
    guards::loops::{Origin, self_replication_failure},
    rules::Rules,
};
use dm_worker_db::{
    catalog, connection,
    failure::{Failure, from_mysql},
    server::ServerInfo,
};
use futures::{StreamExt as _, stream};
use mysql_async::Conn;
use tracing::warn;

use crate::{
    context::{CheckContext, Servers},
    items::CheckItems,
};

const ITEM: &str = "replication_loop";
/// The timeout is short, because a server of another task that is down must not block this task. The stream still
/// detects a loop through that server.
const OTHER_SERVER_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_CONCURRENT_SERVERS: usize = 32;
/// Represents the future tables of a task that has no table yet.
const ANY_NAME: &str = "*";

/// A task or a native replication channel that copies changes from one server to another.
struct ReplicationLink {
    from: ServerIdentity,
    to: ServerIdentity,
    /// `None` for native replication.
    task: Option<LinkTask>,
}

struct LinkTask {
    name: String,
    rules: Rules,
}

/// A running subtask that replicates its source's binlog.
struct SyncingSubtask {
    source: SourceConfig,
    subtask: SubtaskConfig,
    rules: Rules,
}

impl ReplicationLink {
    /// Returns the table to which this link writes the changes of `table`, or `None` if it does not replicate
    /// the table.
    fn target_of(&self, table: &TableName) -> Option<TableName> {
        match &self.task {
            // A task stops at a table with an ambiguous route, so it does not pass that table's changes on.
            Some(task) => task.rules.target_of(table).ok().flatten(),
            None => Some(table.clone()),
        }
    }
}

/// Fails the item if the task's writes would return to the source tables that it reads.
pub(crate) async fn check_replication_loops(context: &mut CheckContext<'_>, items: &mut CheckItems) {
    // The check of the tables reports invalid rules.
    let Ok(rules) = Rules::new(context.subtask) else { return };
    match find_loop(context, rules).await {
        Ok(()) => items.pass(ITEM),
        Err(failure) => items.fail(ITEM, &failure),
    }
}

/// Follows each migrated table through this task, the other running tasks and native replication. Fails if a
/// path returns to the table.
async fn find_loop(context: &mut CheckContext<'_>, rules: Rules) -> Result<(), Failure> {
    let Servers { source, target, .. } = context.servers;
    let source_failure =
        |error| from_mysql(&error, Scope::Upstream, "cannot query the source for the replication loop check");
    let from = source.server();
    let to = target.server();

    let tables = migrated_tables(context.subtask, &rules, context.source).await.map_err(source_failure)?;
    let mut links = links_into(&from, &tables, &context.request.running).await;
    if source.is_replica_of(target) {
        links.push(ReplicationLink { from: to.clone(), to: from.clone(), task: None });
    }

    let own =
        ReplicationLink { from, to, task: Some(LinkTask { name: context.subtask.task.clone(), rules }) };
    for table in &tables {
        if let Some(path) = find_return_path(table, &own, &links) {
            return Err(loop_error(table, &path));
        }
    }
    Ok(())
}

/// Lists the migrated tables. If there is none yet, returns names that stand for the tables that will be migrated.
async fn migrated_tables(
    subtask: &SubtaskConfig,
    rules: &Rules,
    source: &mut Conn,
) -> mysql_async::Result<Vec<TableName>> {
    let mut tables = catalog::list_user_tables(source).await?;
    tables.retain(|table| rules.migrates(table));

    if tables.is_empty() {
        let list = &subtask.block_allow;
        tables.push(TableName::new(ANY_NAME, ANY_NAME));
        tables.extend(list.do_dbs.iter().map(|schema| TableName::new(schema, ANY_NAME)));
        tables.extend(list.do_tables.iter().map(|table| TableName::new(&table.schema, &table.table)));
        tables.retain(|table| rules.migrates(table));
    }
    Ok(tables)
}

/// Follows a change of `table` over this task's link `own` and then over `others`. Returns the further links
/// that lead back to that table, or `None` if there is no loop. An empty path means that the task writes the
/// table into itself.
fn find_return_path<'a>(
    table: &TableName,
    own: &'a ReplicationLink,
    others: &'a [ReplicationLink],
) -> Option<Vec<&'a ReplicationLink>> {
    let start = Origin::new(&own.from, table);
    let mut pending = vec![(&own.to, own.target_of(table)?, Vec::new())];
    let mut visited = HashSet::new();

    while let Some((server, name, path)) = pending.pop() {
        let origin = Origin::new(server, &name);
        if origin == start {
            return Some(path);
        }
        if visited.insert(origin) {
            for link in others.iter().chain([own]).filter(|link| link.from == *server) {
                if let Some(next) = link.target_of(&name) {
                    let longer_path = [&path[..], &[link]].concat();
                    pending.push((&link.to, next, longer_path));
                }
            }
        }
    }
    None
}

/// Builds the failure for changes of `table` that would return to the source over the links in `path`.
fn loop_error(table: &TableName, path: &[&ReplicationLink]) -> Failure {
    let Some(last) = path.last() else { return self_replication_failure(table) };
    let name = |link: &&ReplicationLink| match &link.task {
        Some(task) => format!("task {}", task.name),
        None => "native replication".to_owned(),
    };
    let through = path.iter().map(name).collect::<Vec<_>>().join(", then ");
    let message = format!("changes of {table} would return from the target to the source through {through}");
    Failure::new(Code::ReplicationLoop, message).workaround(match &last.task {
        Some(task) => {
            format!("Wait until that task is synced, then run `dmctl stop-task {}`.", shell_word(&task.name))
        }
        None => "Choose another target, or stop the replication on the source first.".to_owned(),
    })
}

/// Finds the running subtasks that write to `source`, those that write to their sources, and so on. Skips
/// unreachable servers, and returns nothing if no subtask may write to a name in `tables`.
async fn links_into(
    source: &ServerIdentity,
    tables: &[TableName],
    running: &[RunningSubtask],
) -> Vec<ReplicationLink> {
    let mut others: Vec<_> = running.iter().filter_map(parse_syncing_subtask).collect();
    if !others.iter().any(|other| tables.iter().any(|table| other.rules.may_write_to(table))) {
        return Vec::new();
    }

    let targets = identify_servers(others.iter().map(|other| &other.subtask.target)).await;
    let mut links = Vec::new();
    let mut reached = vec![source.clone()];
    while let Some(to) = reached.pop() {
        // Each subtask is taken only once, so the search ends even if the links form a cycle.
        let writers: Vec<_> = others
            .extract_if(.., |other| targets.get(&address(&other.subtask.target)) == Some(&to))
            .collect();
        let sources = identify_servers(writers.iter().map(|writer| &writer.source.from)).await;

        for SyncingSubtask { source, subtask, rules } in writers {
            let Some(from) = sources.get(&address(&source.from)) else { continue };
            reached.push(from.clone());
            links.push(ReplicationLink {
                from: from.clone(),
                to: to.clone(),
                task: Some(LinkTask { name: subtask.task, rules }),
            });
        }
    }
    links
}

/// Parses the configuration and the rules of a running subtask. Returns `None` if they are invalid or the
/// subtask does not replicate the binlog.
fn parse_syncing_subtask(running: &RunningSubtask) -> Option<SyncingSubtask> {
    let source = SourceConfig::parse(&running.source_config).ok()?;
    let subtask =
        TaskConfig::parse(&running.task_config).ok()?.subtask(&running.source_id)?.with_source(&source);
    let rules = Rules::new(&subtask).ok()?;
    subtask.task_mode.syncs().then_some(SyncingSubtask { source, subtask, rules })
}

fn address(server: &Endpoint) -> String {
    format!("{}:{}", server.host, server.port)
}

/// Returns the identities of the servers that respond, by address.
async fn identify_servers<'a>(
    servers: impl Iterator<Item = &'a Endpoint>,
) -> HashMap<String, ServerIdentity> {
    let distinct: HashMap<String, Endpoint> =
        servers.map(|server| (address(server), server.clone())).collect();
    let identified = stream::iter(distinct).map(|(address, server)| async move {
        let reading = async { ServerInfo::read(&mut connection::open(&server).await?).await };
        let reason = match tokio::time::timeout(OTHER_SERVER_TIMEOUT, Box::pin(reading)).await {
            Ok(Ok(info)) => return Some((address, info.server())),
            Ok(Err(error)) => error.to_string(),
            Err(timeout) => timeout.to_string(),
        };
        warn!(server = %address, %reason, "the check for replication loops cannot reach a server of another task");
        None
    });
    identified.buffer_unordered(MAX_CONCURRENT_SERVERS).filter_map(std::future::ready).collect().await
}
