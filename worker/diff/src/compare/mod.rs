//! Compares one chunk: surveys it, and inspects the rows that the survey suspects.
mod collisions;
mod confirmed_scans;
mod digests;
mod inspect;
mod method;
mod read;
pub mod repair;
mod samples;
mod split;
mod spool;
mod survey;
mod suspects;
mod verdict;

use dm_proto::pb::DiffTable;

pub use self::{
    collisions::Collisions,
    digests::RowDigests,
    inspect::repair_together,
    method::MethodChooser,
    samples::MAX_SAMPLES,
    split::split_off_chunk,
    survey::survey_small_tables,
    verdict::{Difference, DifferenceKind},
};
use self::{inspect::inspect, survey::survey};
use super::{
    context::DiffContext,
    error::TableResult,
    plan::{Chunk, TablePlan},
};

/// A differing range is split again if one of its tables has this many times the intended number of rows.
const OVERSIZE_FACTOR: u64 = 4;

/// The comparison of one table in one pass.
#[derive(Clone, Copy)]
pub struct Comparison<'a> {
    pub diff: &'a DiffContext,
    pub plan: &'a TablePlan,
    pub action: Action,
}

/// The action for a confirmed difference, in addition to reporting it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    None,
    Repair,
    WriteScript,
}

/// The results of one chunk.
#[derive(Default)]
pub struct Findings {
    /// The counts, the samples and the reason. The other fields are unused.
    pub report: DiffTable,
    pub digests: RowDigests,
    /// The rows that are not compared because a filter explains their difference.
    pub filtered_rows: u64,
    /// The extra rows that are not compared because they may have another origin.
    pub other_origin_rows: u64,
    pub checksum_rows: u64,
    pub collisions: Collisions,
}

impl Comparison<'_> {
    /// Compares a chunk, and adds the results to `findings`. After an error, only the number of repaired rows is valid.
    pub async fn compare_chunk(self, chunk: &Chunk, findings: &mut Findings) -> TableResult<()> {
        let surveyed = survey(self, chunk).await?;
        let (side, rows) = surveyed.largest_side;
        match chunk {
            // The bounds came from a table that lacks most rows. An inspection would read the range many times.
            Chunk::Range { range, side: bounding }
                if surveyed.suspects.is_some()
                    && side != *bounding
                    && rows > OVERSIZE_FACTOR * split::chunk_rows(self, chunk) =>
            {
                let mut rest = Some(Chunk::Range { side, range: range.clone() });
                while let Some(remaining) = rest {
                    let part;
                    (part, rest) = split_off_chunk(self, remaining).await?;
                    self.conclude(&part, survey(self, &part).await?, findings).await?;
                }
                Ok(())
            }
            _ => self.conclude(chunk, surveyed, findings).await,
        }
    }

    /// Returns whether a change that the task has yet to apply can make a wrong number of rows look right.
    fn may_hide_differences(self) -> bool {
        !self.plan.comparison.is_unique() && self.diff.servers.context.subtask.task_mode.syncs()
    }

    /// Counts the rows of a surveyed chunk, and inspects its suspects.
    async fn conclude(
        self,
        chunk: &Chunk,
        surveyed: survey::Survey,
        findings: &mut Findings,
    ) -> TableResult<()> {
        if !chunk.finds_only_extra_rows() {
            findings.report.rows += surveyed.own_rows;
            findings.checksum_rows += if surveyed.by_checksum { surveyed.own_rows } else { 0 };
        }
        match surveyed.suspects {
            Some(buckets) => Box::pin(inspect(self, chunk, buckets, findings)).await,
            None => Ok(()),
        }
    }
}
