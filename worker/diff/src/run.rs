//! One attempt to run a diff: restores its progress, and compares the tables that remain.
use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::Duration,
};

use dm_proto::{
    pb::DiffMode,
    worker::{DesiredDiff, Stage},
};
use dm_schema::TableName;
use dm_target::DiffWriter;
use dm_worker_core::{
    context::{SubtaskContext, target_spec},
    target_server::classify_target_error,
    verification::{self, Outcome},
};
use dm_worker_db::failure::Failure;
use futures::{FutureExt, StreamExt, TryStreamExt, future::try_join_all, stream};
use tokio_util::sync::CancellationToken;

use super::{
    compare::{repair::finish_script, survey_small_tables},
    context::{DiffContext, acquire, spawn},
    error::{Interruption, TableResult, ensure_not_sealed},
    objects::compare_objects,
    plan::{
        Definitions, TableGroup, TablePlan,
        listing::{hidden_tables, list_groups},
    },
    progress::{Progress, TableRecord},
    servers::Servers,
    table::TableRun,
};

/// How often the progress is stored on the target.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// The number of tables whose definitions are read in one round trip.
const TABLES_PER_BATCH: usize = 50;
/// The tables are listed again after each round, to find those that were created or put at risk meanwhile.
const MAX_ROUNDS: u32 = 3;
const HEALING_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs or resumes a diff, and returns when it finished. For a stopped diff, only restores the results, and returns
/// `None` unless it had finished.
pub(crate) async fn run_diff(
    context: &SubtaskContext,
    desired: &DesiredDiff,
    source_files: &BTreeMap<String, String>,
) -> Result<Option<u64>, Failure> {
    let servers = Servers::new(context, source_files)?;

    // The start time is mixed in, because two clusters that have run the same task can give their diffs the same ID.
    let run = desired.id.rotate_left(32) ^ desired.started_at_ms;
    let claiming = async {
        DiffWriter::claim(target_spec(context), run).await.map_err(|error| classify_target_error(&error))
    };
    let preparing = async { if desired.stopped { Ok(Vec::new()) } else { prepare(&servers).await } };
    let ((mut writer, stored), groups) = tokio::try_join!(Box::pin(claiming), Box::pin(preparing))?;

    let (progress, finished_at_ms) = Progress::restore(Arc::clone(&context.status), stored)?;
    if finished_at_ms.is_some() || desired.stopped {
        return Ok(finished_at_ms);
    }

    if desired.mode() != DiffMode::DiffCompare {
        ensure_not_sealed(&mut writer, &context.task).await?;
        writer.delete_script().await.map_err(|error| classify_target_error(&error))?;
    }
    if desired.mode() == DiffMode::DiffFixSql {
        // The script starts from scratch, so only the tables without statements keep their results.
        let is_equal = |group: &&TableGroup| {
            matches!(progress.get(&group.target).and_then(|record| record.outcome()), Some(Outcome::Equal))
        };
        let equal: HashSet<&TableName> = groups.iter().filter(is_equal).map(|group| &group.target).collect();
        progress.retain(|name| equal.contains(name));
    }

    context.status.diff.update(|summary| summary.error = None);
    let diff = Arc::new(DiffContext::new(desired.clone(), servers, progress, writer));
    compare_and_save(&diff, groups).await.map(Some)
}

/// Lists the tables, and meanwhile opens the connections to the target, which takes several round trips.
async fn prepare(servers: &Servers) -> Result<Vec<TableGroup>, Failure> {
    let connecting: Vec<_> =
        (0..servers.context.subtask.diff.connections).map(|_| servers.target.session()).collect();
    let (groups, _sessions, _serial) = tokio::try_join!(
        list_groups(servers, true),
        try_join_all(connecting),
        verification::current_serial(&servers.context)
    )?;
    Ok(groups)
}

