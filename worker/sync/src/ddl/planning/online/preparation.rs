//! Prepares the target table for the statements that a swap replays.
//!
//! Those statements ran on an empty shadow table, which may have had other constraints than the original table. Each
//! [`Preparation`] is planned from the target's current table and executed before the next, so the replayed statements
//! are adapted to a table that resembles the shadow table.
use dm_target::{DdlClass, DdlStep};
use dm_worker_core::checkpoint::PendingDdl;

use super::{
    checks, copied_rows, differences, foreign_keys,
    swap::{DISABLE_FOREIGN_KEY_CHECKS, Swap},
};
use crate::{
    ddl::{
        facts::{Facts, RuleError},
        plan::{Plan, PlanNote},
    },
    pending_operators::is_operator_step,
};

/// Keeps the ordinals of the preparations apart from those of the replayed statements.
const PREPARATION_ORDINAL: u32 = 1 << 24;

/// A change of the target table before the replay. The values are stored in the ordinals of executed steps.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Preparation {
    DeleteDuplicates = 0,
    ForeignKeys = 1,
    ForeignKeyIndexes = 2,
    Checks = 3,
}

impl Preparation {
    const ALL: [Self; 4] = [Self::DeleteDuplicates, Self::ForeignKeys, Self::ForeignKeyIndexes, Self::Checks];

    /// Returns the preparations that follow the `executed` steps of a swap. None is left once the replay has begun.
    pub(crate) fn remaining(executed: &[u32]) -> Vec<Self> {
        let is_pending = |preparation: &Self| {
            let earlier = PREPARATION_ORDINAL..preparation.ordinal();
            executed.iter().all(|ordinal| earlier.contains(ordinal) || is_operator_step(*ordinal))
        };
        Self::ALL.into_iter().filter(is_pending).collect()
    }

    fn ordinal(self) -> u32 {
        PREPARATION_ORDINAL | self as u32
    }
}

impl Swap {
    /// Plans one preparation. The plan has no step if the target table needs no change.
    pub(crate) fn plan_preparation(
        &self,
        facts: &Facts<'_>,
        preparation: Preparation,
    ) -> Result<Plan, RuleError> {
        let mut plan = Plan::new(Vec::new(), PendingDdl::default());
        let Some(table) = facts.target_table(&self.target)? else { return Ok(plan) };
        let is_shared = self.is_shared(facts)?;

        let mut class = DdlClass::Decidable;
        let sql = match preparation {
            Preparation::DeleteDuplicates => {
                if !is_shared {
                    // This is the first preparation, so a rejected swap leaves the target unchanged.
                    differences::check_initial_definition(&facts.catalog.rules, self, table)?;
                }
                class = DdlClass::Repeatable;
                copied_rows::delete_duplicates(facts, self, table)?
            }
            _ if is_shared => None,
            Preparation::ForeignKeys => {
                foreign_keys::replace_foreign_keys(facts, self, table, &mut plan.notes)?
            }
            Preparation::ForeignKeyIndexes => foreign_keys::restore_index_names(self, table)?,
            Preparation::Checks => checks::replace_checks(facts, self, table)?,
        };

        let (Some(sql), Some(first)) = (sql, self.replay.first()) else { return Ok(plan) };
        if matches!(preparation, Preparation::DeleteDuplicates) {
            let text = "deleting the duplicates that the online schema change has not copied";
            plan.notes.push(PlanNote::warning(&sql, text));
        }

        let mut step =
            DdlStep { ordinal: preparation.ordinal(), sql: sql.into_bytes(), class, ..first.clone() };
        // With foreign key checks, a DELETE would cascade, and a new foreign key would copy the table.
        step.session.push(DISABLE_FOREIGN_KEY_CHECKS.to_owned());
        step.session.extend(facts.dialect.session_setting().map(str::to_owned));
        plan.steps.push(step);
        Ok(plan)
    }

    /// Returns the replayed statements, adapted to the rows of the target table.
    pub(crate) fn replay_steps(&self, facts: &Facts<'_>) -> Result<Vec<DdlStep>, RuleError> {
        let mut steps = self.replay.clone();
        if !self.is_shared(facts)? {
            for step in &mut steps {
                copied_rows::allow_null_replacement(facts, &self.target, step)?;
            }
        }
        Ok(steps)
    }
}
