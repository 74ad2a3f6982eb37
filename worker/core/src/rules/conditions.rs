//! The row conditions of a `transform`, which state the rows that a target table has.
//!
//! Unlike a filter on changes, a condition makes the target independent of a row's history. A table with a condition
//! is therefore compared, repaired and copied again like any other.
use dm_proto::{
    config::TableTransform,
    error::{Code, shell_word},
};
use dm_schema::{BoundCondition, RowCondition, SUPPORTED_EXPRESSIONS, TableModel, TableName};
use dm_worker_db::failure::Failure;

use super::{Rules, TransformRules};

/// Parses the condition of a rule, if it has one.
pub(super) fn parse_condition(entry: &TableTransform) -> Result<Option<RowCondition>, Failure> {
    let Some(text) = &entry.condition else { return Ok(None) };
    RowCondition::parse(text).map(Some).map_err(|error| {
        let table = TableName::new(&entry.schema, &entry.table);
        let supported = SUPPORTED_EXPRESSIONS.replace(" NOW() [+- INTERVAL n unit],", "");
        Failure::new(
            Code::TransformInvalid,
            format!("the row condition `{text}` of {table} is invalid: {error}"),
        )
        .workaround(format!("Correct the condition. Conditions support {supported}."))
    })
}

impl TransformRules {
    /// Returns whether any table has a row condition.
    pub fn has_conditions(&self) -> bool {
        self.config().tables.iter().any(|entry| entry.condition.is_some())
    }

    /// Binds the condition of a source table to its definition. Returns `None` if the table has no condition.
    pub fn bind_condition(&self, model: &TableModel) -> Result<Option<BoundCondition>, Failure> {
        let table = &model.name;
        let (Some(text), Some(condition)) = (self.condition_for(table), self.parsed_condition_for(table))
        else {
            return Ok(None);
        };

        condition.bind(model).map(Some).map_err(|error| {
            let message = format!("the row condition `{text}` does not apply exactly to {table}: {error}");
            // The rules for a table may change only while the target lacks it.
            Failure::new(Code::TransformRefused, message).without_skip().workaround(format!(
                "Run `dmctl stop-task`, drop the table on the target if it exists, correct the condition, and start \
                 the task again. Then copy the table with `dmctl reload --tables {} --yes`. {}",
                shell_word(&format!("{}.{}", table.schema, table.table)),
                super::DROP_PARENT_ADVICE
            ))
        })
    }

    /// Returns the mask of the columns whose change can make a row of a source table appear on the target, or disappear.
    pub fn condition_mask(&self, model: &TableModel) -> u64 {
        self.parsed_condition_for(&model.name).map_or(0, |condition| condition.column_mask(model))
    }
}

impl Rules {
    /// Fails if routes send the rows of `source` to the target table of another table that has a row condition. The
    /// pre-check refuses such routes, but the source may create `source` later.
    pub(crate) fn check_sole_writer(&self, source: &TableName, target: &TableName) -> Result<(), Failure> {
        for entry in self.transform.config().tables.iter().filter(|entry| entry.condition.is_some()) {
            let ruled = TableName::new(&entry.schema, &entry.table);
            let is_other = ruled.folded() != source.folded();
            if is_other && self.target_of(&ruled)?.is_some_and(|to| to.folded() == target.folded()) {
                let message = format!(
                    "routes send the rows of {source} to {target}, which must have exactly the rows of {ruled} that \
                     match its row condition"
                );
                return Err(Failure::new(Code::TransformRefused, message).without_skip().workaround(
                    format!("Exclude {source} with block-allow-list in the task file, then run `stop-task` and `start-task`."),
                ));
            }
        }
        Ok(())
    }
}
