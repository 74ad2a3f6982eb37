//! Merged tables: what the workers have reported of their shards.
//!
//! One source at a time has the turn to change a table of the target. Its worker decides what of the DDL may be executed, knowing the
//! definitions of all other shards. These don't change until it is done, because no other source has the turn.
use dm_proto::{
    raft::ShardsImage,
    worker::{ShardDdl, ShardReport, ShardTable, ShardVerdict},
};

/// Cluster version from which on shards are merged.
pub const SHARDS_SINCE: u64 = 6;

/// What the worker of a subtask has reported of its merged tables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shards {
    /// The last complete report, without its DDL.
    pub(crate) report: ShardReport,
    pub(crate) open: Option<OpenDdl>,
    /// Serial of the last DDL to which the subtask came.
    pub(crate) serial: u64,
}

/// The DDL at which a subtask has stopped until it has the turn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OpenDdl {
    pub request: ShardDdl,
    /// Grows with every DDL to which any subtask comes.
    pub serial: u64,
    pub granted: bool,
    pub verdict: ShardVerdict,
}

/// The name of a table at the target, for comparison: without case.
pub(crate) fn target(schema: &str, table: &str) -> (String, String) {
    (schema.to_lowercase(), table.to_lowercase())
}

impl OpenDdl {
    pub fn target(&self) -> (String, String) {
        target(&self.request.target_schema, &self.request.target_table)
    }

    pub fn is_about(&self, table: &ShardTable) -> bool {
        self.request.schema == table.schema && self.request.table == table.table
    }

    /// Why it waits for other shards or for a person; empty if it does not. `executes` is the source that was told to execute its DDL at the same
    /// table first.
    pub fn wait_reason(&self, executes: Option<&str>) -> String {
        match (self.verdict, executes) {
            (ShardVerdict::ShardOpen, _) if self.request.waits => self.request.reason.clone(),
            (ShardVerdict::ShardSkip, Some(source)) if !self.granted => format!(
                "its DDL is skipped once source {source} has executed its own; if that can't happen, `unlock -s {source} --force-remove` ends \
                 the wait"
            ),
            _ => String::new(),
        }
    }
}

impl Shards {
    /// Digest of the reported tables.
    pub fn digest(&self) -> u64 {
        self.report.digest
    }

    /// Whether a report says the same as the stored one.
    pub fn has(&self, report: &ShardReport) -> bool {
        self.report.digest == report.digest && self.open.as_ref().map(|o| &o.request) == report.ddl.as_ref()
    }

    /// The text that a table refers to by number; empty for 0.
    pub(crate) fn text(&self, number: u32) -> &str {
        let index = number.checked_sub(1).and_then(|n| usize::try_from(n).ok());
        index.and_then(|n| self.report.texts.get(n)).map_or("", String::as_str)
    }

    pub(crate) fn image(&self) -> ShardsImage {
        let open = self.open.as_ref();
        ShardsImage {
            held: Some(self.report.clone()),
            ddl: open.map(|o| o.request.clone()),
            serial: self.serial,
            granted: open.is_some_and(|o| o.granted),
            verdict: open.map_or(0, |o| o.verdict.into()),
        }
    }

    /// From a snapshot. The error is a verdict that is not known.
    pub(crate) fn restore(image: ShardsImage) -> Result<Self, i32> {
        let verdict = ShardVerdict::try_from(image.verdict).map_err(|_| image.verdict)?;
        let (serial, granted) = (image.serial, image.granted);
        let open = image.ddl.map(|request| OpenDdl { request, serial, granted, verdict });
        Ok(Self { report: image.held.unwrap_or_default(), open, serial })
    }
}
