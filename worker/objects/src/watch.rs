//! Keeps the views, routines and accounts of a running subtask current.
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use dm_dial::Query as _;
use dm_proto::{config::ObjectGroup, error::Code};
use dm_schema::{
    TableName,
    ddl::{DdlKind, DdlStatement, SkipReason, StoredObject},
};
use dm_target::OwnerSql;
use dm_worker_core::{
    context::{SubtaskContext, target_spec},
    guards::is_ignored,
    rules::Rules,
    transaction::Statement,
};
use dm_worker_db::{
    failure::{Failure, RetryPolicy},
    problem::{Impact, Problem},
    server::ServerInfo,
    source::{self, read_binlog_status},
};
use futures::future::BoxFuture;
use tokio::{
    sync::MutexGuard,
    time::{sleep, timeout},
};

use super::{
    apply::{ObjectWriter, WRITE_ERROR},
    definition::ObjectKey,
    kind::ObjectKind,
    problem::{ITEM, OBJECTS, abbreviate, from_failure, to_failure},
    records::{Record, delete_record, read_records},
    replace::drop_object,
    server::{SOURCE_TIMEOUT, TARGET_TIMEOUT, connect_target},
};

/// The objects are compared this often even without a change in the binlog. That catches what the binlog does not show,
/// such as a change on the target.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// A retry also waits for this multiple of the last comparison's duration, which bounds the load on the servers.
const RETRY_BACKOFF: u32 = 5;
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// The delay between a change and the next comparison. Statements on objects come in series, such as a DROP and a
/// CREATE, which one comparison should cover.
const SETTLE_TIME: Duration = Duration::from_millis(100);
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the selected groups that are not held back until the switch.
fn live_groups(context: &SubtaskContext) -> BTreeSet<ObjectGroup> {
    &context.subtask.objects - &[ObjectGroup::Triggers, ObjectGroup::Events].into()
}

/// Copies the objects once, for a task that does not replicate the binlog. Fails only if a server is unreachable.
pub fn copy_objects(context: &SubtaskContext) -> BoxFuture<'_, Result<(), Failure>> {
    Box::pin(async move {
        if !live_groups(context).is_empty() {
            report(context, &Box::pin(update_target(context)).await?);
        }
        Ok(())
    })
}

/// Updates the target whenever the stream has read a change. From its first poll on, `synced` waits for these
/// updates. Returns only if the task selects no such objects.
pub fn keep_objects_current(context: &SubtaskContext) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let guards = &context.status.guards;
        if live_groups(context).is_empty() {
            guards.objects.set_applied(guards.objects.changes());
            return report(context, &[]);
        }

        guards.objects.count_change();
        let mut known = Vec::new();
        loop {
            let changes = guards.objects.changes();
            let began = Instant::now();
            match Box::pin(update_and_confirm(context, &known)).await {
                Ok(problems) => {
                    known = problems;
                    report(context, &known);
                    guards.objects.set_applied(changes);
                    guards.request_check();
                }
                Err(failure) => {
                    known = vec![from_failure(&failure)];
                    report(context, &known);
                }
            }

            let interval = if known.iter().any(Problem::is_blocker) {
                (began.elapsed() * RETRY_BACKOFF).clamp(RETRY_INTERVAL, MAX_RETRY_INTERVAL)
            } else if known.is_empty() {
                REFRESH_INTERVAL
            } else {
                MAX_RETRY_INTERVAL
            };
            if timeout(interval, guards.objects.changed_since(changes)).await.is_ok() {
                sleep(SETTLE_TIME).await;
            }
        }
    })
}

