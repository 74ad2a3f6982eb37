//! Buffers the row events of the tables that a load is copying from a single snapshot.
use std::sync::Arc;

use dm_target::TxnId;
use dm_worker_core::{
    context::SubtaskContext,
    transaction::{SpoolSpace, SpooledEvent, SpooledRows, Transaction},
};
use dm_worker_db::failure::Failure;

/// The events of many transactions as one, which has the ID and the positions of the last.
pub(crate) struct DeferredRows {
    space: Arc<SpoolSpace>,
    txn: Option<TxnId>,
    transaction: Transaction,
}

impl DeferredRows {
    pub(crate) fn new(context: &SubtaskContext) -> Self {
        Self { space: SpoolSpace::for_subtask(context), txn: None, transaction: Transaction::default() }
    }

    pub(crate) fn push(
        &mut self,
        rows: &SpooledRows,
        txn: &TxnId,
        from: &Transaction,
    ) -> Result<(), Failure> {
        self.txn = Some(txn.clone());
        self.transaction.start.clone_from(&from.start);
        self.transaction.end.clone_from(&from.end);
        self.transaction.marker.origins.extend(&from.marker.origins);

        // A small event would keep alive the entire network buffer from which it was cut, so the event is copied.
        let rows = SpooledRows { event: rows.event.to_vec().into(), ..rows.clone() };
        self.transaction.events.push(SpooledEvent::Rows(rows), &self.space)
    }

    /// Returns whether events are deferred and the spool is half full. The stream must then wait for the end of the
    /// copy.
    pub(crate) fn is_full(&self) -> bool {
        self.txn.is_some() && self.space.is_half_full()
    }

    pub(crate) fn take(&mut self) -> Result<Option<(TxnId, Transaction)>, Failure> {
        self.transaction.events.seal()?;
        Ok(self.txn.take().map(|txn| (txn, std::mem::take(&mut self.transaction))))
    }
}
