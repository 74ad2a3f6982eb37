//! Keeps a MariaDB stream correct if its GTIDs are out of order.
//!
//! The checkpoint gets a file position, so that a resumed stream sees every transaction. At the first GTID that
//! is out of order, GTIDs no longer show what is applied, and the task switches to positions.
use dm_binlog::{BinlogPosition, Gtid};
use dm_proto::error::Code;
use dm_target::{ExecutedSet, TxnId};
use dm_worker_core::{
    checkpoint::ResumeLocation,
    transaction::{GtidOrder, Transaction},
};
use dm_worker_db::failure::Failure;
use tracing::warn;

use super::Pipeline;

/// The checkpoint values with which the task continues by position.
pub(crate) struct PositionSwitch {
    pub executed: ExecutedSet,
    pub fingerprint: String,
}

impl Pipeline<'_> {
    /// Returns the switch for which [`Self::run`] has returned, if any. The caller must store it.
    pub(crate) fn take_position_switch(&mut self) -> Option<PositionSwitch> {
        self.position_switch.take()
    }

    pub(super) fn allow_events_before_start(&mut self) {
        if let Some(order) = &mut self.gtid_order {
            order.allow_events_before_start();
        }
    }

    /// Offers the stream's `position`, which must be between two transactions, as the resume location.
    pub(super) fn offer_location(&self, position: &BinlogPosition) {
        if let Some(gtids) = self.gtid_order.as_ref().and_then(GtidOrder::gtid_position) {
            self.checkpoint
                .fingerprint
                .offer_location(ResumeLocation { position: position.clone(), gtids: gtids.clone() });
        }
    }

    /// Offers the `position` of a heartbeat as the resume location.
    pub(super) fn offer_idle_location(&mut self, position: &BinlogPosition) {
        let Some(order) = &mut self.gtid_order else { return };

        // An idle relay log may be behind the source, so only a heartbeat of the source itself marks the binlog's end.
        if !self.context.status.sync.is_relayed() {
            order.record_binlog_end();
        }
        if !self.context.identity.enforces_gtids() {
            // The location is stored in the fingerprint, which normally comes from an applied transaction. Even the
            // first transaction may be out of order, so the file's fingerprint is used until then.
            self.checkpoint
                .fingerprint
                .set_if_missing(self.fingerprint_candidates.file_fingerprint(&position.file));
        }
        self.offer_location(position);
    }

    /// Applies everything before `transaction`, whose `gtid` is not higher than the `previous` one, and builds
    /// the equivalent executed set of positions. Builds nothing if the subtask is stopped first.
    pub(super) async fn prepare_position_switch(
        &mut self,
        transaction: &Transaction,
        gtid: &Gtid,
        previous: &Gtid,
    ) -> Result<(), Failure> {
        let start = &transaction.start;
        let message = format!(
            "GTIDs are out of order: the source has logged transaction {gtid} after {previous}, at {}",
            start.text()
        );

        let source = self.state.tables_mut().source_catalog();
        let is_exact =
            self.fingerprint_candidates.has_exact_positions(&start.file, &mut self.assembler, source).await?;
        if !is_exact || !self.has_passed_applied_transactions() {
            return Err(out_of_order_error(message, start).context(transaction.location()));
        }

        self.state.flush().await?;
        let Some(drained) = self.context.drain.run_until_cancelled(self.target.drain()).await else {
            return Ok(());
        };
        drained?;
        self.state.wait_for_concurrent_ddl().await?;
        // A stored pending DDL statement is identified by its GTID, which the new set does not contain. So the
        // definitions after the statement must be stored before the switch.
        self.state.stage_changed_definitions().await;

        // The generation 0 is a placeholder, because the target assigns the real generation.
        let mut executed = ExecutedSet::up_to_position(0, start.clone());
        for prepared in self.prepared_xa.transactions() {
            let txn = TxnId::Position { generation: 0, end: prepared.end.clone() };
            executed.mark_hole(&txn, &prepared.start).map_err(|e| Failure::internal(e.to_string()))?;
        }

        warn!("{message}; continuing by binlog position");
        let fingerprint =
            self.checkpoint.fingerprint_text(self.fingerprint_candidates.file_fingerprint(&start.file));
        self.position_switch = Some(PositionSwitch { executed, fingerprint });
        Ok(())
    }

    /// Returns whether no later transaction in the binlog is applied. After a failover, the new server may have
    /// logged the domains in another order.
    fn has_passed_applied_transactions(&self) -> bool {
        let passed = self.gtid_order.as_ref().and_then(GtidOrder::gtid_position);
        let (Some(passed), ExecutedSet::MariaDb(applied)) = (passed, &self.executed_at_start) else {
            return false;
        };
        applied
            .last()
            .all(|gtid| matches!(gtid, Gtid::MariaDb { domain, seq, .. } if passed.contains(domain, seq)))
    }
}

fn out_of_order_error(message: String, start: &BinlogPosition) -> Failure {
    let meta = format!("meta: {{binlog-name: {}, binlog-pos: {}}}", start.file, start.pos);
    Failure::new(Code::GtidOutOfOrder, message).workaround(format!(
        "Run `stop-task`. Set `enable-gtid: false` in the source's configuration file and run \
         `dmctl operate-source update FILE`. Then set `task-mode: incremental` and `{meta}` in the task file \
         and run `start-task --remove-meta`. Later transactions may already be applied, so set `safe-mode: true` \
         for that start, and run `dmctl diff` afterwards."
    ))
}
