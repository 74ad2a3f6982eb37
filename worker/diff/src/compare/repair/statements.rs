//! Chooses the statements that remove a difference.
use dm_schema::{
    WriteError,
    diff::{RepairStatement, RowRepair},
};
use dm_target::ScriptSection;

use super::RepairOutcome;
use crate::{
    compare::{Difference, DifferenceKind},
    plan::TablePlan,
};

/// A statement that changes one row, and must run `count` times.
pub(super) struct Step {
    /// Orders the statements.
    pub section: ScriptSection,
    pub statement: RepairStatement,
    /// The statement that first copies the row into the record of repairs. A script has none.
    pub record: Option<String>,
    pub count: u64,
}

/// How statements are built.
#[derive(Clone, Copy, Default)]
pub(super) struct StepOptions<'a> {
    /// Whether the UPDATE of a unique key becomes a DELETE and an INSERT, so that rows can exchange values.
    pub reinserts: bool,
    /// An SQL condition without which the statements change nothing.
    pub guard: Option<&'a str>,
}

/// Returns the statements for the differences of one identity, or the reason why there are none.
pub(super) fn plan_steps(
    plan: &TablePlan,
    differences: &[Difference<'_>],
    options: StepOptions<'_>,
) -> Result<Vec<Step>, RepairOutcome> {
    let rejected = |reason: &str| RepairOutcome::Rejected { reason: reason.into(), is_collision: false };
    let repair = match &plan.repair {
        None => return Err(RepairOutcome::NotAttempted),
        Some(Err(reason)) => return Err(rejected(reason)),
        Some(Ok(repair)) => repair,
    };

    let mut steps = Vec::new();
    for difference in differences {
        if let DifferenceKind::Changed { .. } = difference.kind
            && let Some(reason) = &plan.group.unreadable_source
        {
            return Err(rejected(&format!("the target's row may belong to another source table: {reason}")));
        }

        let statements =
            statements_for(repair, difference, options).map_err(|error| rejected(&error.to_string()))?;
        if statements.is_empty() {
            return Err(rejected("the target computes other values for a generated column"));
        }

        steps.extend(statements.into_iter().map(|(section, statement)| Step {
            section,
            statement,
            record: None,
            count: difference.count,
        }));
    }
    Ok(steps)
}

fn statements_for(
    repair: &RowRepair,
    difference: &Difference<'_>,
    options: StepOptions<'_>,
) -> Result<Vec<(ScriptSection, RepairStatement)>, WriteError> {
    let StepOptions { reinserts, guard } = options;
    Ok(match &difference.kind {
        DifferenceKind::Missing { shard, source } => {
            vec![(ScriptSection::Inserts, repair.insert(*shard, &source.values, guard)?)]
        }
        DifferenceKind::Extra { target } => {
            vec![(ScriptSection::Deletes, repair.delete(&target.values, guard))]
        }
        DifferenceKind::Changed { shard, source, target, columns }
            if reinserts && !difference.is_active && repair.needs_reinsert(columns) =>
        {
            vec![
                (ScriptSection::Deletes, repair.delete(&target.values, guard)),
                (ScriptSection::Inserts, repair.insert(*shard, &source.values, guard)?),
            ]
        }
        DifferenceKind::Changed { shard, source, target, columns } => {
            let update = repair.update(*shard, &source.values, &target.values, columns, guard)?;
            update.into_iter().map(|statement| (ScriptSection::Updates, statement)).collect()
        }
    })
}
