//! Checks that target tables may be dropped, and passes them to the load, which creates and copies them again.
use std::time::Duration;

use dm_proto::error::Code;
use dm_schema::{TableName, quote_identifier};
use dm_target::{Attachment, ResumeState};
use dm_worker_core::{
    context::SubtaskContext,
    guards::{Hazard, is_ignored},
    metrics::HealingAction,
    rules::Rules,
    scan::{TableGraph, parse_definition},
    tables::{
        PersistedDefinitions,
        provenance::{definition_ownership, is_generated_key},
        registry::TableRegistry,
    },
    target_server::errors::classify_target_error,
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
    read_exclusions,
    surplus::{count_surplus_rows, count_target_rows},
};

/// No table replicates while the rows are counted.
const SURPLUS_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns the source tables whose rebuild would get the task past a failure.
pub fn tables_to_rebuild(context: &SubtaskContext, failure: &Failure) -> Result<Vec<TableName>, Failure> {
    // A user who has set a binlog operator has decided how the task continues.
    let has_operator = context.desired.borrow().as_ref().is_none_or(|desired| !desired.operators.is_empty());
    let Some((fault, tables)) = failure.tables.as_deref() else { return Ok(Vec::new()) };
    if !context.subtask.diff.auto_repair || (has_operator && *fault != TableFault::Difference) {
        return Ok(Vec::new());
    }
    let rules = Rules::for_attempt(context)?;
    let mut selected = Vec::new();
    for source in tables {
        let Some(target) = rules.target_of(source)? else { continue };
        if context
            .status
            .verification
            .read(|ledger| rebuild_resolves(failure, *fault, ledger.suspicion(&target)))
        {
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
    let reload = match Box::pin(plan(context, resume, tables, fault)).await {
        Ok(reload) => reload,
        Err(obstacle) if obstacle.retry_policy != RetryPolicy::Manual => return Err(obstacle),
        Err(obstacle) => {
            let reason = obstacle.message_with_cause();
            warn!(reason, cause = %failure.message_with_cause(), "cannot rebuild a table");
            if fault != TableFault::Difference {
                return Err(
                    failure.edit_workaround(|advice| format!("Healing is not possible: {reason}. {advice}"))
                );
            }
            // The verification continues with what it can do without a rebuild.
            let targets = Rules::for_attempt(context)?.routed_tables(tables.iter())?;
            return verification::update_and_save(context, |ledger| {
                for (_, target) in &targets {
                    ledger.edit_suspicion(target, |suspicion| {
                        suspicion.ownership = Ownership::User(reason.clone())
                    });
                }
            })
            .await;
        }
    };

    // The suspicions are stored first, so that no crash lets a copied table go unverified.
    verification::update_and_save(context, |ledger| {
        for (source, target) in reload.tables() {
            let mut event = Suspicion::of_rows("it is copied again with its parent", RowEffect::Keys);
            if tables.contains(&source) {
                let earlier = ledger.suspicion(&target).filter(|_| fault != TableFault::Statement);
                event = Suspicion {
                    attempts: earlier.map_or(0, |earlier| earlier.attempts) + 1,
                    rows: RowEffect::Keys,
                    concerns_references: true,
                    ownership: Ownership::Task,
                    ..Suspicion::of_definition("it is created and copied again")
                };
            }
            ledger.suspect(&target, &event);
        }
    })
    .await?;
    reload.record(context, attachment, resume).await?;
    if let Some(record) = resume.unfinished_ddl.as_ref().filter(|_| fault == TableFault::Statement) {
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

/// Selects the tables to copy. Fails for good if the copy would lose anything, or could not succeed.
async fn plan(
    context: &SubtaskContext,
    resume: &ResumeState,
    tables: &[TableName],
    fault: TableFault,
) -> Result<Reload, Failure> {
    let Some(checkpoint) = &resume.checkpoint else { return Err(obstacle("replication has not started")) };
    if context.switch_position().is_some() {
        return Err(obstacle(
            "a cutover has started the task, and the application may have to return to its target",
        ));
    } else if is_ignored(&context.subtask, Hazard::Triggers.item()) {
        return Err(obstacle("the task allows triggers on the target, which a rebuild would drop"));
    }
    let is_repeated = match fault {
        TableFault::Rows => {
            tables.iter().any(|table| context.retry_hints.recent_rebuilds(table) >= MAX_ATTEMPTS as usize)
        }
        TableFault::Statement => Reload::has_detached(resume, tables) && resume.unfinished_ddl.is_none(),
        TableFault::Difference => false,
    };
    if is_repeated {
        return Err(obstacle("the table has been copied again, and the error has returned"));
    }

    read_exclusions(context).await?;
    let stored = PersistedDefinitions::from_checkpoint(checkpoint)?.0;
    let mut registry = TableRegistry::new(context, resolve_pending_definitions(stored, &resume.executed).0)?;
    let reload = Reload::plan_rebuild(context, tables).await?;
    let keys = registry.servers.target.foreign_keys().await?;
    let ancestors =
        TableGraph::new(keys.iter().filter(|key| key.2).map(|(child, parent, _)| (child, parent)));
    let deadline = Instant::now() + SURPLUS_TIMEOUT;
    for (source, target) in reload.tables() {
        let names = (&source, &target);
        let refuse = |reason: &str| obstacle(&format!("{target} cannot be copied again, because {reason}"));
        let (recorded, suspicion) = context.status.verification.read(|ledger| {
            (
                ledger.healing_obstacle(&target).map(str::to_owned),
                ledger.suspicion(&target).cloned().unwrap_or_default(),
            )
        });
        if let Some(reason) =
            recorded.or(registry.tracker.healing_exclusion(&context.status, &source, &target)?)
        {
            return Err(refuse(&reason));
        }
        let is_dropped = tables.contains(&source);
        if is_dropped && let Some(definition) = registry.source_catalog().read_definition(&source).await? {
            ExpectedTable::create(context, names, &definition.create).await?;
        }
        if let Some(reason) = lost_part(context, &mut registry, names, &suspicion, is_dropped).await? {
            return Err(refuse(&reason));
        }
        if suspicion.rows < RowEffect::Removal {
            let rules = &registry.tracker.rules;
            let is_ancestor = |table: &TableName| matches!(rules.target_of(table), Ok(Some(to)) if ancestors.leads_to(&target, &to));
            let counting = Box::pin(count_surplus_rows(context, &resume.executed, names, is_ancestor));
            match timeout_at(deadline, counting).await.ok().transpose()? {
                Some(0) => {}
                Some(rows) => return Err(refuse(&format!("the source never had {rows} of its rows"))),
                None => warn!(table = %target, "the search for rows of other clients has timed out"),
            }
        }
    }
    Ok(reload)
}

/// Describes what the user has added to a target table, and would lose if the table were dropped or only emptied.
async fn lost_part(
    context: &SubtaskContext,
    registry: &mut TableRegistry,
    (source, target): (&TableName, &TableName),
    suspicion: &Suspicion,
    is_dropped: bool,
) -> Result<Option<String>, Failure> {
    let Some(create) = registry.servers.target.read_definition(target).await? else { return Ok(None) };
    let tracked = match (&suspicion.ownership, registry.tracker.get(source)) {
        (Ownership::Task, _) => return Ok(None),
        (Ownership::User(reason), _) if is_dropped => return Ok(Some(reason.clone())),
        (_, Some(tracked)) => tracked,
        (_, None) if count_target_rows(context, target).await? == 0 => return Ok(None),
        (_, None) => return Ok(Some("the task has not written its rows".to_owned())),
    };
    if is_dropped {
        return Ok(match definition_ownership(tracked, &create, &context.profile) {
            Ownership::User(reason) => Some(reason),
            Ownership::Task | Ownership::Unknown => None,
        });
    }
    let tracked = tracked.model()?;
    let columns = parse_definition(&create, target)?.columns;
    let own =
        columns.iter().find(|column| tracked.column(&column.name).is_none() && !is_generated_key(column));
    Ok(own.map(|column| format!("only the target has column {}", quote_identifier(&column.name))))
}

fn obstacle(reason: &str) -> Failure {
    Failure::new(Code::HealingFailed, reason)
}
