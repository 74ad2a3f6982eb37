//! Rules that rewrite or remove planned steps, depending on the target's server and its current tables.
pub(super) mod already_applied;
pub(super) mod conditional;
pub(super) mod decidable;
pub(super) mod implicit_changes;
pub(super) mod json_columns;
pub(super) mod rewrite;
pub(super) mod suspended_checks;
pub(super) mod wider_columns;

use super::{
    facts::{Facts, RuleError},
    plan::Plan,
};

/// Returns the plan without the steps and clauses that would have no effect on the target's current tables.
pub(super) fn remaining_steps(facts: &Facts<'_>, mut plan: Plan) -> Result<Plan, RuleError> {
    already_applied::resolve_foreign_key_names(facts, &mut plan)?;
    conditional::resolve_conditional_clauses(facts, &mut plan)?;
    already_applied::remove_applied_steps(facts, &mut plan)?;
    decidable::mark_decidable_steps(facts, &mut plan.steps)?;
    Ok(plan)
}
