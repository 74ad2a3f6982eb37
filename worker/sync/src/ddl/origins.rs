//! Follows DDL statements through chains of tasks. See [`dm_worker_core::guards::loops`].
use std::collections::BTreeSet;

use dm_schema::{TableName, ddl::DdlKind};
use dm_target::TxnId;
use dm_worker_core::{
    guards::loops::{LoopGuard, Origin, OriginMarker},
    transaction::Transaction,
};
use dm_worker_db::failure::Failure;

use crate::apply_state::ApplyState;

/// The origins of the last DDL statement that a marker in the binlog announced.
#[derive(Default)]
pub(crate) struct DdlOrigins {
    announced: OriginMarker,
}

impl DdlOrigins {
    /// Fails if a transaction's DDL, or the DDL that its origin marker announces, is part of a replication
    /// loop. For a DDL transaction, also sets the origin marker that is written to the target before the
    /// statement.
    ///
    /// The task stops at the announcement instead of the statement. Otherwise the checkpoint would move past
    /// the marker, and the next attempt would not recognise the statement.
    pub(crate) fn check_and_mark(
        &mut self,
        state: &ApplyState<'_>,
        loops: &LoopGuard<'_>,
        txn: &TxnId,
        transaction: &Transaction,
    ) -> Result<(), Failure> {
        let rules = &state.catalog().rules;
        if !transaction.marker.ddl.is_empty() {
            for (schema, table) in &transaction.marker.ddl {
                let source = TableName::new(schema, table);
                if let Some(target) = rules.target_of(&source)? {
                    loops.check(&source, &target, &transaction.marker)?;
                }
            }
            self.announced = transaction.marker.clone();
        }

        let Some(statement) = &transaction.ddl else { return Ok(()) };
        let mut origins = BTreeSet::<Origin>::new();
        let mut ddl = Vec::new();

        // Two tasks can move different tables of one database in opposite directions. Creating or altering that
        // database twice does no harm, so those statements are not checked for loops.
        let parts = statement.statements.iter().filter(|part| {
            part.kind.is_ddl() && !matches!(part.kind, DdlKind::CreateDatabase | DdlKind::AlterDatabase)
        });
        for source in parts.flat_map(|part| &part.tables) {
            // An ambiguous route is ignored here. The planner reports it, unless a filter skips the statement.
            let Ok(Some(target)) = rules.target_of(source) else { continue };
            origins.insert(loops.check(source, &target, &OriginMarker::default())?);

            let is_announced = self
                .announced
                .ddl
                .iter()
                .any(|(schema, table)| *schema == source.schema && *table == source.table);
            if is_announced {
                let mut announced = std::mem::take(&mut self.announced);
                origins.append(&mut announced.origins);
            }
            ddl.push((target.schema, target.table));
        }

        state.target().set_ddl_origins(txn, OriginMarker { origins, ddl }.encode());
        Ok(())
    }
}
