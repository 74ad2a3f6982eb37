//! What changes the target: rows and DDL go through it, and leave it in step with the definitions in the checkpoint.
use dm_target::{DdlRecord, Resume};

use super::{
    checkpoint::writer::CheckpointWriter,
    ddl::DdlState,
    operators::pending::Operators,
    rows::{batcher::Batcher, safe_mode::SafeMode},
    tables::registry::Tables,
    target::Target,
};
use crate::{
    context::SubtaskContext, guards::loops::LoopGuard, metrics::SubtaskSyncMetrics,
    transaction::recent::RecentTransactions, unit::load::dialect,
};

/// The applying half of one attempt.
pub struct Applier<'a> {
    pub context: &'a SubtaskContext,
    pub metrics: &'a SubtaskSyncMetrics,
    pub target: Target<'a>,
    pub checkpoint: &'a CheckpointWriter<'a>,
    pub tables: Tables,
    pub batches: Batcher<'a>,
    pub safe_mode: SafeMode,
    pub operators: Operators<'a>,
    pub recent: &'a RecentTransactions,
    pub ddl: DdlState,
    pub loops: LoopGuard<'a>,
}

impl<'a> Applier<'a> {
    pub fn new(
        context: &'a SubtaskContext,
        metrics: &'a SubtaskSyncMetrics,
        target: Target<'a>,
        checkpoint: &'a CheckpointWriter<'a>,
        recent: &'a RecentTransactions,
        (tables, safe_mode, done_ddl): (Tables, SafeMode, Vec<DdlRecord>),
        resume: &Resume,
    ) -> Self {
        Self {
            context,
            metrics,
            target,
            checkpoint,
            tables,
            batches: Batcher::new(target, context, resume),
            safe_mode,
            operators: Operators::new(context),
            recent,
            loops: LoopGuard::new(context),
            ddl: DdlState::new(dialect::of(context), done_ddl),
        }
    }

    /// Has the next checkpoint store the tables' definitions, if they have changed.
    pub async fn store_changed_definitions(&mut self) -> bool {
        if let Some(names) = self.tables.catalog.listed.take_changed() {
            self.checkpoint.store_listed(names).await;
        }
        let changed = self.tables.take_changed();
        let has_changed = changed.is_some();
        if let Some(definitions) = changed {
            self.checkpoint.store_definitions(definitions).await;
        }
        has_changed
    }
}
