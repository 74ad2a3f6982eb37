//! The control lane (lane -1), which writes checkpoints and DDL records, and inserts and deletes lane rows.

use dm_failpoints::{Failpoint, hold};

use crate::{
    definitions,
    error::TargetError,
    literal, meta_rows,
    names::CONTROL_LANE,
    request::{Request, Swap, lost_commits_guard},
    resume::CheckpointUpdate,
    shared::{ControlLane, Shared},
    spec::{MAIN_STREAM, RULES_ROW, TABLES_ROW, TRANSFORM_ROW},
    txn::TxnId,
    witness::LaneSeqs,
};

impl Shared {
    /// Commits the statements that `fill` adds in one fenced transaction on the control lane, and records the
    /// `applied` transactions in that lane's `done` column. The request also carries a postponed done record.
    pub(crate) async fn send_control_request(
        &self,
        control: &mut ControlLane,
        applied: &[&TxnId],
        fill: impl FnOnce(&mut Request),
    ) -> Result<(), TargetError> {
        let (low, done, postponed) = {
            let state = self.state();
            let postponed = state.postponed_done.clone();
            let mut done = state.control_done.clone();
            done.set.prune(&state.checkpointed);
            for txn in applied.iter().copied().chain(postponed.iter().flat_map(|record| &record.txn)) {
                done.set.insert(txn)?;
            }
            (state.tracker.low().to_string(), done, postponed)
        };

        let done_text = done.text();
        let other_lanes =
            lost_commits_guard(&self.spec, &self.names, &self.spec.witness.seqs(), &LaneSeqs::new());
        let swap = Swap {
            lane: CONTROL_LANE,
            attempt: self.attempt,
            seq: control.seq,
            low: &low,
            done: &done_text,
            other_lanes: other_lanes.as_deref(),
        };

        let mut request = Request::begin(&self.spec, &self.names, swap);
        if let Some(record) = &postponed {
            self.add_done_record(&mut request, record);
        }
        fill(&mut request);
        let request = request.commit();
        self.send(&mut control.link, &request).await?;

        control.seq += 1;
        self.spec.witness.record(MAIN_STREAM, CONTROL_LANE, control.seq);
        self.state().control_done = done;
        if postponed.is_some() {
            self.state().postponed_done = None;
            hold(Failpoint::AfterDone);
        }
        Ok(())
    }

    /// Writes a checkpoint if anything has changed. Does nothing during a load or before the main stream has
    /// started.
    pub(crate) async fn checkpoint(&self, update: CheckpointUpdate) -> Result<(), TargetError> {
        if self.spec.stream != MAIN_STREAM || self.state().generation == 0 {
            return Ok(());
        }
        self.with_control_lane(async |shared, control| shared.write_checkpoint(control, update, &[]).await)
            .await
    }

    /// Stores the executed set and `update`, and deletes the DDL records and surplus lane rows that the
    /// checkpoint covers. Sends nothing if nothing has changed, unless there are statements of an `intent`.
    pub(crate) async fn write_checkpoint(
        &self,
        control: &mut ControlLane,
        update: CheckpointUpdate,
        intent: &[Vec<u8>],
    ) -> Result<(), TargetError> {
        let (executed, covered, has_surplus_lanes) = {
            let state = self.state();
            let executed = state.tracker.acked().clone();
            let covered: Vec<(TxnId, String)> =
                state.ddl_done.iter().filter(|(txn, _)| executed.contains(txn)).cloned().collect();

            if update.is_empty()
                && intent.is_empty()
                && covered.is_empty()
                && !state.has_surplus_lanes
                && executed == state.checkpointed
            {
                return Ok(());
            }
            (executed, covered, state.has_surplus_lanes)
        };

        let lanes = u32::try_from(self.lane_acked.len()).unwrap_or(u32::MAX);
        if has_surplus_lanes {
            self.set_roster(MAIN_STREAM, lanes);
        }

        hold(Failpoint::BeforeCheckpoint);
        let mut sql = format!("UPDATE {} SET `executed` = ", self.names.checkpoint).into_bytes();
        literal::text(&mut sql, &executed.to_string());
        if let Some(identity) = &update.source_identity {
            sql.extend_from_slice(b", `source_identity` = ");
            literal::text(&mut sql, identity);
        }
        if let Some(fingerprint) = &update.source_fingerprint {
            sql.extend_from_slice(b", `position_proof` = ");
            literal::text(&mut sql, fingerprint);
        }
        let windows = update.schemas.as_ref().map(|_| self.state().windows.clone());
        if update.schemas.is_some() {
            sql.extend_from_slice(b", `table_schemas` = ");
            literal::blob(&mut sql, &definitions::moved_placeholder(&self.spec));
            sql.extend_from_slice(b", `windows` = ''");
        }
        let source = literal::text_literal(&self.spec.source_id);
        sql.extend_from_slice(
            format!(" WHERE `source_id` = {source} AND `stream` = {MAIN_STREAM}").as_bytes(),
        );

        self.send_control_request(control, &[], |request| {
            request.record_exactly(&sql, 1);
            if let Some(rules) = &update.rules {
                request.record(&meta_rows::extra_row_sql(&self.spec, &self.names, RULES_ROW, rules));
            }
            if let Some(tables) = &update.tables {
                request.record(&meta_rows::extra_row_sql(&self.spec, &self.names, TABLES_ROW, tables));
            }
            if let Some((schemas, windows)) = update.schemas.as_ref().zip(windows) {
                definitions::write_all(request, &self.spec, &self.names, schemas, &windows);
            }
            definitions::write_rows(request, &self.spec, &self.names, &update.definitions);
            for statement in &update.extra_statements {
                request.record(statement.as_bytes());
            }

            for (_, text) in &covered {
                let txn = literal::text_literal(text);
                request.record(
                    format!(
                        "DELETE FROM {} WHERE `source_id` = {source} AND `stream` = {MAIN_STREAM} AND `txn` = {txn}",
                        self.names.ddl
                    )
                    .as_bytes(),
                );
            }
            if has_surplus_lanes {
                request.record(
                    format!(
                        "DELETE FROM {} WHERE `source_id` = {source} AND `stream` = {MAIN_STREAM} AND `lane` >= {lanes}",
                        self.names.lane
                    )
                    .as_bytes(),
                );
            }
            for statement in intent {
                request.record(statement);
            }
        })
        .await?;
        hold(Failpoint::AfterCheckpoint);

        let mut state = self.state();
        state.ddl_done.retain(|entry| !covered.contains(entry));
        state.has_surplus_lanes = false;
        state.checkpointed = executed;
        Ok(())
    }

    /// Stores `rules` and the stamp of their format in one transaction.
    pub(crate) async fn write_transform(
        &self,
        control: &mut ControlLane,
        rules: &[u8],
    ) -> Result<(), TargetError> {
        self.state().control_done.has_transform = true;
        let sql = meta_rows::extra_row_sql(&self.spec, &self.names, TRANSFORM_ROW, rules);
        self.send_control_request(control, &[], |request| request.record(&sql)).await
    }

    /// Sets how many lane rows `stream` must have, so that a takeover can detect a deleted row. The next
    /// control request stores the number.
    pub(crate) fn set_roster(&self, stream: u32, lanes: u32) {
        let mut state = self.state();
        let roster = &mut state.control_done.roster;
        roster.retain(|(s, _)| *s != stream);
        if lanes > 0 {
            roster.push((stream, lanes));
            roster.sort_unstable();
        }
    }
}
