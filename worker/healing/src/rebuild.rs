//! Checks that target tables may be dropped, and passes them to the load, which creates and copies them again.
use std::time::Duration;

use dm_proto::{advice::Advice, error::Code};
use dm_schema::{Key, TableName, quote_identifier};
use dm_table_state::{Consent, Obstacle, TableFacts, TableRecord, action::DropTable};
use dm_target::{Attachment, ResumeState};
use dm_worker_core::{
    context::SubtaskContext,
    metrics::HealingAction,
    rules::Rules,
    tables::{
        PersistedDefinitions, TableRegistry, check_definitions, foreign_column, parse_definition,
        read_provenance,
    },
    target_server::classify_target_error,
    verification::{self, Ownership, RowEffect, Suspicion},
};
use dm_worker_db::failure::{Failure, RetryPolicy, TableFault};
use dm_worker_load::Reload;
use dm_worker_sync::resolve_pending_definitions;
use tokio::time::{Instant, timeout_at};
use tracing::warn;

use super::{
    decision::{MAX_ATTEMPTS, rebuild_resolves},
    definition::ExpectedTable,
    surplus::{Surplus, count_surplus_rows, count_target_rows},
};

/// No table replicates while the rows are counted.
const SURPLUS_TIMEOUT: Duration = Duration::from_secs(15);

/// The tables that may be copied again.
struct Rebuild {
    reload: Reload,
    /// The target tables that could not be checked for the rows of other clients.
    uncounted: Vec<TableName>,
}

/// Returns the source tables whose rebuild would get the task past a failure.
pub fn tables_to_rebuild(context: &SubtaskContext, failure: &Failure) -> Result<Vec<TableName>, Failure> {
    // A user who has set a binlog operator has decided how the task continues.
    let has_operator = context.desired.borrow().as_ref().is_none_or(|desired| !desired.operators.is_empty());
    let Some((fault, tables)) = failure.tables.as_deref() else { return Ok(Vec::new()) };
    if !context.subtask.diff.auto_repair || (has_operator && fault.blocks_stream()) {
        return Ok(Vec::new());
    }

    let rules = Rules::for_attempt(context)?;
    let mut selected = Vec::new();
    for source in tables {
        let Some(target) = rules.target_of(source)? else { continue };
        let verification = &context.status.verification;
        if verification.read(|ledger| rebuild_resolves(failure, *fault, ledger.suspicion(&target))) {
            selected.push(source.clone());
        }
    }

    Ok(selected)
}

/// Responds to the failure that `tables` have caused. After a success, a new attempt can continue. If the tables must
/// stay as they are, returns that failure with the reason.
pub async fn rebuild_tables(
    context: &SubtaskContext,
    attachment: &Attachment,
    resume: &ResumeState,
    tables: &[TableName],
    failure: Failure,
) -> Result<(), Failure> {
    let Some(&(fault, _)) = failure.tables.as_deref() else { return Err(failure) };
    let Rebuild { reload, uncounted } = match Box::pin(plan(context, resume, tables, fault)).await {
        Ok(rebuild) => rebuild,
        Err(obstacle) if obstacle.retry_policy != RetryPolicy::Manual => return Err(obstacle),
        Err(obstacle) => return leave_tables(context, tables, fault, failure, &obstacle).await,
    };

    // The suspicions are stored first, so that no crash lets a copied table go unverified.
    verification::update_and_save(context, |ledger| {
        for (source, target) in reload.tables() {
            if !tables.contains(&source) {
                ledger.suspect(
                    &target,
                    &Suspicion::of_rows("it is copied again with its parent", RowEffect::Keys),
                );
                continue;
            }

            let earlier_attempts = match ledger.suspicion(&target) {
                Some(earlier) if fault != TableFault::Statement => earlier.attempts,
                _ => 0,
            };
            let suspicion = Suspicion {
                attempts: earlier_attempts + 1,
                rows: RowEffect::Keys,
                concerns_references: true,
                ..Suspicion::of_definition("it is created and copied again")
            };
            ledger.suspect(&target, &suspicion);
        }
        for table in &uncounted {
            ledger.record_uncounted_rebuild(table);
        }
    })
    .await?;

    reload.record(context, attachment, resume).await?;
    if fault == TableFault::Statement
        && let Some(record) = &resume.unfinished_ddl
    {
        attachment.forget_ddl(record).await.map_err(|error| classify_target_error(&error))?;
    }

    for table in tables {
        if fault == TableFault::Rows {
            context.retry_hints.record_rebuild(table);
        }
        warn!(%table, cause = %failure.message_with_cause(), "rebuilding a table");
        context.process.metrics.count_healing(&context.task, &context.source_id, HealingAction::Rebuild);
    }
    Ok(())
}

