//! Handles the tables that a load would have to copy again, but has no permit to empty.
//!
//! Such a table keeps its rows and keeps replicating. A task that heals rebuilds it if a count shows that it has no rows of
//! another client.
use dm_dial::error_number::ER_NO_REFERENCED_ROW_2;
use dm_proto::error::{Code, shell_word};
use dm_schema::TableName;
use dm_table_state::{Consent, action::DropTable};
use dm_target::TargetError;
use dm_worker_core::{
    checkpoint::StoredTables,
    tables::{TableRegistry, read_provenance},
    verification,
};
use dm_worker_db::{
    failure::{Failure, RetryPolicy, TableFault},
    source::connect_for_scan,
};
use dm_worker_scan::list_tables;
use tracing::warn;

use crate::attempt::Load;

impl Load<'_> {
    /// Returns the failure that makes healing rebuild the source `tables` that it is permitted to drop. Returns `None`
    /// if `auto_repair` is off or no table is permitted. Healing marks a table that it refuses, so no table is
    /// requested twice.
    pub(crate) async fn request_rebuild(
        &self,
        tables: &[TableName],
        reason: &str,
    ) -> Result<Option<Failure>, Failure> {
        let context = self.context;
        if !context.subtask.diff.auto_repair {
            return Ok(None);
        }

        read_provenance(context).await?;
        let catalog = TableRegistry::new(context, StoredTables::default())?.tracker;
        let mut selected = Vec::new();
        let mut events = Vec::new();
        for (source, target) in self.rules.routed_tables(tables.iter())? {
            let facts = catalog.table_facts(&context.status, &source, &target)?;
            if facts.permit::<DropTable>(Consent::AutoRepair).is_ok() {
                events.push(verification::doubt_event(&facts, reason));
                selected.push(source);
            }
        }
        let Some(first) = selected.first() else { return Ok(None) };

        verification::begin_events(context, &events).await?;
        let failure =
            Failure::new(Code::HealingFailed, format!("table {first} must be copied again")).cause(reason);
        Ok(Some(failure.concerning(TableFault::IncompleteParent, selected)))
    }

    /// Adds the remedy to the failure of a row change that the target has rejected because its parent is not copied yet.
    pub(crate) async fn explain_missing_parent(&self, failure: Failure) -> Failure {
        let lacks_parent =
            matches!(self.attachment.failure(), Some(TargetError::Sql { code: ER_NO_REFERENCED_ROW_2, .. }));
        if !lacks_parent
            || failure.retry_policy != RetryPolicy::Manual
            || self.lacking_parents.lock().is_empty()
        {
            return failure;
        }

        let remedy = async {
            let listed = list_tables(&mut connect_for_scan(&self.context.source).await?).await?;
            let mut routed = self.rules.routed_tables(listed.iter().map(|table| &table.name))?;
            routed.retain(|(_, target)| self.lacking_parents.lock().contains(&target.folded()));
            let tables = Vec::from_iter(routed.into_iter().map(|(source, _)| source));
            let rebuild =
                self.request_rebuild(&tables, "a table that its foreign keys refer to is incomplete").await?;
            Ok::<_, Failure>((tables, rebuild))
        };
        match remedy.await {
            Ok((_, Some(rebuild))) => rebuild,
            Ok((tables, None)) => failure.without_skip().workaround(format!(
                "The parent row is not copied yet, and the running load does not list the tables that refer to it. {}",
                reload_advice(&tables)
            )),
            Err(error) => {
                warn!(%error, "cannot find the tables that refer to an incomplete table");
                failure
            }
        }
    }
}

/// Returns the advice to add source `tables` to the load.
pub(crate) fn reload_advice(tables: &[TableName]) -> String {
    let names = Vec::from_iter(tables.iter().map(|table| format!("{}.{}", table.schema, table.table)));
    format!(
        "To copy them again too, run `dmctl reload --tables {} --yes`, then `resume-task`.",
        shell_word(&names.join(","))
    )
}
