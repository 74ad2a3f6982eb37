//! Rows that the target has from an earlier life of the task: the load's take their place.
use dm_schema::{Dialect, TableName};

use super::{
    dialect::as_made,
    found::{Found, look_at_all},
    job::Load,
    other_writers::{OtherWriters, former_sources, replaceable},
    plan::Plan,
    source_tables::parse,
    table::LoadTable,
};
use crate::{failure::Failure, rules::Rules, target::TargetDefinitions};

/// What is asked for many tables.
pub struct FormerRows<'a> {
    rules: &'a Rules,
    dialect: Dialect,
    /// Sources that are none of the task's any more may have written anywhere.
    strangers: bool,
}

impl<'a> FormerRows<'a> {
    pub fn new(rules: &'a Rules, dialect: Dialect, strangers: &[String]) -> Self {
        Self { rules, dialect, strangers: !strangers.is_empty() }
    }

    /// Whether a row of the table, which alone feeds the target's, can only take the place of itself there.
    pub async fn give_way(&self, table: &LoadTable, there: &mut TargetDefinitions) -> Result<bool, Failure> {
        if self.strangers {
            return Ok(false);
        }
        let Some(found) = there.model(&table.target).await? else { return Ok(false) };
        let made = as_made(&table.create, &table.source, &table.target, self.rules, &self.dialect)?;
        Ok(replaceable(&parse(&made, &table.target)?, &found, false))
    }
}

impl Load<'_> {
    /// The same for the tables of a dump. One that `goes_on` has rows of its own by now.
    pub(super) async fn replace_former(
        &self,
        plan: &mut Plan,
        rules: &Rules,
        goes_on: bool,
    ) -> Result<(), Failure> {
        if !self.replaces {
            return Ok(());
        }
        let own: Vec<(TableName, TableName)> =
            plan.tables.iter().map(|t| (t.source.clone(), t.target.clone())).collect();
        let writers = OtherWriters::new(self.context, own)?;
        let dialect = super::dialect::of(self.context);
        let former = FormerRows::new(rules, dialect, &former_sources(self.context).await?);
        let mut there = TargetDefinitions::new(self.context);
        let found = look_at_all(self.context, &plan.targets()).await?;
        for (table, found) in plan.tables.iter_mut().zip(found) {
            table.replaces = (goes_on || found == Found::Rows)
                && writers.only(&table.source, &table.target)
                && former.give_way(table, &mut there).await?;
        }
        Ok(())
    }
}
