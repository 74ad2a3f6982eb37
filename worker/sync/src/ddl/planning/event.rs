//! Plans one DDL event: normalises it, routes it, and checks that the target will get the source's result.
use dm_dial::error_number::ER_BAD_TABLE_ERROR;
use dm_proto::error::Code;
use dm_schema::{
    TableName,
    ddl::{DdlKind, DdlStatement},
};
use dm_target::TxnId;
use dm_worker_core::{
    checkpoint::StoredTable,
    transaction::{Statement, Transaction},
};
use dm_worker_db::failure::Failure;

use crate::ddl::{
    checks::{conversions, nondeterministic, partitions, row_order},
    facts::{Facts, RuleError},
    normalise::{
        default_charset, if_not_exists, printed_definitions, references, shortened_keys, source_engine,
        timestamps, utf8,
    },
    plan::{Plan, PlanNote, ResultMismatch, ddl_rejection},
    planning::{
        databases,
        event_filter::{is_skipped_by_filter, substitute_definition, text_of_single_part},
        excluded_tables::check_partition_move,
        excluded_templates::expand_excluded_template,
        extracted_columns::check_extract_target_exists,
        online::{OnlineAction, online_actions, two_step::check_two_step_swap},
        other_writers::{
            find_affected_writer, removed_target_table, shared_rows_rejection, skips_shard_removal,
        },
        routing,
        target_only_rows::{check_tablespace_steps, protect_target_only_rows},
        target_statement::Author,
    },
    session::{recomputed_columns, target::adapt_steps_to_target},
};

/// Returns the plan for a DDL event, or rejects an event that cannot be replicated safely. If the task `heals` the
/// tables, it verifies the result instead of predicting it.
pub(crate) fn plan_event(
    facts: &Facts<'_>,
    txn: &TxnId,
    statement: &Statement,
    transaction: &Transaction,
    heals: bool,
) -> Result<Plan, RuleError> {
    let catalog = facts.catalog;

    // Normalise.
    let mut completed = statement.clone();
    utf8::resolve_utf8_alias(facts, &mut completed)?;
    printed_definitions::complete_printed_definition(facts, &mut completed)?;
    let mut statement = normalise_statement(facts, &completed)?;
    if_not_exists::mark_effective_creates(facts, &mut statement)?;
    let read_only_note = databases::remove_read_only(&mut statement);

    // Check each part, then route the parts.
    let actions = online_actions(&statement.statements, &catalog.rules, catalog.online_ddls())?;
    let included =
        |table: &StoredTable| table.includes_transaction(transaction.gtid.as_ref(), &transaction.end);
    let substitute = substitute_definition(facts, &statement.statements, included)?;
    let findings = check_parts(facts, &statement, &actions, substitute.as_ref())?;
    let mut plan =
        routing::route_event(facts, &statement, Author::Source, txn, included, substitute.as_ref())?;
    plan.notes.extend(read_only_note.into_iter().chain(findings.notes));
    if let Some(OnlineAction::CutOver(real)) = actions.last() {
        plan.swapped = catalog.rules.target_of(real)?;
    }
    plan.pending.removes = findings.shared_removals;
    plan.steps.retain(|step| !findings.skipped_ordinals.contains(&step.ordinal));

    // Protect what only the target has.
    databases::restrict_database_steps(facts, &mut plan, &statement)?;
    check_tablespace_steps(&mut plan, heals)?;
    protect_target_only_rows(facts, &mut plan, &statement.statements)?;

    // Check that the target's rows will have the source's values.
    if !plan.steps.is_empty() {
        reject_if_failed_on_source(&statement)?;
    }
    if !heals {
        nondeterministic::check_new_column_values(facts, &plan.steps)?;
        row_order::check_row_order(facts, &plan.steps, &statement)?;
        conversions::check_type_conversions(facts, &plan.steps, &statement)?;
    }
    // Many applications drop a partition every day, which must not cause a comparison of the whole table. So this check
    // runs even if the task heals, and only its rejection makes the table doubtful.
    match partitions::check_partition_rows(facts, &plan.steps, &statement) {
        Err(RuleError::Rejected(failure)) if heals => plan.doubt = Some(failure.error.message.clone()),
        checked => checked?,
    }

    // Recreate the source's session on the target.
    let (mut plan, mut mismatch) = adapt_steps_to_target(facts, plan, &statement)?;
    if mismatch.is_none()
        && !plan.is_cutover
        && let [step] = plan.steps.as_mut_slice()
    {
        mismatch = recomputed_columns::adapt_column_recomputation(facts, step, &statement)?;
    }
    expand_excluded_template(facts, &mut plan, &statement.statements)?;

    match mismatch {
        None => Ok(plan),
        Some(ResultMismatch { reason, .. }) if heals => Ok(Plan { doubt: Some(reason), ..plan }),
        Some(ResultMismatch { reason, advice }) => {
            Err(Failure::new(Code::DdlContext, reason).workaround(advice).into())
        }
    }
}

/// What the checks of an event's parts add to its plan.
#[derive(Default)]
struct PartFindings {
    notes: Vec<PlanNote>,
    /// The ordinals of the parts that drop or truncate a shard, which the target does not execute.
    skipped_ordinals: Vec<u32>,
    /// The schemas and names of the removed target tables to which the rules of other sources allow writes.
    shared_removals: Vec<(String, String)>,
}