/// Compares the tables while storing the progress, and returns when the diff finished.
async fn compare_and_save(diff: &Arc<DiffContext>, groups: Vec<TableGroup>) -> Result<u64, Failure> {
    let context = &diff.servers.context;
    let finished = CancellationToken::new();
    let comparing = async {
        let _finished = finished.clone().drop_guard();
        tokio::select! {
            compared = Box::pin(compare_tables(diff, groups)) => compared,
            Err(failure) = Box::pin(diff.adapt_connections()) => Err(failure),
            failure = Box::pin(diff.servers.throttle.pause_while_overloaded(|reason| {
                context.status.diff.update(|summary| summary.waiting = reason.to_owned());
            })) => Err(failure),
        }
    };
    let saving = async {
        while tokio::time::timeout(SAVE_INTERVAL, finished.cancelled()).await.is_err() {
            Box::pin(save_progress(diff, None)).await?;
        }
        Ok(())
    };
    tokio::try_join!(comparing, saving)?;

    if diff.desired.mode() == DiffMode::DiffFixSql {
        Box::pin(finish_script(diff)).await?;
    }
    let now = verification::unix_time_ms();
    Box::pin(save_progress(diff, Some(now))).await?;
    Ok(now)
}

/// Stores the changed records, and marks the diff as finished if `finished_at_ms` is set.
async fn save_progress(diff: &DiffContext, finished_at_ms: Option<u64>) -> Result<(), Failure> {
    let changes = diff.progress.take_changes(finished_at_ms);
    // A table that is stored as finished is not compared again, so record its verification before storing its progress.
    if !changes.results.is_empty() {
        verification::record_results(&diff.servers.context, &changes.results).await?;
    }
    diff.writer().await?.store(&changes.items).await.map_err(|error| classify_target_error(&error))
}

/// Compares the selected tables, then those that were created or put at risk meanwhile, and then the other objects.
async fn compare_tables(diff: &Arc<DiffContext>, mut groups: Vec<TableGroup>) -> Result<(), Failure> {
    for round in 0..=MAX_ROUNDS {
        groups.retain(|group| group.is_selected(&diff.desired.tables));
        let pending = pending_tables(diff, groups, round == MAX_ROUNDS).await?;
        if pending.is_empty() {
            break;
        }
        wait_for_healing(diff, &pending).await?;

        let batch_size = pending.len().div_ceil(diff.connections()).min(TABLES_PER_BATCH);
        let start = |batch: &[TableGroup]| {
            let (diff, batch) = (Arc::clone(diff), batch.to_vec());
            async move { spawn(compare_batch(diff, batch)).await? }.boxed()
        };
        let batches: Vec<_> = pending.chunks(batch_size).map(start).collect();
        stream::iter(batches).buffer_unordered(diff.connections()).try_collect::<()>().await?;

        groups = list_groups(&diff.servers, false).await?;
    }

    let context = &diff.servers.context;
    if diff.desired.tables.is_empty() && !context.subtask.objects.is_empty() {
        diff.progress.show_objects(compare_objects(context).await?);
    }
    report_hidden_tables(diff).await
}

/// Waits while a running task heals some of the tables, whose differences would be reported needlessly. Later events do
/// not prolong the wait.
async fn wait_for_healing(diff: &DiffContext, groups: &[TableGroup]) -> Result<(), Failure> {
    let status = &diff.servers.context.status;
    let serial = verification::current_serial(&diff.servers.context).await?;
    let is_healing = |group: &TableGroup| {
        status.verification.read(|ledger| {
            ledger.is_healing(&group.target)
                && ledger.suspicion(&group.target).is_some_and(|found| found.serial <= serial)
        })
    };

    while status.is_starting_or_syncing() && groups.iter().any(is_healing) {
        status.diff.set_waiting("the task is verifying changed tables");
        tokio::time::sleep(HEALING_POLL_INTERVAL).await;
        status.diff.set_waiting("");
    }
    Ok(())
}

