//! Stores the plan of a load: its chunks, their progress and its manifest.

use std::ops::Range;

use dm_failpoints::{Failpoint, hold};

use crate::error::TargetError;
use crate::literal;
use crate::load::LoadChunk;
use crate::request::Request;
use crate::shared::{ControlLane, Shared};
use crate::{batch::Batch, load::ChunkState};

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

        let mut sql = format!("UPDATE {} SET ", self.names.load).into_bytes();
        if let Some(bounds) = &batch.remaining_bounds {
            sql.extend_from_slice(b"`bounds` = ");
            literal::blob(&mut sql, bounds);
            sql.extend_from_slice(b", ");
        }
        let progress = format!(
            "`pieces` = `pieces` + 1, `row_count` = `row_count` + CASE `chunk`{rows} END, `state` = '{}' \
             WHERE `source_id` = {} AND `chunk` IN ({}) AND `pieces` = {} AND `state` <> 'done'",
            if first.last && !batch.is_provisional { "done" } else { "loading" },
            literal::text_literal(&self.spec.source_id),
            ids.join(", "),
            first.batch_index,
        );
        sql.extend_from_slice(progress.as_bytes());
        request.record_exactly(&sql, ids.len() as u64);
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
        let planned =
            |chunk: &LoadChunk| ChunkState { chunk: chunk.clone(), batches: 0, rows: 0, done: false };
        statements.extend(self.insert_chunks(&Vec::from_iter(chunks.iter().map(planned))));

        // The DELETE shares its request with the first INSERT.
        let (first, rest) = statements.split_at(statements.len().min(2));
        self.send_control_request(control, &[], |request| {
            for sql in first {
                request.record(sql);
            }
        })
        .await?;
        for sql in rest {
            self.send_control_request(control, &[], |request| request.record(sql)).await?;
        }

        let marker = self.insert_manifest(manifest);
        hold(Failpoint::HalfPlan);
        self.send_control_request(control, &[], |request| request.record(&marker)).await?;
        hold(Failpoint::AfterPlan);
        Ok(())
    }

    /// Implements [`crate::Attachment::change_load`].
    pub(crate) async fn change_plan(
        &self,
        control: &mut ControlLane,
        chunks: &[ChunkState],
        removed: &[Range<u64>],
        manifest: &[u8],
    ) -> Result<(), TargetError> {
        // From the next control request on, the control row carries the stamp that stops earlier versions.
        self.state().control_done.is_loading = true;
        hold(Failpoint::BeforePlan);
        for sql in self.insert_chunks(chunks) {
            self.send_control_request(control, &[], |request| request.record(&sql)).await?;
        }

        hold(Failpoint::HalfPlan);
        self.send_control_request(control, &[], |request| {
            self.delete_chunks(request, removed);
            request.record(&self.insert_manifest(manifest));
        })
        .await?;
        hold(Failpoint::AfterPlan);
        Ok(())
    }

    /// Implements [`crate::Attachment::replace_chunks`].
    pub(crate) async fn replace_chunks(
        &self,
        control: &mut ControlLane,
        removed: &[Range<u64>],
        chunks: &[ChunkState],
    ) -> Result<(), TargetError> {
        hold(Failpoint::BeforePlan);
        self.send_control_request(control, &[], |request| {
            self.delete_chunks(request, removed);
            for sql in self.insert_chunks(chunks) {
                request.record(&sql);
            }
        })
        .await?;
        hold(Failpoint::AfterSplit);
        Ok(())
    }

    fn delete_chunks(&self, request: &mut Request, removed: &[Range<u64>]) {
        let source = literal::text_literal(&self.spec.source_id);
        for Range { start, end } in removed {
            let ids = format!("`chunk` >= {start} AND `chunk` < {end}");
            let sql = format!("DELETE FROM {} WHERE `source_id` = {source} AND {ids}", self.names.load);
            request.record(sql.as_bytes());
        }
    }

    /// Returns the statement that stores the manifest of an unfinished load.
    fn insert_manifest(&self, manifest: &[u8]) -> Vec<u8> {
        let source = literal::text_literal(&self.spec.source_id);
        let mut sql =
            format!("{}({source}, {MANIFEST_CHUNK_ID}, '', '', ", self.insert_into_load()).into_bytes();
        literal::blob(&mut sql, manifest);
        sql.extend_from_slice(b", 0, 0, 'planned')");
        sql
    }

    /// Returns the start of a REPLACE into the load table, up to `VALUES`.
    fn insert_into_load(&self) -> String {
        format!(
            "REPLACE INTO {} (`source_id`, `chunk`, `schema_name`, `table_name`, `bounds`, `pieces`, `row_count`, \
             `state`) VALUES ",
            self.names.load
        )
    }

    /// Returns the INSERT statements for `chunks`, each sized for one request.
    fn insert_chunks(&self, chunks: &[ChunkState]) -> Vec<Vec<u8>> {
        let mut statements = Vec::new();
        let source = literal::text_literal(&self.spec.source_id);
        let insert = self.insert_into_load();
        let mut sql = insert.clone().into_bytes();
        for (index, ChunkState { chunk, batches, rows, done }) in chunks.iter().enumerate() {
            if sql.len() > insert.len() {
                sql.extend_from_slice(b", ");
            }
            sql.extend_from_slice(format!("({source}, {}, ", chunk.id).as_bytes());
            literal::text(&mut sql, &chunk.schema);
            sql.extend_from_slice(b", ");
            literal::text(&mut sql, &chunk.table);
            sql.extend_from_slice(b", ");
            literal::blob(&mut sql, &chunk.bounds);

            let state = match (done, batches) {
                (true, _) => "done",
                (false, 0) => "planned",
                (false, _) => "loading",
            };
            sql.extend_from_slice(format!(", {batches}, {rows}, '{state}')").as_bytes());

            if sql.len() >= PLAN_REQUEST_BYTES || index + 1 == chunks.len() {
                statements.push(sql.clone());
                sql.truncate(insert.len());
            }
        }
        statements
    }
}
