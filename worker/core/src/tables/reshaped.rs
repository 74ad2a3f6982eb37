//! Relates the definitions of a table's two sides, which differ by the task's `transform`.
use dm_schema::{TableModel, TableName, reshape::TableRule};
use dm_worker_db::failure::Failure;

use crate::rules::Rules;

impl Rules {
    /// Returns the rule by which the table `source` of a reverse task was derived from its target table. Other tasks get
    /// the rule that changes nothing.
    pub fn reversed_rule_of(&self, source: &TableName) -> Result<&TableRule, Failure> {
        let original = self.target_of(source)?;
        Ok(self.transform.reversed_rule_for(original.as_ref().unwrap_or(source)))
    }

    /// Returns whether a rule makes the two sides of the table `source` differ, in either direction.
    pub fn reshapes(&self, source: &TableName) -> Result<bool, Failure> {
        Ok(!self.transform.rule_for(source).is_identity() || !self.reversed_rule_of(source)?.is_identity())
    }

    /// Returns a definition of the source's table in the form in which it can be compared with the result of
    /// [`Self::comparable_target`].
    pub fn comparable_source(&self, source: &TableName, model: &TableModel) -> Result<TableModel, Failure> {
        // The DDL of a reverse task runs as written, so both of its sides can have columns that the rule would change.
        let reshaped = self.transform.rule_for(source).apply(model);
        Ok(self.reversed_rule_of(source)?.apply(&reshaped))
    }

    /// Returns a definition of the target table of `source` without the differences that the rules explain.
    pub fn comparable_target(&self, source: &TableName, model: &TableModel) -> Result<TableModel, Failure> {
        Ok(self.reversed_rule_of(source)?.apply(model))
    }

    /// Derives the definition of the table `source` from its target table's `SHOW CREATE TABLE`. Returns `None` if a
    /// rule has erased what the source's rows depend on: their character sets, their types or their excluded columns.
    pub fn definition_from_target(
        &self,
        source: &TableName,
        target_create: &str,
    ) -> Result<Option<String>, Failure> {
        if !self.transform.rule_for(source).is_identity() {
            return Ok(None);
        }

        let reversed = self.reversed_rule_of(source)?;
        if reversed.is_identity() {
            return Ok(Some(target_create.to_owned()));
        }
        Ok(reversed.rewrite_definition(target_create).ok())
    }
}
