//! Runs the statements of a repair on the target, behind the fence.
use std::sync::Arc;

use dm_dial::error_number::ER_DUP_ENTRY;
use dm_proto::error::Code;
use dm_target::{AppliedState, Batch, Recovery, ScriptSection, TargetError};
use dm_worker_core::{
    guards::{
        has_no_foreign_write,
        loops::{Origin, OriginMarker},
    },
    target_server::classify_target_error,
};
use dm_worker_db::failure::Failure;

use super::{
    RepairOutcome,
    statements::{Step, StepOptions, plan_steps},
};
use crate::{
    compare::{Comparison, ConfirmedRows, Difference, DifferenceKind},
    error::ensure_not_sealed,
    repair_record,
};

/// A request locks the lane rows, so it must be short.
const MAX_REQUEST_STATEMENTS: u64 = 500;
/// Without a unique key, an UPDATE or DELETE may scan the table. Scanning this many rows counts as one statement.
const SCANNED_ROWS_PER_STATEMENT: u64 = 2_000;
const MAX_REQUEST_BYTES: usize = 4 << 20;
/// The space that a statement's guard and settings need.
const STATEMENT_OVERHEAD_BYTES: usize = 256;
/// After this many errors, a rejected request is no longer split to find the rows that are acceptable.
const MAX_ISOLATED_ERRORS: usize = 200;

/// The statements for one identity, which commit together.
struct Fix {
    /// The index in the list of confirmed differences.
    index: usize,
    steps: Vec<Step>,
    rows: u64,
    /// Whether the steps cover only some of many identical rows.
    is_partial: bool,
    /// Whether the source has changed other columns of the row meanwhile.
    is_active: bool,
}

impl Step {
    /// Returns the space that one execution needs in a request.
    fn bytes(&self) -> usize {
        let record = self.record.as_ref().map_or(0, |sql| sql.len() + STATEMENT_OVERHEAD_BYTES);
        record + self.statement.sql.len() + STATEMENT_OVERHEAD_BYTES
    }
}

impl Fix {
    fn bytes(&self) -> usize {
        self.steps.iter().map(|step| step.bytes() * step.count as usize).sum()
    }
}

/// Repairs the `confirmed` differences unless the task has applied anything after `applied`. Returns an outcome for
/// each entry, and adds the committed rows to `repaired`.
pub(crate) async fn apply(
    comparison: Comparison<'_>,
    applied: &AppliedState,
    confirmed: &[ConfirmedRows<'_>],
    reinserts: bool,
    repaired: &mut u64,
) -> Result<Vec<RepairOutcome>, Failure> {
    // Check for foreign writes only at this point. The differences have been read, so a write that has caused one of
    // them is already in the binlog.
    if comparison.diff.is_healing && !has_no_foreign_write(&comparison.diff.servers.context).await? {
        return Err(Failure::new(
            Code::DiffFailed,
            "the idle side may have had a foreign write during the repair",
        ));
    }

    let mut writer = comparison.diff.writer().await?;
    let mut outcomes = vec![RepairOutcome::Overtaken; confirmed.len()];
    let mut fixes = Vec::new();
    for (index, ConfirmedRows { differences, .. }) in confirmed.iter().enumerate() {
        match plan_fix(comparison, index, differences, reinserts, writer.max_allowed_packet()) {
            Ok(fix) => fixes.push(fix),
            Err(outcome) => outcomes[index] = outcome,
        }
    }

    if fixes.iter().flat_map(|fix| &fix.steps).any(|step| step.record.is_some()) {
        comparison.diff.record_upkeep.prepare(&comparison.diff.servers.context).await?;
    }

    fixes.sort_by_key(|fix| fix.steps.iter().map(|step| step.section).min());
    let max_bytes = MAX_REQUEST_BYTES.min(writer.max_request_bytes());
    let mut requests = split_into_requests(comparison, &fixes, reinserts, max_bytes);
    requests.reverse();

    let mut errors = 0;
    while let Some(request) = requests.pop() {
        let rejection = match writer.repair(applied, &build_batch(comparison, request)).await {
            Ok(true) => {
                *repaired += request.iter().map(|fix| fix.rows).sum::<u64>();
                for fix in request {
                    outcomes[fix.index] =
                        if fix.is_partial { RepairOutcome::Postponed } else { RepairOutcome::Repaired };
                }
                continue;
            }
            Ok(false) => {
                // The fence has rejected the request. The remaining outcomes stay `Overtaken`.
                ensure_not_sealed(&mut writer, &comparison.diff.servers.context.task).await?;
                break;
            }
            // A replicated UPDATE writes all columns of its image, so it may have repaired the row already. The row is
            // then read again instead of being reported as rejected.
            Err(TargetError::RowsMissed { .. }) if request.iter().any(|fix| fix.is_active) => {
                RepairOutcome::Postponed
            }
            Err(error) => rejection(&error).ok_or_else(|| classify_target_error(&error))?,
        };

        // Halving the request isolates the rows that the target rejects.
        errors += 1;
        if request.len() > 1 && errors < MAX_ISOLATED_ERRORS {
            let (first, second) = request.split_at(request.len() / 2);
            requests.extend([second, first]);
        } else {
            for fix in request {
                outcomes[fix.index] = rejection.clone();
            }
        }
    }
    Ok(outcomes)
}

/// Plans the statements for one identity, with no more repetitions than fit into a request.
fn plan_fix(
    comparison: Comparison<'_>,
    index: usize,
    differences: &[Difference<'_>],
    reinserts: bool,
    max_packet: usize,
) -> Result<Fix, RepairOutcome> {
    let mut steps =
        plan_steps(comparison.plan, differences, StepOptions { reinserts, ..StepOptions::default() })?;
    let context = &comparison.diff.servers.context;

    if let Some(Ok(repair)) = &comparison.plan.repair {
        let table = &comparison.plan.group.target;
        let is_extra = differences.iter().all(|found| matches!(found.kind, DifferenceKind::Extra { .. }));
        let action = if is_extra { repair_record::DELETED } else { repair_record::OVERWRITTEN };
        for step in &mut steps {
            step.record = step.statement.changed_row.as_ref().map(|condition| {
                let values = repair.row_as_text(repair_record::max_row_bytes(context, max_packet));
                repair_record::insert_sql(context, table, action, &values, condition)
            });
        }
    }

    let bytes: usize = steps.iter().map(Step::bytes).sum();
    if bytes > max_packet - max_packet / 16 {
        let reason = format!("a statement of {bytes} bytes exceeds the target's max_allowed_packet");
        return Err(RepairOutcome::Rejected { reason: reason.into(), is_collision: false });
    }

    let weight = steps.iter().map(|step| statement_weight(comparison, step)).max().unwrap_or(1);
    let fitting_count = (MAX_REQUEST_BYTES.min(max_packet / 2) / bytes) as u64;
    let max_count = fitting_count.clamp(1, MAX_REQUEST_STATEMENTS / weight);
    for step in &mut steps {
        step.count = step.count.min(max_count);
    }
    let rows = differences.iter().map(|difference| difference.count.min(max_count)).sum();

    Ok(Fix {
        index,
        steps,
        rows,
        is_active: differences.iter().any(|difference| difference.is_active),
        is_partial: differences.iter().any(|difference| difference.count > max_count),
    })
}

/// Estimates the duration of a step's statement, in statements that use a unique key.
fn statement_weight(comparison: Comparison<'_>, step: &Step) -> u64 {
    let plan = comparison.plan;
    let may_scan = step.section != ScriptSection::Inserts && !plan.comparison.is_unique();
    if may_scan {
        (plan.group.estimated_rows / SCANNED_ROWS_PER_STATEMENT).clamp(10, MAX_REQUEST_STATEMENTS)
    } else {
        1
    }
}

/// Divides the fixes into requests. With `reinserts`, the rows depend on each other, so a request is limited only by
/// its size and not by its number of statements.
fn split_into_requests<'a>(
    comparison: Comparison<'_>,
    fixes: &'a [Fix],
    reinserts: bool,
    max_bytes: usize,
) -> Vec<&'a [Fix]> {
    let mut requests = Vec::new();
    let mut start = 0;
    let mut bytes = 0;
    let mut statements = 0;
    for (end, fix) in fixes.iter().enumerate() {
        let is_too_large = bytes + fix.bytes() > max_bytes;
        let is_too_slow = statements >= MAX_REQUEST_STATEMENTS && !reinserts;
        if end > start && (is_too_large || is_too_slow) {
            requests.push(&fixes[start..end]);
            start = end;
            bytes = 0;
            statements = 0;
        }

        bytes += fix.bytes();
        statements +=
            fix.steps.iter().map(|step| step.count * statement_weight(comparison, step)).sum::<u64>();
    }

    if start < fixes.len() {
        requests.push(&fixes[start..]);
    }
    requests
}