/// Rejects an event with a part that cannot be replicated, or that would remove the rows of another writer. The event
/// filters use `substitute`, if any, as the definition before the statement.
fn check_parts(
    facts: &Facts<'_>,
    statement: &Statement,
    actions: &[OnlineAction],
    substitute: Option<&StoredTable>,
) -> Result<PartFindings, RuleError> {
    let catalog = facts.catalog;
    let original = text_of_single_part(statement);

    let mut findings = PartFindings::default();
    for (ordinal, (part, action)) in statement.statements.iter().zip(actions).enumerate() {
        check_two_step_swap(facts, part, action)?;
        match action {
            OnlineAction::CutOver(real) => check_cutover_is_tracked(facts, part, real)?,
            OnlineAction::Ignore if part.kind == DdlKind::CreateTable => {
                let text =
                    "the table is not replicated: its name marks it as part of an online schema change";
                findings.notes.push(PlanNote::warning(part.canonical(), text));
            }
            _ => {}
        }
        if *action != OnlineAction::Ordinary {
            check_partition_move(part, &catalog.rules)?;
            continue;
        }

        let is_database_ddl = part.subject().is_some_and(TableName::is_schema);
        let before = substitute.or_else(|| catalog.get(part.subject()?));
        if is_skipped_by_filter(part, original, &catalog.rules, before)? {
            if is_database_ddl {
                let text = "an event filter skips the statement, so the database on the target is unchanged";
                findings.notes.push(PlanNote::info(part.canonical(), text));
            }
            continue;
        }

        check_partition_move(part, &catalog.rules)?;
        check_extract_target_exists(facts, part, &mut findings.notes)?;
        if is_database_ddl {
            // Statements on databases are checked once they are routed.
            continue;
        }

        if let Some(other) = find_affected_writer(facts, part)? {
            if !skips_shard_removal(catalog, part, &other, &mut findings.notes) {
                return Err(shared_rows_rejection(&other).into());
            }
            findings.skipped_ordinals.push(u32::try_from(ordinal).unwrap_or(u32::MAX));
        } else if let Some(target) = removed_target_table(facts, part)?
            && catalog.others_write_to(&target)
        {
            findings.shared_removals.push((target.schema, target.table));
        }
    }
    Ok(findings)
}

/// Returns the statement with the implicit defaults of the source's server and session made explicit, because
/// the target may have other defaults.
pub(crate) fn normalise_statement(facts: &Facts<'_>, statement: &Statement) -> Result<Statement, RuleError> {
    let mut statement = statement.clone();
    default_charset::resolve_default_charset(facts, &mut statement)?;
    timestamps::add_timestamp_defaults(facts, &mut statement)?;
    references::expand_references(facts, &mut statement)?;
    source_engine::remove_ignored_foreign_keys(facts, &mut statement)?;
    shortened_keys::redefine_shortened_keys(facts, &mut statement)?;
    Ok(statement)
}

/// Rejects a statement that the source has logged with an error code.
///
/// A server without atomic DDL also logs a statement that has failed in part. For example, MySQL 5.7 logs all
/// tables of a DROP TABLE, including one that a foreign key has kept. The event does not record which part
/// took effect.
fn reject_if_failed_on_source(statement: &Statement) -> Result<(), RuleError> {
    // A DROP TABLE that failed on an unknown table has dropped all of its tables that existed, so it can be replicated.
    if matches!(statement.error_code, 0 | ER_BAD_TABLE_ERROR) {
        return Ok(());
    }
    let reason = format!(
        "the statement failed on the source with error {}, and may have taken effect only in part",
        statement.error_code
    );
    let advice = "Check the statement's tables on the source. Use binlog replace to replace the statement with the \
     part that took effect, or skip it with `binlog skip` if no part did.";
    Err(Failure::new(Code::DdlContext, reason).workaround(advice).into())
}

/// Rejects the cutover of an online schema change whose start the task has not read, unless the target table
/// already has the source's columns and keys.
fn check_cutover_is_tracked(
    facts: &Facts<'_>,
    part: &DdlStatement,
    real: &TableName,
) -> Result<(), RuleError> {
    let Some(shadow) = part.subject() else { return Ok(()) };
    let Some(target) = facts.catalog.rules.target_of(real)? else { return Ok(()) };
    if facts.catalog.online_ddls().iter().any(|c| c.shadow_table() == *shadow)
        || target_matches_source(facts, real, &target)?
    {
        return Ok(());
    }

    let reason = format!(
        "cannot complete the online schema change: the task has not seen the statements that created and \
         altered {shadow}, and the columns or keys of {target} on the target differ from those of {real} \
         on the source"
    );
    Err(ddl_rejection(&reason)
        .workaround(format!(
            "Use binlog replace to replace the statement with the ALTER TABLE of {real} that was passed \
             to gh-ost or pt-online-schema-change. If the target table needs no change, skip the \
             statement with `binlog skip`."
        ))
        .into())
}

/// Returns whether a source table and its target table currently have the same columns and keys.
fn target_matches_source(facts: &Facts<'_>, name: &TableName, target: &TableName) -> Result<bool, RuleError> {
    let Some(model) = facts.source_table(name)? else { return Ok(false) };
    let Some(on_target) = facts.target_table(target)? else { return Ok(false) };

    let rules = &facts.catalog.rules;
    let on_source = rules.comparable_source(name, model)?;
    let on_target = facts.catalog.without_extracted(name, rules.comparable_target(name, on_target)?)?;
    Ok(!on_source.diff(&on_target).iter().any(|d| d.changes_column_layout() || d.adds_or_removes_key()))
}
