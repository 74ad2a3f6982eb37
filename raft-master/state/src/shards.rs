//! The workers' reports on the shards of merged tables.
//!
//! One source at a time has the turn to alter a target table. Its worker decides which parts of the DDL to
//! execute, based on the definitions of all other shards. Those definitions cannot change meanwhile, because
//! no other source has the turn.
use dm_proto::{
    raft::ShardsImage,
    worker::{ShardDdl, ShardPause, ShardReport, ShardTable, ShardVerdict},
};

/// The first cluster version that supports merging shards.
pub const SHARDS_SINCE: u64 = 6;

/// A worker's report on the merged tables of one subtask.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shards {
    /// The last complete report, without its DDL.
    pub(crate) report: ShardReport,
    /// The DDL at which the subtask is blocked, if any.
    pub(crate) open: Option<PendingDdl>,
    /// The serial of the last DDL that the subtask reached.
    pub(crate) serial: u64,
}

/// The DDL at which a subtask is blocked until it may alter the target table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PendingDdl {
    pub request: ShardDdl,
    /// Increases with every DDL that any subtask reaches.
    pub serial: u64,
    /// Whether this source has the exclusive right to alter the target table.
    pub granted: bool,
    /// The operator's decision to execute or skip the DDL, or `ShardOpen` if there is none.
    pub verdict: ShardVerdict,
}

/// The schema and the name of a target table, in lower case.
pub(crate) type TargetKey = (String, String);

/// Returns a case-insensitive key for a target table.
pub(crate) fn target_key(schema: &str, table: &str) -> TargetKey {
    (schema.to_lowercase(), table.to_lowercase())
}

impl PendingDdl {
    pub(crate) fn target_key(&self) -> TargetKey {
        target_key(&self.request.target_schema, &self.request.target_table)
    }

    /// Returns the pause of the other sources' writes that the DDL needs, if any.
    pub(crate) fn pause(&self) -> Option<ShardPause> {
        if self.request.pause_round == 0 {
            return None;
        }
        Some(ShardPause {
            target_schema: self.request.target_schema.clone(),
            target_table: self.request.target_table.clone(),
            since: self.serial,
            round: self.request.pause_round,
            ddl: self.request.ddl.clone(),
        })
    }

    /// Returns whether the DDL is on the source table `table`.
    pub(crate) fn applies_to(&self, table: &ShardTable) -> bool {
        self.request.schema == table.schema && self.request.table == table.table
    }

    /// Returns why the DDL waits for other shards or for the operator, or an empty string if it does not.
    /// `executing_source` is the source that was told to execute its DDL on the same table first.
    pub(crate) fn wait_reason(&self, executing_source: Option<&str>) -> String {
        match (self.verdict, executing_source) {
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
    /// Returns the digest of the reported tables.
    pub fn digest(&self) -> u64 {
        self.report.digest
    }

    /// Returns whether `report` has the same tables and pending DDL as the stored report.
    pub fn matches_report(&self, report: &ShardReport) -> bool {
        self.report.digest == report.digest && self.open.as_ref().map(|o| &o.request) == report.ddl.as_ref()
    }

    /// Returns an entry of the report's string table by its 1-based number, or an empty string for 0.
    pub(crate) fn text(&self, number: u32) -> &str {
        let index = number.checked_sub(1).and_then(|n| usize::try_from(n).ok());
        index.and_then(|n| self.report.texts.get(n)).map_or("", String::as_str)
    }

    pub(crate) fn to_image(&self) -> ShardsImage {
        let open = self.open.as_ref();
        ShardsImage {
            held: Some(self.report.clone()),
            ddl: open.map(|o| o.request.clone()),
            serial: self.serial,
            granted: open.is_some_and(|o| o.granted),
            verdict: open.map_or(0, |o| o.verdict.into()),
        }
    }

    /// Rebuilds the report from a snapshot. The error is the number of an unknown verdict.
    pub(crate) fn restore(image: ShardsImage) -> Result<Self, i32> {
        let verdict = ShardVerdict::try_from(image.verdict).map_err(|_| image.verdict)?;
        let serial = image.serial;
        let open = image.ddl.map(|request| PendingDdl { request, serial, granted: image.granted, verdict });
        Ok(Self { report: image.held.unwrap_or_default(), open, serial })
    }
}