/// Updates the target. The source's catalog is ahead of the stream, so a new problem counts only if it is still
/// there when the stream has caught up: a view may need a column that the target does not have yet.
async fn update_and_confirm(context: &SubtaskContext, known: &[Problem]) -> Result<Vec<Problem>, Failure> {
    let problems = Box::pin(update_target(context)).await?;
    if problems.iter().all(|problem| known.contains(problem)) {
        return Ok(problems);
    }

    let sync = &context.status.sync;
    let compared_at = Instant::now();
    let end = {
        let mut source = source::connect(&context.source).await?;
        let status =
            SOURCE_TIMEOUT.run("cannot read the source's binlog position", read_binlog_status(&mut source));
        status.await?.unwrap_or_default().location.position
    };

    let catching_up = async {
        while !sync.has_applied(&end) && sync.reached_end().is_none_or(|end| end.read_at < compared_at) {
            sleep(CATCH_UP_POLL_INTERVAL).await;
        }
    };
    // A stream that is far behind must not hide the problems forever, so the wait is limited.
    timeout(REFRESH_INTERVAL, catching_up).await.unwrap_or_default();
    Box::pin(update_target(context)).await
}

/// Updates the target once, and returns the problems. Fails only if a server is unreachable.
async fn update_target(context: &SubtaskContext) -> Result<Vec<Problem>, Failure> {
    match Box::pin(reconcile(context)).await {
        Ok(mut problems) => {
            // The warnings about objects are dropped, because the user's substitute for an object needs no further
            // action.
            problems.retain(|p| p.is_blocker() || (p.impact == Impact::Warning && p.name != OBJECTS));
            Ok(problems)
        }
        Err(failure) if failure.retry_policy != RetryPolicy::Unreachable => Ok(vec![from_failure(&failure)]),
        outcome => outcome,
    }
}

/// Compares the objects and writes the differences. The lock `names`, for which the stream's DDL waits, is normally
/// held only for the writes. If the stream interferes with a comparison that needs writes, the comparison is repeated
/// under that lock.
async fn reconcile(context: &SubtaskContext) -> Result<Vec<Problem>, Failure> {
    let objects = &context.status.guards.objects;
    let groups = live_groups(context);
    let mut names = None;
    loop {
        let changes = objects.changes();
        let mut writer = Box::pin(ObjectWriter::open(&context.source, &context.subtask)).await?;

        let epoch = writer.target.query_first::<u64, _>(OwnerSql::new(&target_spec(context)).epoch_query);
        if TARGET_TIMEOUT.query(WRITE_ERROR, epoch).await?.is_none_or(|epoch| epoch > context.epoch) {
            return Err(Failure::new(Code::ObjectNotMigrated, WRITE_ERROR)
                .cause("another worker has taken over the source"));
        }

        let compared = writer.compare(&groups).await?;
        let has_writes =
            !compared.comparison.writes().is_empty() || !compared.comparison.obsolete_records.is_empty();
        if has_writes && names.is_none() && objects.changes() == changes {
            names = objects.names.try_lock().ok();
        }
        if !has_writes || names.is_some() {
            return Ok(Box::pin(writer.apply(compared, &groups)).await?.problems);
        }

        // The stream can hold `names` while it waits for other sources, and those need the writer's lock on the target.
        // The writer is closed before waiting for `names`, because keeping it could deadlock.
        drop(writer);
        names = Some(objects.names.lock().await);
    }
}

fn report(context: &SubtaskContext, problems: &[Problem]) {
    // Only blockers are reported here. The checklist of a switch shows the warnings, such as a privilege that a managed
    // service cannot grant.
    let blockers =
        problems.iter().filter(|problem| problem.is_blocker() && !is_ignored(&context.subtask, ITEM));
    let shown = abbreviate(blockers.map(|problem| problem.clone().for_task(&context.subtask)).collect());
    context.status.set_findings(ITEM, &Vec::from_iter(shown.iter().map(to_failure)));
}

/// Requests an update if a statement in the binlog may have changed a selected view, routine or account.
pub fn count_object_changes(context: &SubtaskContext, statement: &Statement) {
    let groups = live_groups(context);
    let changes_objects = |part: &DdlStatement| match part.kind {
        DdlKind::Skip(SkipReason::StoredObject(StoredObject::Trigger | StoredObject::Event)) => false,
        DdlKind::Skip(SkipReason::StoredObject(_)) | DdlKind::RenameTable | DdlKind::DropDatabase => true,
        DdlKind::Skip(_) => groups.contains(&ObjectGroup::Accounts) && changes_accounts(&statement.sql),
        _ => false,
    };

    if !groups.is_empty() && statement.statements.iter().any(changes_objects) {
        context.status.guards.objects.count_change();
    }
}