/// Builds a batch in which each statement must match exactly one row.
fn build_batch(comparison: Comparison<'_>, fixes: &[Fix]) -> Batch {
    let servers = &comparison.diff.servers;
    let source = servers.context.identity.server();
    let mut batch = Batch::new();
    let origins = comparison
        .plan
        .group
        .shards
        .iter()
        .filter(|shard| shard.source == servers.own)
        .map(|shard| Origin::new(&source, &shard.name))
        .collect();
    batch.origins = OriginMarker { origins, ..OriginMarker::default() }.encode();

    let mut steps: Vec<&Step> = fixes.iter().flat_map(|fix| &fix.steps).collect();
    steps.sort_by_key(|step| step.section);
    let mut utc_offset = 0;
    for Step { statement, record, count, .. } in steps {
        if statement.utc_offset != utc_offset {
            utc_offset = statement.utc_offset;
            batch.set_time_zone(utc_offset);
        }
        for _ in 0..*count {
            if let Some(record) = record {
                batch.push_statement(record.as_bytes(), Some(1), true);
            }
            batch.push_statement(statement.sql.as_bytes(), Some(1), true);
            batch.expect_warnings(statement.mode.warnings, statement.mode.non_strict);
        }
    }
    batch
}

/// Describes an error that the rows have caused. Returns `None` for any other error.
fn rejection(error: &TargetError) -> Option<RepairOutcome> {
    let reason: Arc<str> = match error {
        TargetError::RowsMissed { .. } => {
            "a row on the target no longer has the values that were compared".into()
        }
        TargetError::Warned { .. } => "the target would store another value than the source has".into(),
        // The server's message would reveal the value to users who may not see rows, so it is replaced by a fixed text.
        TargetError::Sql { code: ER_DUP_ENTRY, .. } => {
            "another row on the target has the same value in a unique key".into()
        }
        TargetError::Sql { .. } if error.recovery() == Recovery::Manual => {
            format!("the target returned {}", error.user_cause()).into()
        }
        _ => return None,
    };
    Some(RepairOutcome::Rejected {
        reason,
        is_collision: matches!(error, TargetError::Sql { code: ER_DUP_ENTRY, .. }),
    })
}