/// Returns the tables that have no valid result, and removes the results of tables that no longer exist. With
/// `gives_up`, concludes the tables as not compared instead.
async fn pending_tables(
    diff: &DiffContext,
    groups: Vec<TableGroup>,
    gives_up: bool,
) -> Result<Vec<TableGroup>, Failure> {
    let names: HashSet<TableName> = groups.iter().map(|group| group.target.clone()).collect();
    diff.progress.retain(|name| names.contains(name));

    let mut pending = Vec::new();
    for group in groups {
        let mut record =
            diff.progress.get(&group.target).unwrap_or_else(|| TableRecord::pending(&diff.servers, &group));
        let reason = match record.outcome() {
            None => "the table was created during the diff".to_owned(),
            Some(Outcome::Different | Outcome::OnlyDefinitionDiffers | Outcome::NotCompared) => {
                let status = &diff.servers.context.status;
                let is_healed = status
                    .verification
                    .read(|ledger| ledger.is_suspected_since(&group.target, record.serial));
                if !is_healed || gives_up || status.stage() != Stage::Running {
                    continue;
                }
                record.restart(0);
                record.walks_hash = 0;
                "the task has healed the table during the diff".to_owned()
            }
            Some(Outcome::Equal) => {
                let Some(risk) =
                    verification::risk_since(&diff.servers.context, &group.target, record.serial).await?
                else {
                    continue;
                };
                record.restart(0);
                record.walks_hash = 0;
                format!("the result became outdated during the diff: {risk}")
            }
        };

        if gives_up {
            record.conclude(Some(reason));
            diff.progress.update(&record);
        } else {
            diff.progress.show(record);
            pending.push(group);
        }
    }
    Ok(pending)
}

/// Compares a batch of tables: the small and equal ones together, and the others one by one.
pub(crate) async fn compare_batch(diff: Arc<DiffContext>, groups: Vec<TableGroup>) -> Result<(), Failure> {
    let began_at_ms = verification::unix_time_ms();
    let serial = verification::current_serial(&diff.servers.context).await?;
    let mut surveyed = match Box::pin(plan_and_survey(&diff, &groups)).await {
        Ok(surveyed) => surveyed,
        Err(Interruption::Failed(failure)) => return Err(failure),
        // Compare each table alone, which attributes the error to the table that has caused it.
        Err(_) => BTreeMap::new(),
    };

    let mut runs = Vec::new();
    for group in groups {
        let found = surveyed.remove(&group.target);
        let table = TableRun::new(Arc::clone(&diff), group, diff.desired.mode());
        match found {
            Some(SurveyedTable { plan, equal_rows: Some(rows) })
                if plan.definition_report.differences.is_empty() =>
            {
                table.finish_as_equal(&plan, serial, began_at_ms, rows)
            }
            found => {
                // A plan that waits for its turn could miss columns that are added meanwhile, so only the tables that
                // start at once keep their plans.
                let plan = match found {
                    Some(found) if runs.len() < diff.connections() => Some(found.plan),
                    _ => None,
                };
                runs.push(table.run(plan).boxed());
            }
        }
    }
    stream::iter(runs).buffer_unordered(diff.connections()).try_collect().await
}

struct SurveyedTable {
    plan: TablePlan,
    /// The number of rows, if the table is small and equal.
    equal_rows: Option<u64>,
}

/// Plans each table, and surveys the small ones.
async fn plan_and_survey(
    diff: &DiffContext,
    groups: &[TableGroup],
) -> TableResult<BTreeMap<TableName, SurveyedTable>> {
    let _permit = acquire(&diff.readers).await?;
    let mut plans = Vec::new();
    for (group, definitions) in groups.iter().zip(Definitions::read(&diff.servers, groups).await?) {
        plans.push(TablePlan::new(&diff.servers, &diff.desired, group.clone(), definitions).await?);
    }

    let equal = survey_small_tables(diff, &Vec::from_iter(&plans)).await?;
    let mut surveyed = BTreeMap::new();
    for (plan, equal_rows) in plans.into_iter().zip(equal) {
        surveyed.insert(plan.group.target.clone(), SurveyedTable { plan, equal_rows });
    }
    Ok(surveyed)
}

/// Adds an entry that is not compared if the source's account cannot see all tables that the diff should cover.
async fn report_hidden_tables(diff: &DiffContext) -> Result<(), Failure> {
    let servers = &diff.servers;
    let selection = &diff.desired.tables;
    if !selection.is_empty() && !selection.iter().any(|entry| entry.ends_with(".*")) {
        return Ok(());
    }

    if let Some(hidden) = hidden_tables(&servers.sources[servers.own]).await? {
        let mut record = TableRecord::pending(servers, &TableGroup::empty(TableName::new("*", "*")));
        record.conclude(Some(format!("{}. {}", hidden.error.message, hidden.error.workaround)));
        diff.progress.update(&record);
    }
    Ok(())
}