/// Leaves tables that `obstacle` keeps from being rebuilt to the user. Returns `failure` if the stream cannot pass it.
async fn leave_tables(
    context: &SubtaskContext,
    tables: &[TableName],
    fault: TableFault,
    failure: Failure,
    obstacle: &Failure,
) -> Result<(), Failure> {
    let reason = obstacle.message_with_cause();
    warn!(reason, cause = %failure.message_with_cause(), "cannot rebuild a table");

    if fault.blocks_stream() {
        // The failure may advise a reload, which the same rows would prevent.
        let precondition = if obstacle.error.is(Code::ReloadRejected) && obstacle.tables.is_some() {
            format!(" {}", obstacle.error.workaround)
        } else {
            String::new()
        };
        return Err(failure.edit_workaround(|advice| {
            Advice::from(format!("Healing is not possible: {reason}.{precondition} ")) + advice
        }));
    }

    // The verification continues with what it can do without a rebuild.
    let targets = Rules::for_attempt(context)?.routed_tables(tables.iter())?;
    verification::update_and_save(context, |ledger| {
        for (_, target) in &targets {
            ledger.edit_suspicion(target, |suspicion| suspicion.ownership = Ownership::User(reason.clone()));
        }
    })
    .await
}

/// Selects the tables to copy. Fails for good if the copy would lose anything, or could not succeed.
async fn plan(
    context: &SubtaskContext,
    resume: &ResumeState,
    tables: &[TableName],
    fault: TableFault,
) -> Result<Rebuild, Failure> {
    let Some(checkpoint) = &resume.checkpoint else { return Err(obstacle("replication has not started")) };
    let is_repeated = match fault {
        TableFault::Rows => {
            tables.iter().any(|table| context.retry_hints.recent_rebuilds(table) >= MAX_ATTEMPTS as usize)
        }
        TableFault::Statement => Reload::has_detached(resume, tables) && resume.unfinished_ddl.is_none(),
        TableFault::Difference | TableFault::IncompleteParent => false,
    };
    if is_repeated {
        return Err(obstacle("the table has been copied again, and the error has returned"));
    }

    read_provenance(context).await?;
    let stored = PersistedDefinitions::from_checkpoint(checkpoint)?.0;
    let mut registry = TableRegistry::new(context, resolve_pending_definitions(stored, &resume.executed))?;
    let mut reload = Reload::plan_rebuild(context, tables).await?;

    let mut uncounted = Vec::new();
    let deadline = Instant::now() + SURPLUS_TIMEOUT;
    for (source, target) in Vec::from_iter(reload.tables()) {
        // The other tables are children, which are only emptied.
        let is_dropped = tables.contains(&source);
        let facts = collect_facts(context, &mut registry, &reload, &source, &target).await?;
        let refuse_permit = |obstacle| refusal(&source, &target, &obstacle);
        if is_dropped {
            facts.permit::<DropTable>(Consent::AutoRepair).map_err(refuse_permit)?;
        }
        reload.allow(facts.permit(Consent::AutoRepair).map_err(refuse_permit)?);

        // A table must not be dropped if the target would then refuse to create it.
        if is_dropped && let Some(definition) = registry.source_catalog().read_definition(&source).await? {
            ExpectedTable::create(context, &source, &target, &definition.create).await?;
        }

        // A statement that has removed rows on the source explains any surplus, so the rows are not counted.
        let row_effect =
            context.status.verification.read(|ledger| ledger.suspicion(&target).map(|found| found.rows));
        if row_effect >= Some(RowEffect::Removal) {
            continue;
        }

        let refuse = |reason: &str| obstacle(&format!("{target} cannot be copied again, because {reason}"));
        let counting =
            Box::pin(count_surplus_rows(context, &mut registry, &resume.executed, &source, &target));
        match timeout_at(deadline, counting).await.unwrap_or(Ok(Surplus::Unknown))? {
            Surplus::Rows(0) => {}
            Surplus::Rows(rows) => return Err(refuse(&format!("the source never had {rows} of its rows"))),
            // An incomplete parent has no wrong rows itself, so nothing justifies the risk of deleting rows that only
            // the target has.
            Surplus::Replaced | Surplus::Unknown if fault == TableFault::IncompleteParent => {
                return Err(refuse("a count cannot show that all its rows are the source's"));
            }
            Surplus::Replaced => {}
            Surplus::Unknown if was_exact_copy(context, &target) => uncounted.push(target),
            Surplus::Unknown => {
                return Err(refuse(
                    "its rows cannot be counted, no load has filled it, and no diff has found it equal",
                ));
            }
        }
    }

    Ok(Rebuild { reload, uncounted })
}

/// Collects the facts that decide whether a target table may be emptied or dropped.
async fn collect_facts(
    context: &SubtaskContext,
    registry: &mut TableRegistry,
    reload: &Reload,
    source: &TableName,
    target: &TableName,
) -> Result<TableFacts, Failure> {
    // This marks foreign changes in the ledger, so it must precede the reading of the facts.
    let own_work = find_own_work(context, registry, source, target).await?;
    let verification = &context.status.verification;

    let mut facts = registry.tracker.table_facts(&context.status, source, target)?;
    facts.extend(own_work);
    facts.add_if(reload.is_shared(target), Obstacle::SeveralWriters);
    let has_extra_rows =
        verification.read(|ledger| ledger.record(target).is_some_and(TableRecord::has_extra_rows));
    facts.add_if(has_extra_rows, Obstacle::ExtraRows);
    Ok(facts)
}

