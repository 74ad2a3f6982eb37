//! Compares one chunk: surveys it, and inspects the rows that the survey suspects.
mod confirmed_scans;
mod digests;
mod inspect;
mod read;
pub(crate) mod repair;
mod samples;
mod split;
mod spool;
mod survey;
mod suspects;
mod verdict;

use self::{inspect::inspect, survey::survey};
pub(crate) use self::{
    inspect::repair_together,
    split::split_off_chunk,
    survey::survey_small_tables,
    verdict::{ConfirmedRows, Difference, DifferenceKind},
};
use super::{
    context::DiffContext,
    error::TableResult,
    findings::Findings,
    plan::{Chunk, TablePlan},
};

/// A differing range is split again if one of its tables has this many times the intended number of rows.
const OVERSIZE_FACTOR: u64 = 4;

/// The comparison of one table in one pass.
#[derive(Clone, Copy)]
pub(crate) struct Comparison<'a> {
    pub diff: &'a DiffContext,
    pub plan: &'a TablePlan,
    pub action: Action,
}

/// The action for a confirmed difference, in addition to reporting it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    None,
    Repair,
    WriteScript,
}

impl Comparison<'_> {
    /// Compares a chunk, and adds the results to `findings`. After an error, only the number of repaired rows is valid.
    pub(crate) async fn compare_chunk(self, chunk: &Chunk, findings: &mut Findings) -> TableResult<()> {
        let surveyed = survey(self, chunk).await?;
        let (side, rows) = surveyed.largest_side;
        match chunk {
            // The bounds came from a table that lacks most rows, so an inspection would read the range many times.
            // Split the range again by the table that has the most rows.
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
            if surveyed.by_checksum {
                findings.checksum_rows += surveyed.own_rows;
            }
        }

        match surveyed.suspects {
            Some(buckets) => Box::pin(inspect(self, chunk, buckets, findings)).await,
            None => Ok(()),
        }
    }
}
