//! Reads what is applied without taking over, so that a caller can do it inside a snapshot of its own.
use mysql_async::Row;

use crate::{
    ExecutedSet, MAIN_STREAM, PartMark, TargetError, TargetSpec, TxnId,
    literal::text_literal,
    meta_rows::{self, RowLock},
    names::{CONTROL_LANE, MetaNames},
    results::ResultSets,
};

/// The transactions of one source that the target had applied at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppliedState {
    /// The completely applied transactions.
    pub executed: ExecutedSet,
    /// The identity of the source server to which positions in `executed` refer.
    pub source_identity: String,
    /// The large transactions of which a part is applied.
    partial: Vec<PartMark>,
    pub(crate) lanes: Vec<LaneCounter>,
}

/// The number of requests that one lane has committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LaneCounter {
    pub(crate) lane: i32,
    /// The `seq` column of the lane's row.
    pub(crate) committed_requests: u64,
}

impl AppliedState {
    /// Returns the queries whose results [`Self::parse`] needs.
    pub fn queries(spec: &TargetSpec) -> [String; 2] {
        let names = MetaNames::new(spec);
        let checkpoint = format!(
            "SELECT `executed`, `source_identity` FROM {} WHERE `source_id` = {} AND `stream` = {MAIN_STREAM}",
            names.checkpoint,
            text_literal(&spec.source_id)
        );
        [meta_rows::lanes_query(spec, &names, RowLock::None), checkpoint]
    }

    /// Parses the results of [`Self::queries`]. Returns `None` if the source has no checkpoint, as during its load.
    pub fn parse(results: Vec<Vec<Row>>) -> Result<Option<Self>, TargetError> {
        let mut results = ResultSets::new(results);
        let rows = meta_rows::parse_lane_rows(&mut results)?;
        let Some((executed, source_identity)) = results.first::<(String, String)>()? else { return Ok(None) };
        // Without its control row, the source's lane rows are incomplete, so the result would be unreliable.
        meta_rows::find_control_row(&rows)?;

        let executed = ExecutedSet::parse(&executed)?;
        let mode = executed.mode();
        let mut state = Self { executed, source_identity, partial: Vec::new(), lanes: Vec::new() };

        for row in rows.iter().filter(|row| row.stream == MAIN_STREAM) {
            let progress = row.parse_done(mode)?;
            state.executed.merge(&row.parse_low(mode)?)?;
            state.executed.merge(&progress.set)?;
            state.partial.extend(progress.part);
            state.lanes.push(LaneCounter { lane: row.lane, committed_requests: row.seq });
        }

        Ok(Some(state))
    }

    /// Returns whether any part of a transaction is applied.
    pub fn has_started(&self, txn: &TxnId) -> bool {
        self.executed.contains(txn) || self.partial.iter().any(|part| part.txn == *txn)
    }

    /// Returns the number of row changes, before filtering, in the applied parts of an unfinished transaction.
    pub fn applied_rows(&self, txn: &TxnId) -> u64 {
        self.partial.iter().filter(|part| part.txn == *txn).map(|part| part.ordinal).max().unwrap_or(0)
    }

    /// Returns the number of requests that the row lanes have committed. It grows whenever rows are applied.
    pub fn row_requests(&self) -> u64 {
        let row_lanes = self.lanes.iter().filter(|counter| counter.lane != CONTROL_LANE);
        row_lanes.map(|counter| counter.committed_requests).sum()
    }
}
