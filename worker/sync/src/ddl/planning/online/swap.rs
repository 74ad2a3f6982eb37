//! The tables that an online schema change swaps, as the preparations of the target table see them.
use dm_schema::{SqlMode, TableModel, TableName, ddl::parse};
use dm_table_state::{Obstacle, Permit, action::Repair};
use dm_target::DdlStep;
use dm_worker_core::{
    checkpoint::{ShadowState, StoredTable},
    tables::SchemaTracker,
};
use dm_worker_db::failure::Failure;

use crate::ddl::{
    facts::{Facts, RuleError},
    plan::{DdlEvent, Plan, ddl_rejection, step_table},
    planning::{other_writers::find_other_writer, target_statement::route_and_translate},
};

pub(super) const DISABLE_FOREIGN_KEY_CHECKS: &str = "SET foreign_key_checks = 0";

/// The tables that an online schema change swaps.
pub(crate) struct Swap {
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
    pub(crate) fn from_plan(catalog: &SchemaTracker, plan: &Plan, event: DdlEvent<'_>) -> Option<Self> {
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
        if clauses.is_empty() {
            return None;
        }
        Some(format!("ALTER TABLE {} {}", self.target.quoted(), clauses.join(", ")))
    }

    /// Returns an ALTER TABLE for the target from clauses with the source's table names and syntax, or `None` without
    /// clauses. The clauses must already follow the task's `transform`.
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
        parts.first().map(|part| route_and_translate(facts, part)).transpose()
    }
}

/// Returns a constraint's name without the underscores that pt-online-schema-change adds or removes in each run.
pub(super) fn base_name(name: &str) -> &str {
    name.trim_start_matches('_')
}
