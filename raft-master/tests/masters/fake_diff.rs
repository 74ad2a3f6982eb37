//! The diffs of a scripted worker.
use dm_proto::{
    pb::{DiffProgress, DiffStage, DiffTable, DiffTableState, Verification},
    worker::{DesiredDiff, DiffDetailsRequest, DiffDetailsResponse},
};

#[derive(Default)]
pub(crate) struct DiffScript {
    /// The diffs with this or a lower id have finished.
    pub finished_up_to: u64,
    /// The id in the reports, as if the worker had not received a later diff.
    pub outdated_id: Option<u64>,
    pub tables: Vec<DiffTable>,
    /// Whether the details lack the tables that the totals count.
    pub loses_tables: bool,
    pub verification: Option<Verification>,
}

impl DiffScript {
    pub(crate) fn progress(&self, diff: &DesiredDiff) -> DiffProgress {
        let id = self.outdated_id.unwrap_or(diff.id);
        let stage = match (id <= self.finished_up_to, diff.stopped) {
            (true, _) => DiffStage::DiffFinished,
            (false, true) => DiffStage::DiffStopped,
            (false, false) => DiffStage::DiffRunning,
        };
        let count = |state| self.tables.iter().filter(|table| table.state() == state).count() as u64;
        DiffProgress {
            id,
            stage: stage.into(),
            tables: self.tables.len() as u64,
            tables_equal: count(DiffTableState::DiffTableEqual),
            tables_different: count(DiffTableState::DiffTableDifferent),
            ..Default::default()
        }
    }

    /// Returns the tables, or a page of a script that has two pages.
    pub(crate) fn details(&self, diff: &DesiredDiff, request: &DiffDetailsRequest) -> DiffDetailsResponse {
        if let Some(page) = request.sql_page {
            let sql = format!("-- {} {page}", request.source_id);
            return DiffDetailsResponse { sql, next_sql_page: u64::from(page == 0), ..Default::default() };
        }
        let mut tables = if self.loses_tables { Vec::new() } else { self.tables.clone() };
        tables.iter_mut().filter(|_| !request.samples).for_each(|table| table.samples.clear());
        DiffDetailsResponse { progress: Some(self.progress(diff)), tables, ..Default::default() }
    }
}
