//! Executes the preparations of an online schema change on the target, one at a time.
use dm_table_state::Consent;
use dm_worker_core::{checkpoint::PendingDdl, tables::read_provenance, verification};
use dm_worker_db::failure::Failure;
use tracing::info;

use super::DdlExecutor;
use crate::{
    apply_state::ApplyState,
    ddl::{
        plan::{DdlEvent, Plan, set_event_position},
        planning::online::{preparation::Preparation, swap::Swap},
    },
    target::with_detail,
};

impl<'a> DdlExecutor<'a> {
    /// Executes the steps that precede the replay of an online schema change, and adapts `plan` to the target's rows.
    pub(super) async fn prepare_swap(
        &mut self,
        state: &mut ApplyState<'a>,
        mut swap: Swap,
        plan: &mut Plan,
        event: DdlEvent<'_>,
    ) -> Result<(), Failure> {
        read_provenance(self.context).await?;
        let mut facts = state.catalog().table_facts(&self.context.status, &swap.real, &swap.target)?;
        facts.extend(verification::stored_row_obstacles(self.context, &swap.target).await?);
        swap.deletion = facts.permit(Consent::OnlineSchemaChange);
        set_event_position(&mut plan.pending, event.transaction);

        let executed = self.executed_steps.iter().filter(|done| done.txn.as_ref() == Some(event.txn));
        let executed: Vec<u32> = executed.map(|done| done.ordinal).collect();
        for preparation in Preparation::remaining(&executed) {
            let mut prepared =
                self.runner.run(state, |facts| swap.plan_preparation(facts, preparation)).await?;
            prepared.log_notes();
            let Some(step) = prepared.steps.pop() else { continue };

            let sql = String::from_utf8_lossy(&step.sql).into_owned();
            info!(ddl = %sql, "preparing the target table for an online schema change");
            state.drain().await?;
            state.record_ddl_intent(&plan.pending).await?;
            state.begin_alteration(std::slice::from_ref(&step)).await?;

            self.context.status.sync.set_blocking_ddl(&sql);
            state
                .target()
                .execute_ddl(step)
                .await
                .map_err(|f| with_detail(f, &format!("execute SQL: [{sql}]")))?;
            self.context.status.sync.clear_blocking_ddl();

            state.finish_alteration().await?;
            // The step may have changed foreign keys, so an empty change discards the cached definitions.
            state.tables_mut().apply_ddl(PendingDdl::default());
        }

        plan.steps = self.runner.run(state, |facts| swap.replay_steps(facts)).await?;
        Ok(())
    }
}
