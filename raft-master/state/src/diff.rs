//! The stored diff of a task. Its progress and result are observed state, which the workers report.
use dm_proto::{pb::DiffMode, raft::DiffImage, worker::DesiredDiff};

/// The first cluster version that has diffs.
pub const DIFFS_SINCE: u64 = 9;

/// The running or the last diff of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diff {
    /// The diff request that the workers receive.
    pub desired: DesiredDiff,
    /// Whether the task file started the diff and no user has attached to it.
    pub automatic: bool,
    /// When the leader recorded that all sources had reported the end, in milliseconds since 1970.
    pub ended_at_ms: Option<u64>,
}

impl Diff {
    /// Returns true until the diff is stopped or its end is recorded.
    pub fn is_active(&self) -> bool {
        !self.desired.stopped
    }

    /// Returns whether `source` takes part.
    pub fn includes(&self, source: &str) -> bool {
        self.desired.sources.binary_search_by(|id| id.as_str().cmp(source)).is_ok()
    }

    /// Returns whether the diff has this mode and selection. Both lists must be sorted.
    pub fn matches(&self, mode: DiffMode, sources: &[String], tables: &[String]) -> bool {
        self.desired.mode() == mode && self.desired.sources == sources && self.desired.tables == tables
    }

    pub(crate) fn to_image(&self) -> DiffImage {
        DiffImage {
            desired: Some(self.desired.clone()),
            automatic: self.automatic,
            ended_at_ms: self.ended_at_ms,
        }
    }

    /// Rebuilds a diff from a snapshot. The error is the number of an unknown mode.
    pub(crate) fn restore(image: DiffImage) -> Result<Self, i32> {
        let desired = image.desired.unwrap_or_default();
        DiffMode::try_from(desired.mode).map_err(|_| desired.mode)?;
        Ok(Self { desired, automatic: image.automatic, ended_at_ms: image.ended_at_ms })
    }
}
