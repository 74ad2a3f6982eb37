//! The records of a load: which chunks there are, and what the caller has to remember of them.

use std::ops::Range;

use dm_failpoints::{Failpoint, hold};

use crate::error::TargetError;
use crate::literal;
use crate::load::LoadChunk;
use crate::shared::{ControlLane, Shared};

/// Text of one packet of chunk records, in bytes.
const PLAN_PACKET: usize = 512 << 10;
/// Number of the row that says "the plan is whole".
pub(crate) const MARKER: i64 = -1;

impl Shared {
    /// All chunk records, then the row that says so.
    pub(crate) async fn write_plan(
        &self,
        control: &mut ControlLane,
        chunks: &[LoadChunk],
        note: &[u8],
    ) -> Result<(), TargetError> {
        let source = literal::text_string(&self.spec.source_id);
        let clear = format!("DELETE FROM {} WHERE `source_id` = {source}", self.names.load);
        hold(Failpoint::BeforePlan);
        let mut statements = vec![clear.into_bytes()];
        statements.extend(self.insert_chunks(chunks));
        let (first, rest) = statements.split_at(statements.len().min(2));
        self.control_packet(control, &[], |packet| first.iter().for_each(|sql| packet.record(sql))).await?;
        for sql in rest {
            self.control_packet(control, &[], |packet| packet.record(sql)).await?;
        }
        let mut marker = format!("{}({source}, {MARKER}, '', '', ", self.insert_into_load()).into_bytes();
        literal::blob(&mut marker, note);
        marker.extend_from_slice(b", 0, 0, 'planned')");
        hold(Failpoint::HalfPlan);
        self.control_packet(control, &[], |packet| packet.record(&marker)).await?;
        hold(Failpoint::AfterPlan);
        Ok(())
    }

    /// New chunks first, which nobody counts yet; then one packet with the note that names them and without those that it no
    /// longer names.
    pub(crate) async fn change_plan(
        &self,
        control: &mut ControlLane,
        added: &[LoadChunk],
        removed: &[Range<u64>],
        note: &[u8],
    ) -> Result<(), TargetError> {
        let source = literal::text_string(&self.spec.source_id);
        let load = &self.names.load;
        hold(Failpoint::BeforePlan);
        for sql in self.insert_chunks(added) {
            self.control_packet(control, &[], |packet| packet.record(&sql)).await?;
        }
        let mut noted = format!("UPDATE {load} SET `bounds` = ").into_bytes();
        literal::blob(&mut noted, note);
        noted.extend_from_slice(format!(" WHERE `source_id` = {source} AND `chunk` = {MARKER}").as_bytes());
        hold(Failpoint::HalfPlan);
        self.control_packet(control, &[], |packet| {
            for ids in removed {
                let (first, end) = (ids.start, ids.end);
                packet.record(
                    format!("DELETE FROM {load} WHERE `source_id` = {source} AND `chunk` >= {first} AND `chunk` < {end}")
                        .as_bytes(),
                );
            }
            // The rows of a chunk that was cut come again.
            packet.record(
                format!("UPDATE {load} SET `row_count` = 0 WHERE `source_id` = {source} AND `state` = 'loading'")
                    .as_bytes(),
            );
            packet.record(&noted);
        })
        .await?;
        hold(Failpoint::AfterPlan);
        Ok(())
    }

    fn insert_into_load(&self) -> String {
        format!(
            "INSERT INTO {} (`source_id`, `chunk`, `schema_name`, `table_name`, `bounds`, `pieces`, `row_count`, \
             `state`) VALUES ",
            self.names.load
        )
    }

    /// Statements that store the chunks, each for a packet of its own.
    fn insert_chunks(&self, chunks: &[LoadChunk]) -> Vec<Vec<u8>> {
        let mut statements = Vec::new();
        let source = literal::text_string(&self.spec.source_id);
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
            if sql.len() >= PLAN_PACKET || index + 1 == chunks.len() {
                statements.push(sql.clone());
                sql.truncate(insert.len());
            }
        }
        statements
    }
}