/// Returns whether a target table is known to have had only the source's rows at some time. A table in which the load has
/// found rows has no permit.
fn was_exact_copy(context: &SubtaskContext, target: &TableName) -> bool {
    let verification = &context.status.verification;
    let has_load = verification.history.lock().has_load;
    has_load || verification.read(|ledger| ledger.last_equal_at_ms(target).is_some())
}

/// Marks the changes that others have made to a target table's definition. Returns the obstacles that the ledger lacks.
async fn find_own_work(
    context: &SubtaskContext,
    registry: &mut TableRegistry,
    source: &TableName,
    target: &TableName,
) -> Result<Option<Obstacle>, Failure> {
    let tracked = registry.tracker.get(source);
    if !check_definitions(context, &[(target.clone(), tracked)]).await? {
        let has_rows = count_target_rows(context, target).await? > 0;
        return Ok(has_rows.then(|| Obstacle::ForeignRows("the task has not written its rows".to_owned())));
    }

    let is_marked = context.status.verification.read(|ledger| ledger.foreign_definition(target).is_some());
    let tracked = match tracked {
        Some(tracked) if is_marked => {
            registry.tracker.rules.transform.rule_for(source).apply(&tracked.model()?)
        }
        _ => return find_restored_index(context, registry, source, target).await,
    };

    let Some(create) = registry.servers.target.read_definition(target).await? else { return Ok(None) };
    let found = parse_definition(&create, target)?;
    Ok(foreign_column(&tracked, &found)
        .map(|column| Obstacle::TargetOnlyColumn(quote_identifier(&column.name))))
}

/// Finds an index that the user may have added to a table that no load has created. The task has taken the definition of
/// such a table from the target, so only the source shows what is foreign in it.
async fn find_restored_index(
    context: &SubtaskContext,
    registry: &mut TableRegistry,
    source: &TableName,
    target: &TableName,
) -> Result<Option<Obstacle>, Failure> {
    if context.status.verification.history.lock().has_load {
        return Ok(None);
    }

    let Some(on_source) = registry.source_catalog().read_definition(source).await? else { return Ok(None) };
    let Some(on_target) = registry.servers.target.read_definition(target).await? else { return Ok(None) };
    let rule = registry.tracker.rules.transform.rule_for(source);
    let on_source = rule.apply(&parse_definition(&on_source.create, source)?);
    let on_target = parse_definition(&on_target, target)?;

    // An index disappears with its column. If the source lacks a column of an index, the index may have been the
    // source's, so it does not count as added.
    let has_columns = |key: &Key| {
        key.parts
            .iter()
            .filter_map(|part| part.column.as_deref())
            .all(|name| on_source.column(name).is_some())
    };
    let is_on_source = |key: &Key| {
        on_source.keys.iter().any(|own| own.parts == key.parts || own.name.eq_ignore_ascii_case(&key.name))
    };

    let added = on_target.keys.iter().find(|key| has_columns(key) && !is_on_source(key));
    Ok(added.map(|key| {
        Obstacle::ForeignDefinition(format!("only the target has index {}", quote_identifier(&key.name)))
    }))
}

/// Returns the failure for a table that the task may not copy again.
fn refusal(source: &TableName, target: &TableName, found: &Obstacle) -> Failure {
    let message = format!("{target} cannot be copied again, because {found}");
    if !found.concerns_rows() || *found == Obstacle::SeveralWriters {
        return obstacle(&message);
    }

    Failure::new(Code::ReloadRejected, message)
        .concerning(TableFault::Difference, vec![source.clone()])
        .workaround(format!(
            "A reload is refused for the same reason. It is possible only if no row of that table must be kept, and after \
             you have run \"TRUNCATE TABLE {target};\" on the target."
        ))
}

/// Records that a rejected statement has left its tables as they were. A change that the user makes while the task is
/// paused could otherwise pass for the statement's result.
pub async fn confirm_rejected_statement(context: &SubtaskContext, failure: &Failure) -> Result<(), Failure> {
    let Some((TableFault::Statement, tables)) = failure.tables.as_deref() else { return Ok(()) };
    if !context.subtask.diff.auto_repair || failure.retry_policy != RetryPolicy::Manual {
        return Ok(());
    }

    let routed = Rules::for_attempt(context)?.routed_tables(tables.iter())?;
    let targets = Vec::from_iter(routed.into_iter().map(|(_, target)| (target, None)));

    check_definitions(context, &targets).await.map(drop)
}

fn obstacle(reason: &str) -> Failure {
    Failure::new(Code::HealingFailed, reason)
}
