//! Lets a load advance the pipeline between and during its rounds.
use dm_binlog::{BinlogLocation, BinlogPosition};
use dm_target::{ResumePoint, TxnId};
use dm_worker_core::{
    added::changed_tables,
    online_load::{LoadHalt, LoadStream, OnlineLoad, Until},
    stream::BinlogReader,
    tables::TableRegistry,
    transaction::Transaction,
};
use dm_worker_db::failure::Failure;

use super::Pipeline;

struct ControlledPipeline<'p, 'a> {
    pipeline: &'p mut Pipeline<'a>,
    reader: &'p mut BinlogReader,
}

#[tonic::async_trait]
impl LoadStream for ControlledPipeline<'_, '_> {
    async fn apply(&mut self, until: Until<'_>) -> Result<(), LoadHalt> {
        let pipeline = &mut *self.pipeline;
        if let Some(blocked) = pipeline.blocked.take() {
            pipeline.handle_transaction(blocked.transaction, blocked.final_event).await?;
        }
        if !pipeline.must_stop() {
            Box::pin(pipeline.event_loop(self.reader, Some(until))).await?;
        }
        if pipeline.must_stop() { Err(LoadHalt::Stopped) } else { Ok(()) }
    }

    async fn commit(&mut self) -> Result<BinlogLocation, Failure> {
        let pipeline = &mut *self.pipeline;
        if pipeline.blocked.is_none() && !pipeline.assembler.in_transaction() {
            pipeline.state.drain().await?;
            let position = pipeline.read_position().clone();
            pipeline.advance_idle_position(&position);
            pipeline.offer_idle_location(&position);
        }
        self.pipeline.commit().await?;

        let gtids = match self.pipeline.target.executed().resume_point() {
            ResumePoint::Gtid(set) => set.to_string(),
            ResumePoint::Position(_) => String::new(),
        };
        Ok(BinlogLocation { position: self.pipeline.read_position().clone(), gtids })
    }

    fn tables(&mut self) -> &mut TableRegistry {
        self.pipeline.state.tables_mut()
    }

    async fn apply_deferred(&mut self) -> Result<(), LoadHalt> {
        let pipeline = &mut *self.pipeline;
        pipeline.rows.apply_deferred(&mut pipeline.state).await?;
        if pipeline.must_stop() { Err(LoadHalt::Stopped) } else { Ok(()) }
    }
}

impl Pipeline<'_> {
    /// Passes control to the load until it has finished, or the pipeline must stop.
    pub(super) async fn run_load(
        &mut self,
        reader: &mut BinlogReader,
        load: &dyn OnlineLoad,
    ) -> Result<(), Failure> {
        match load.run(&mut ControlledPipeline { pipeline: self, reader }).await {
            Ok(()) | Err(LoadHalt::Stopped) => self.state.flush().await,
            Err(LoadHalt::Failed(failure)) => Err(failure),
        }
    }

    pub(super) fn must_stop(&self) -> bool {
        self.position_switch.is_some()
            || self.has_finished_previous_server
            || self.context.drain.is_cancelled()
    }

    pub(super) fn has_reached(&self, until: Until<'_>) -> bool {
        match until {
            Until::Position(position) => {
                self.reads_own_file && !self.assembler.in_transaction() && self.read_position() >= position
            }
            Until::Cancelled(token) => self.blocked.is_some() || token.is_cancelled(),
        }
    }

    /// Returns the position up to which the source has sent its events, or has omitted them as applied.
    pub(super) fn read_position(&self) -> &BinlogPosition {
        let read = self.assembler.position();
        let idle = self.hold.idle_position();
        if idle.file == read.file { read.max(idle) } else { read }
    }

    /// Makes the stream's position durable. A discarded transaction leaves no trace in the lanes, and after a restart
    /// it would be applied to rows that were copied later.
    async fn commit(&mut self) -> Result<(), Failure> {
        self.state.wait_for_concurrent_ddl().await?;
        self.state.drain().await?;
        self.state.stage_changed_definitions().await;
        self.checkpoint.write().await
    }

    /// Prepares the load for the DDL of a transaction. Returns whether [`Self::after_load_ddl`] must follow.
    pub(super) async fn before_load_ddl(
        &mut self,
        txn: &TxnId,
        transaction: &Transaction,
    ) -> Result<bool, Failure> {
        let (Some(load), Some(statement)) = (self.rows.load, &transaction.ddl) else { return Ok(false) };

        // The executor reports a statement whose result the load has only in part, unless an operator skips it. So that
        // error is not returned here.
        let is_included =
            self.rows.safe_mode().load_includes_ddl(statement, transaction, &self.state.catalog().rules);
        // The executor skips or rejects a statement on a detached table. No target table changes its name then, so the
        // load needs no preparation.
        let tables = changed_tables(&self.state.catalog().rules, &statement.statements);
        if is_included != Ok(false)
            || tables.iter().any(|table| load.is_detached(table))
            || !load.is_affected_by(statement)
        {
            return Ok(false);
        }

        self.commit().await?;
        load.before_ddl(txn, statement, self.state.catalog()).await?;
        Ok(true)
    }

    pub(super) async fn after_load_ddl(&mut self, transaction: &Transaction) -> Result<(), Failure> {
        let (Some(load), Some(statement)) = (self.rows.load, &transaction.ddl) else { return Ok(()) };
        self.commit().await?;
        load.after_ddl(statement, self.state.catalog()).await
    }
}
