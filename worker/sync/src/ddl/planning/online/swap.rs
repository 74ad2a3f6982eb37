//! Prepares the target table for the statements that a swap replays.
//!
//! Those statements ran on an empty shadow table, which may have had other constraints than the original table. Each
//! [`Preparation`] is planned from the target's current table and executed before the next, so the replayed statements
//! are adapted to a table that resembles the shadow table.
use dm_schema::{SqlMode, TableModel, TableName, ddl::parse};
use dm_table_state::{Obstacle, Permit, action::Repair};
use dm_target::{DdlClass, DdlStep};
use dm_worker_core::{
    checkpoint::stored::{PendingDdl, ShadowState, StoredTable},
    tables::schema_tracker::SchemaTracker,
    translation::translate,
};
use dm_worker_db::failure::Failure;

use super::{checks, copied_rows, differences, foreign_keys};
use crate::{
    ddl::{
        facts::{Facts, RuleError},
        plan::{DdlEvent, Plan, PlanNote, ddl_rejection, step_table},
        planning::other_writers::find_other_writer,
    },
    pending_operators::is_operator_step,
};

pub(super) const DISABLE_FOREIGN_KEY_CHECKS: &str = "SET foreign_key_checks = 0";
/// Keeps the ordinals of the preparations apart from those of the replayed statements.
const PREPARATION_ORDINAL: u32 = 1 << 24;

/// A change of the target table before the replay. The values are stored in the ordinals of executed steps.
#[derive(Debug, Clone, Copy)]
pub enum Preparation {
    DeleteDuplicates = 0,
    ForeignKeys = 1,
    ForeignKeyIndexes = 2,
    Checks = 3,
}

impl Preparation {
    const ALL: [Self; 4] = [Self::DeleteDuplicates, Self::ForeignKeys, Self::ForeignKeyIndexes, Self::Checks];

    /// Returns the preparations that follow the `executed` steps of a swap. None is left once the replay has begun.
    pub fn remaining(executed: &[u32]) -> Vec<Self> {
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

/// The tables that an online schema change swaps.
pub struct Swap {
    /// The changed table's name on the source.
    pub real: TableName,
    pub target: TableName,
    /// The source's table right before the swap, if its definition is tracked.
    pub(super) original: Option<StoredTable>,
    pub(super) shadow: ShadowState,
    /// The replayed statements.
    pub(super) replay: Vec<DdlStep>,
    /// The permit to delete the duplicates that the tool has discarded, or why they must stay.
    pub deletion: Result<Permit<Repair>, Obstacle>,
}

impl Swap {
    /// Returns the swap whose statements a plan replays. Returns `None` for a merged table, which no single shard
    /// defines.
    pub fn from_plan(catalog: &SchemaTracker, plan: &Plan, event: DdlEvent<'_>) -> Option<Self> {
        if !plan.is_cutover {
            return None;
        }
        let target = step_table(plan.steps.first()?).filter(|target| !catalog.is_merged(target))?;
        let shadow = event.statement.statements.last()?.subject()?;
        let change = catalog.online_ddls().iter().find(|change| change.shadow_table() == *shadow)?;
        let real = change.real_table();
        let transaction = event.transaction;
        let precedes_swap =
            |table: &&StoredTable| !table.includes_transaction(transaction.gtid.as_ref(), &transaction.end);
        Some(Self {
            original: catalog.get(&real).filter(precedes_swap).cloned(),
            real,
            target,
            shadow: change.shadow.clone(),
            replay: plan.steps.clone(),
            deletion: Err(Obstacle::NoConsent),
        })
    }

    /// Plans one preparation. The plan has no step if the target table needs no change.
    pub fn plan_preparation(&self, facts: &Facts<'_>, preparation: Preparation) -> Result<Plan, RuleError> {
        let mut plan = Plan::new(Vec::new(), PendingDdl::default());
        let Some(table) = facts.target_table(&self.target)? else { return Ok(plan) };
        let is_shared = self.is_shared(facts)?;
        let mut class = DdlClass::Decidable;
        let sql = match preparation {
            Preparation::DeleteDuplicates => {
                if !is_shared {
                    // This is the first preparation, so a rejected swap leaves the target unchanged.
                    differences::check_initial_definition(self, table)?;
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
        // Otherwise a DELETE would cascade, and a new foreign key would copy the table.
        step.session.push(DISABLE_FOREIGN_KEY_CHECKS.to_owned());
        step.session.extend(facts.dialect.session_setting().map(str::to_owned));
        plan.steps.push(step);
        Ok(plan)
    }

    /// Returns the replayed statements, adapted to the rows of the target table.
    pub fn replay_steps(&self, facts: &Facts<'_>) -> Result<Vec<DdlStep>, RuleError> {
        let mut steps = self.replay.clone();
        if !self.is_shared(facts)? {
            for step in &mut steps {
                copied_rows::allow_null_replacement(facts, &self.target, step)?;
            }
        }
        Ok(steps)
    }

    /// Returns whether the target table may also hold the rows of another table.
    pub(super) fn is_shared(&self, facts: &Facts<'_>) -> Result<bool, RuleError> {
        Ok(find_other_writer(facts, &self.real, &self.target)?.is_some())
    }

    pub(super) fn original_model(&self) -> Result<Option<TableModel>, Failure> {
        self.original.as_ref().map(StoredTable::model).transpose()
    }

    /// Returns the shadow table as it was created, with the foreign key names that the swap gives it.
    pub(super) fn initial_model(&self) -> Result<Option<TableModel>, Failure> {
        let model = self.shadow.initial.as_deref().map(StoredTable::model).transpose()?;
        Ok(model.map(|model| model.renamed(self.real.clone())))
    }

    /// Returns an ALTER TABLE with clauses that are written for the target, or `None` without clauses.
    pub(super) fn alter_table(&self, clauses: &[String]) -> Option<String> {
        (!clauses.is_empty()).then(|| format!("ALTER TABLE {} {}", self.target.quoted(), clauses.join(", ")))
    }

    /// Works like [`Self::alter_table`] for clauses with the source's table names and syntax.
    pub(super) fn translated_alter_table(
        &self,
        facts: &Facts<'_>,
        clauses: &[String],
    ) -> Result<Option<String>, Failure> {
        if clauses.is_empty() {
            return Ok(None);
        }
        let sql = format!("ALTER TABLE {} {}", self.real.quoted(), clauses.join(", "));
        let parts = parse(&sql, SqlMode::default(), &self.real.schema).map_err(|error| {
            ddl_rejection(&format!("cannot parse the constraints of the shadow table: [{sql}]")).cause(error)
        })?;
        let routed = parts.first().map(|part| facts.catalog.rules.rewrite_for_target(part)).transpose()?;
        Ok(routed.map(|sql| translate(facts.dialect, &sql)))
    }
}

/// Returns a constraint's name without the underscores that pt-online-schema-change adds or removes in each run.
pub(super) fn base_name(name: &str) -> &str {
    name.trim_start_matches('_')
}
