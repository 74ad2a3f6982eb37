//! Guards the swaps that take two statements: pt-online-schema-change's `drop_swap` and gh-ost's two-step cut-over.
//!
//! The first statement drops or renames the original table, and the target keeps that table. The statement alone does
//! not show whether the shadow table takes the name next or has been abandoned.
use dm_schema::{TableName, ddl::DdlStatement};
use dm_worker_core::checkpoint::StoredOnlineDdl;
use dm_worker_db::failure::{Failure, RetryPolicy};

use super::{OnlineAction, describe_recorded_statements};
use crate::ddl::{
    facts::{Facts, RuleError},
    plan::ddl_rejection,
};

/// Rejects a statement if it shows that the target would keep a table that the source has removed for good.
pub(crate) fn check_two_step_swap(
    facts: &Facts<'_>,
    part: &DdlStatement,
    action: &OnlineAction,
) -> Result<(), RuleError> {
    for change in facts.catalog.online_ddls() {
        let real = change.real_table();
        let shadow = change.shadow_table();
        let begins = *action == OnlineAction::AwaitRename && part.subject() == Some(&real);
        if !begins && !change.shadow.awaits_rename {
            continue;
        }

        let Some(target) = facts.catalog.rules.target_of(&real)? else { continue };
        let completes = *action == OnlineAction::CutOver(real.clone());
        if (begins || completes) && facts.catalog.is_merged(&target) {
            return Err(merged_table_failure(change).into());
        }

        if begins {
            // The swap is undecided while the source has only the shadow table. In any other state, the binlog has a
            // later statement that completes or abandons the swap.
            let is_undecided =
                facts.source_create_table(&real)?.is_none() && facts.source_create_table(&shadow)?.is_some();
            if is_undecided && facts.target_create_table(&target, None)?.is_some() {
                // Retry, because the tool may be about to rename the shadow table.
                return Err(abandoned_swap_failure(change, &target).retry_policy(RetryPolicy::Retry).into());
            }
        } else if !completes
            && !matches!(action, OnlineAction::Reject(..))
            && change.is_abandoned_by(part)
            && facts.target_create_table(&target, None)?.is_some()
        {
            return Err(abandoned_swap_failure(change, &target).without_skip().into());
        }
    }
    Ok(())
}

fn abandoned_swap_failure(change: &StoredOnlineDdl, target: &TableName) -> Failure {
    let reason = format!(
        "the source has removed table {} during its online schema change, and shadow table {} has not taken its \
         name; the target still has the table",
        change.real_table(),
        change.shadow_table()
    );
    ddl_rejection(&reason).workaround(format!(
        "If the online schema change was abandoned, drop or rename {target} on the target. Otherwise complete the \
         swap on the source. Then run `resume-task`."
    ))
}

fn merged_table_failure(change: &StoredOnlineDdl) -> Failure {
    let reason = format!(
        "cannot replicate a swap in two statements for {}, which is a shard of a merged table",
        change.real_table()
    );
    ddl_rejection(&reason).workaround(format!(
        "Skip the statement that removes the table with `binlog skip`, and use binlog replace to replace the \
         rename that follows with the ALTER TABLE. {}",
        describe_recorded_statements(std::slice::from_ref(change), &change.shadow_table())
    ))
}
