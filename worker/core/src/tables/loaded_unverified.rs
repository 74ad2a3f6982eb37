//! Applies the rule of [`super::unverified`] to the tables that a load has copied.
use dm_schema::{TableName, has_unchecked_generated_columns};
use dm_worker_db::failure::Failure;

use super::{
    parse_definition,
    registry::TableRegistry,
    unverified::{may_heal, suspicion},
};
use crate::{checkpoint::StoredTables, context::SubtaskContext, verification};

/// Marks as suspect the `loaded` tables whose generated columns the load could not check, so that a task that heals
/// compares them. Each item is a source table, its target table and its definition.
pub async fn suspect_unchecked_tables(
    context: &SubtaskContext,
    loaded: &[(TableName, TableName, String)],
) -> Result<(), Failure> {
    let tracker = TableRegistry::new(context, StoredTables::default())?.tracker;
    for (source, target, create) in loaded {
        if may_heal(&context.status, &tracker, source, target)?
            && has_unchecked_generated_columns(&parse_definition(create, source)?)
        {
            verification::update_and_save(context, |ledger| ledger.suspect(target, &suspicion())).await?;
        }
    }
    Ok(())
}
