//! Stops the load with both rows if the collation of a rule has made their keys equal.
use dm_dial::error_number::ER_DUP_ENTRY;
use dm_proto::error::Code;
use dm_schema::{KeyChange, KeyCollision, LoadWriter};
use dm_target::TargetError;
use dm_worker_core::{
    tables::{
        BINARY_COLLATION_ADVICE, find_key_collision, key_collision_error, parse_definition, table_number,
    },
    target_server::TargetCatalog,
};
use dm_worker_db::failure::Failure;
use tracing::warn;

use crate::{attempt::Load, manifest::ManifestTable};

impl Load<'_> {
    /// Returns the failure that replaces `failure`, if that is a duplicate key which a rule has caused.
    pub(crate) async fn explain_collision(&self, failure: &Failure) -> Option<Failure> {
        let Some(TargetError::Sql { code: ER_DUP_ENTRY, context, .. }) = self.attachment.failure() else {
            return None;
        };
        let written = context.written_table()?;
        let entry = {
            let state = self.ledger.lock();
            state
                .tables
                .values()
                .map(|table| &table.entry)
                .find(|entry| entry.target().quoted() == written)?
                .clone()
        };
        let source = entry.source();
        let rule = self.rules.transform.rule_for(&source);
        if rule.is_identity() {
            return None;
        }

        let found = self.find_collision(&entry).await.unwrap_or_else(|error| {
            warn!(%error, "cannot find the rows whose keys collide");
            None
        });
        let failure = match found {
            Some(collision) => key_collision_error(&source, &collision, "run `resume-task`"),
            // The search cannot evaluate a key on an expression. A table that the load has created has no other rows
            // than the source's, so the advice to delete one on the target would lose it.
            None if entry.created_by_load && rule.charset().is_some() => Failure::new(
                Code::ConvertedKeysCollide,
                format!(
                    "two rows of {source} have the same value in a unique key under the target's collation"
                ),
            )
            .cause(failure.message_with_cause())
            .workaround(
                "Change or delete one of the rows with this value on the source, then run `resume-task`.",
            ),
            None => return None,
        };
        Some(failure.edit_workaround(|advice| advice.followed_by(BINARY_COLLATION_ADVICE)))
    }

    async fn find_collision(&self, entry: &ManifestTable) -> Result<Option<KeyCollision>, Failure> {
        let source = parse_definition(&entry.create, &entry.source())?;
        let target = TargetCatalog::new(self.context).read_existing_model(&entry.target()).await?;
        let writer = LoadWriter::with_rules(&source, &target, &self.rules.value_rules(&entry.source())?)
            .map_err(|error| Failure::internal(error.to_string()))?;
        let Some(keys) = writer.collated_keys() else { return Ok(None) };

        let number = table_number(&entry.target());
        let rows = self.attachment.rejected_rows().into_iter().filter(|(table, _)| *table == number);
        let changes = Vec::from_iter(rows.map(|(_, row)| KeyChange::Added(row)));
        find_key_collision(self.context, keys, &changes).await
    }
}
