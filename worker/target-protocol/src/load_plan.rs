//! Stores the plan of a load: its chunks, their progress and its manifest.

use std::ops::Range;

use dm_failpoints::{Failpoint, hold};

use crate::batch::Batch;
use crate::error::TargetError;
use crate::literal;
use crate::load::LoadChunk;
use crate::request::Request;
use crate::shared::{ControlLane, Shared};

/// The size at which an INSERT of chunk records is split.
const PLAN_REQUEST_BYTES: usize = 512 << 10;
/// The chunk id of the manifest row, whose presence means that the plan is complete.
pub(crate) const MANIFEST_CHUNK_ID: i64 = -1;

impl Shared {
    /// Adds the statement that records the progress of the batch's chunks. It aborts the request unless the batch
    /// is the next one of each chunk.
    pub(crate) fn record_chunks(&self, request: &mut Request, batch: &Batch) {
        let Some(first) = &batch.chunk else { return };
        let marks = std::iter::once(first).chain(batch.appended_chunks.iter().map(|(_, mark)| mark));
        let (ids, rows): (Vec<String>, String) = marks
            .map(|mark| (mark.chunk.to_string(), format!(" WHEN {} THEN {}", mark.chunk, mark.rows)))
            .unzip();
        let sql = format!(
            "UPDATE {} SET `pieces` = `pieces` + 1, `row_count` = `row_count` + CASE `chunk`{rows} END, `state` = '{}' \
             WHERE `source_id` = {} AND `chunk` IN ({}) AND `pieces` = {} AND `state` <> 'done'",
            self.names.load,
            if first.last { "done" } else { "loading" },
            literal::text_literal(&self.spec.source_id),
            ids.join(", "),
            first.batch_index,
        );
        request.record_exactly(sql.as_bytes(), ids.len() as u64);
    }

    /// Replaces the stored plan. The manifest row is written last, because it marks the plan as complete.
    pub(crate) async fn write_plan(
        &self,
        control: &mut ControlLane,
        chunks: &[LoadChunk],
        manifest: &[u8],
    ) -> Result<(), TargetError> {
        let source = literal::text_literal(&self.spec.source_id);
        let clear = format!("DELETE FROM {} WHERE `source_id` = {source}", self.names.load);
        hold(Failpoint::BeforePlan);
        let mut statements = vec![clear.into_bytes()];
        statements.extend(self.insert_chunks(chunks));
        let (first, rest) = statements.split_at(statements.len().min(2));
        self.send_control_request(control, &[], |request| first.iter().for_each(|sql| request.record(sql)))
            .await?;
        for sql in rest {
            self.send_control_request(control, &[], |request| request.record(sql)).await?;
        }
        let mut marker =
            format!("{}({source}, {MANIFEST_CHUNK_ID}, '', '', ", self.insert_into_load()).into_bytes();
        literal::blob(&mut marker, manifest);
        marker.extend_from_slice(b", 0, 0, 'planned')");
        hold(Failpoint::HalfPlan);
        self.send_control_request(control, &[], |request| request.record(&marker)).await?;
        hold(Failpoint::AfterPlan);
        Ok(())
    }

    /// Inserts the `added` chunks, which the old manifest ignores. Then, in one transaction, replaces the
    /// manifest, deletes the `removed` chunks and resets the row counts of interrupted chunks.
    pub(crate) async fn change_plan(
        &self,
        control: &mut ControlLane,
        added: &[LoadChunk],
        removed: &[Range<u64>],
        manifest: &[u8],
    ) -> Result<(), TargetError> {
        let source = literal::text_literal(&self.spec.source_id);
        let load = &self.names.load;
        hold(Failpoint::BeforePlan);
        for sql in self.insert_chunks(added) {
            self.send_control_request(control, &[], |request| request.record(&sql)).await?;
        }
        let mut update_manifest = format!("UPDATE {load} SET `bounds` = ").into_bytes();
        literal::blob(&mut update_manifest, manifest);
        update_manifest.extend_from_slice(
            format!(" WHERE `source_id` = {source} AND `chunk` = {MANIFEST_CHUNK_ID}").as_bytes(),
        );
        hold(Failpoint::HalfPlan);
        self.send_control_request(control, &[], |request| {
            for ids in removed {
                let (first, end) = (ids.start, ids.end);
                request.record(
                    format!("DELETE FROM {load} WHERE `source_id` = {source} AND `chunk` >= {first} AND `chunk` < {end}")
                        .as_bytes(),
                );
            }
            // The rows of an interrupted chunk are loaded again.
            request.record(
                format!("UPDATE {load} SET `row_count` = 0 WHERE `source_id` = {source} AND `state` = 'loading'")
                    .as_bytes(),
            );
            request.record(&update_manifest);
        })
        .await?;
        hold(Failpoint::AfterPlan);
        Ok(())
    }

    /// Returns the start of an INSERT into the load table, up to `VALUES`.
    fn insert_into_load(&self) -> String {
        format!(
            "INSERT INTO {} (`source_id`, `chunk`, `schema_name`, `table_name`, `bounds`, `pieces`, `row_count`, \
             `state`) VALUES ",
            self.names.load
        )
    }

    /// Returns the INSERT statements for `chunks`, each sized for one request.
    fn insert_chunks(&self, chunks: &[LoadChunk]) -> Vec<Vec<u8>> {
        let mut statements = Vec::new();
        let source = literal::text_literal(&self.spec.source_id);
        let insert = self.insert_into_load();
        let mut sql = insert.clone().into_bytes();
        for (index, chunk) in chunks.iter().enumerate() {
            if sql.len() > insert.len() {
                sql.extend_from_slice(b", ");
            }
            sql.extend_from_slice(format!("({source}, {}, ", chunk.id).as_bytes());
            literal::text(&mut sql, &chunk.schema);
            sql.extend_from_slice(b", ");
            literal::text(&mut sql, &chunk.table);
            sql.extend_from_slice(b", ");
            literal::blob(&mut sql, &chunk.bounds);
            sql.extend_from_slice(b", 0, 0, 'planned')");
            if sql.len() >= PLAN_REQUEST_BYTES || index + 1 == chunks.len() {
                statements.push(sql.clone());
                sql.truncate(insert.len());
            }
        }
        statements
    }
}