fn changes_accounts(sql: &str) -> bool {
    let sql = sql.to_ascii_uppercase();
    // A switch locks accounts, and its pause must not wait for a comparison, so ACCOUNT LOCK does not count as a
    // change.
    let locks = sql.starts_with("ALTER USER") && sql.contains("ACCOUNT LOCK");
    !locks
        && ["GRANT", "REVOKE", "USER", "ROLE", "PASSWORD", "PRIVILEGES"].iter().any(|word| sql.contains(word))
}

/// Drops the migrated objects that would obstruct a DDL event: a view whose name a table takes, and the objects of
/// a dropped database. The returned lock keeps them from being created again before the event is applied.
pub fn release_names<'context: 'a, 'a>(
    context: &'context SubtaskContext,
    rules: &'a Rules,
    statement: &'a Statement,
) -> BoxFuture<'a, Result<Option<MutexGuard<'context, ()>>, Failure>> {
    Box::pin(async move {
        let subtask = &context.subtask;
        let objects = &context.status.guards.objects;
        let names = if subtask.objects.is_empty() { Vec::new() } else { needed_names(rules, statement)? };
        if names.is_empty() {
            return Ok(None);
        }

        let lock = objects.names.lock().await;
        let mut shared = context.target_connection.clone();
        let records = TARGET_TIMEOUT.query(WRITE_ERROR, read_records(&mut shared, subtask)).await?;
        // Comparing in lower case finds every possible obstacle, without a connection to ask how the target stores names.
        if obstacles(&records, &subtask.source_id, &names, str::to_lowercase).is_empty() {
            return Ok(Some(lock));
        }

        let mut target = connect_target(subtask).await?;
        let dropping = async {
            let facts = ServerInfo::read(&mut target).await?;
            for key in obstacles(&records, &subtask.source_id, &names, |name| facts.stored_name(name)) {
                drop_object(&mut target, key).await?;
                delete_record(&mut target, subtask, key).await?;
            }
            Ok(())
        };
        TARGET_TIMEOUT.query(WRITE_ERROR, Box::pin(dropping)).await?;

        if !live_groups(context).is_empty() {
            // The source may have created the objects again meanwhile, so a new comparison is requested.
            objects.count_change();
        }
        Ok(Some(lock))
    })
}

/// Returns the target's names of the tables that a statement creates, and of the databases that it drops.
fn needed_names(rules: &Rules, statement: &Statement) -> Result<Vec<TableName>, Failure> {
    let mut names = Vec::new();
    for part in &statement.statements {
        let Some(subject) = part.subject() else { continue };
        match (part.kind, &part.new_name) {
            (DdlKind::CreateDatabase, _) if !part.is_create_or_replace() => {}
            (DdlKind::CreateDatabase | DdlKind::DropDatabase, _) => {
                names.extend(rules.target_databases(subject)?)
            }
            (DdlKind::CreateTable | DdlKind::CreateTableLike | DdlKind::CreateTableSelect, _) => {
                names.extend(rules.target_of(subject)?);
            }
            (_, Some(new)) => names.extend(rules.target_of(&new.name)?),
            _ => {}
        }
    }
    Ok(names)
}

/// Returns the objects that only this source has migrated and that occupy one of `names`, compared after `fold`.
fn obstacles<'r>(
    records: &'r [Record],
    source_id: &str,
    names: &[TableName],
    fold: impl Fn(&str) -> String,
) -> Vec<&'r ObjectKey> {
    let occupies = |key: &ObjectKey, name: &TableName| {
        fold(&key.name.schema) == fold(&name.schema)
            && (name.is_schema()
                || (key.kind == ObjectKind::View && fold(&key.name.table) == fold(&name.table)))
    };

    let (own, others): (Vec<&Record>, Vec<&Record>) = records
        .iter()
        .filter(|record| record.rejection.is_none() || !record.target_hash.is_empty())
        .filter(|record| names.iter().any(|name| occupies(&record.key, name)))
        .partition(|record| record.source_id == source_id);
    own.into_iter()
        .map(|record| &record.key)
        .filter(|key| others.iter().all(|other| other.key != **key))
        .collect()
}
