//! `query-status` as a table.

use dm_proto::pb::{
    ProcessError, ProcessResult, QueryStatusListResponse, SubTaskStatus, TableLoadStatus,
    sub_task_status::Status,
};

use super::{Table, format_text};
use crate::terminal::Screen;

/// Formats the status in DM's columns: one row per subtask, then one per table that is still being loaded.
pub(crate) fn format_status(response: &QueryStatusListResponse, screen: &Screen) -> String {
    let mut tasks =
        Table::new(&["TASK", "SOURCE", "WORKER", "STAGE", "UNIT", "DONE", "RATE", "LEFT", "BEHIND", "NOTE"]);
    let mut tables = Table::new(&["SOURCE", "TABLE", "ROWS", "OF", "DONE", "RATE", "LEFT"]);
    for source in &response.sources {
        let source_status = source.source_status.as_ref();
        let (id, worker) = source_status.map_or(("", ""), |s| (s.source.as_str(), s.worker.as_str()));
        for subtask in &source.sub_task_status {
            tasks.push(subtask_row(subtask, id, worker, &source.msg));
            if let Some(Status::Load(load)) = &subtask.status {
                for table in load.tables.iter().filter(|table| !table.finished) {
                    tables.push(table_progress_row(id, table));
                }
            }
        }
        if source.sub_task_status.is_empty() {
            // The note is the last column.
            let mut row = vec![String::new(), id.to_owned(), worker.to_owned()];
            row.resize(tasks.titles.len() - 1, String::new());
            row.push(source.msg.clone());
            tasks.push(row);
        }
    }

    let mut out = if response.msg.is_empty() {
        String::new()
    } else {
        format!("{}\n", format_text(&response.msg, screen))
    };
    if !tasks.rows.is_empty() {
        out.push_str(&tasks.render(screen));
    }
    if !tables.rows.is_empty() {
        out.push('\n');
        out.push_str(&tables.render(screen));
    }
    out.trim_end().to_owned()
}

/// Returns the cells of the status table for one subtask. `message` is the response's message for its source.
fn subtask_row(subtask: &SubTaskStatus, source: &str, worker: &str, message: &str) -> Vec<String> {
    let mut done = String::new();
    let mut rate = String::new();
    let mut left = String::new();
    let mut behind = String::new();
    match &subtask.status {
        Some(Status::Load(load)) => {
            done = load.progress.clone();
            rate = format!("{} rows/s", load.rows_per_second);
            left = format_duration(load.eta_seconds);
        }
        Some(Status::Dump(dump)) => {
            done = dump.progress.clone();
            rate = format!("{} B/s", dump.bps);
        }
        Some(Status::Sync(sync)) => {
            rate = format!("{} rows/s", sync.recent_rps);
            behind = if sync.synced {
                "0 s".to_owned()
            } else {
                format_duration(sync.seconds_behind_master.max(1))
            };
        }
        Some(Status::Msg(_) | Status::Check(_)) | None => {}
    }

    let finding = subtask.findings.first().map(format_error).unwrap_or_default();
    let notes = [
        format_first_error(subtask.result.as_ref()),
        describe_shard_wait(subtask),
        message.to_owned(),
        finding,
        describe_slowness(subtask),
        describe_unsynced(subtask),
    ];
    let note = notes.into_iter().find(|note| !note.is_empty()).unwrap_or_default();

    let cells = [&subtask.name, source, worker, subtask.stage().as_str_name(), subtask.unit().as_str_name()];
    let cells = cells.into_iter().map(str::to_owned);
    cells.chain([done, rate, left, behind, note]).collect()
}

/// Formats the first error of `result`, or returns an empty string if there is none.
fn format_first_error(result: Option<&ProcessResult>) -> String {
    result.and_then(|result| result.errors.first()).map(format_error).unwrap_or_default()
}

/// Formats the code, message, cause and workaround of an error as one line.
fn format_error(error: &ProcessError) -> String {
    let parts = [&error.message, &error.raw_cause, &error.workaround].map(|part| part.trim_end_matches('.'));
    let parts: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty()).collect();
    format!("{}: {}", error.err_code, parts.join(". "))
}

fn describe_slowness(subtask: &SubTaskStatus) -> String {
    match &subtask.status {
        Some(Status::Load(load)) if !load.throttled.is_empty() => format!("throttled: {}", load.throttled),
        Some(Status::Load(load)) => load.slow_link.clone(),
        Some(Status::Sync(sync)) => sync.slow_tables.join("; "),
        _ => String::new(),
    }
}

fn describe_unsynced(subtask: &SubTaskStatus) -> String {
    match &subtask.status {
        Some(Status::Sync(sync)) if !sync.unsynced_reason.is_empty() => {
            format!("not synced: {}", sync.unsynced_reason)
        }
        _ => String::new(),
    }
}

/// Describes the shard DDL lock or conflict that blocks a subtask, or returns an empty string if there is
/// none.
fn describe_shard_wait(subtask: &SubTaskStatus) -> String {
    let Some(Status::Sync(sync)) = &subtask.status else { return String::new() };
    match subtask.unresolved_ddl_lock_id.as_str() {
        "" => sync.conflict_msg.clone(),
        lock => {
            let wait = format!("waiting for shards at lock {lock} with {}", sync.blocking_dd_ls.join("; "));
            if sync.conflict_msg.is_empty() { wait } else { format!("{wait}: {}", sync.conflict_msg) }
        }
    }
}

fn table_progress_row(source: &str, table: &TableLoadStatus) -> Vec<String> {
    let percent = table.rows_done as f64 * 100.0 / table.rows_total.max(1) as f64;
    vec![
        source.to_owned(),
        table.table.clone(),
        table.rows_done.to_string(),
        table.rows_total.to_string(),
        format!("{:.1} %", percent.min(99.9)),
        format!("{} rows/s", table.rows_per_second),
        format_duration(table.eta_seconds),
    ]
}

/// Formats seconds as `75 s`, `12 min` or `5 h 12 min`. Returns an empty string unless they are positive.
fn format_duration(seconds: i64) -> String {
    match seconds {
        ..=0 => String::new(),
        1..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        _ => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
    }
}

#[cfg(test)]
mod tests {
    use dm_proto::pb::{
        LoadStatus, ProcessError, QueryStatusResponse, SourceStatus, Stage, SyncStatus, UnitType,
    };

    use super::*;

    #[test]
    fn the_status_shows_progress_and_lag() {
        let subtask = |name: &str, unit: UnitType, status| SubTaskStatus {
            name: name.to_owned(),
            stage: Stage::Running.into(),
            unit: unit.into(),
            status: Some(status),
            ..Default::default()
        };
        let table = TableLoadStatus {
            table: "`d`.`t`".into(),
            rows_done: 250,
            rows_total: 1000,
            rows_per_second: 50,
            eta_seconds: 15,
            ..Default::default()
        };
        let load = LoadStatus {
            progress: "25.00 %".into(),
            rows_per_second: 50,
            eta_seconds: 150,
            tables: vec![table],
            ..Default::default()
        };
        let sync = SyncStatus { recent_rps: 7, seconds_behind_master: 8000, ..Default::default() };
        let source = QueryStatusResponse {
            result: true,
            source_status: Some(SourceStatus {
                source: "s1".into(),
                worker: "w1".into(),
                ..Default::default()
            }),
            sub_task_status: vec![
                subtask("copy", UnitType::Load, Status::Load(load)),
                subtask("follow", UnitType::Sync, Status::Sync(sync)),
            ],
            ..Default::default()
        };
        let response = QueryStatusListResponse { result: true, sources: vec![source], ..Default::default() };
        assert_eq!(
            format_status(&response, &Screen::PIPE),
            "TASK    SOURCE  WORKER  STAGE    UNIT  DONE     RATE       LEFT   BEHIND\n\
             copy    s1      w1      Running  Load  25.00 %  50 rows/s  2 min\n\
             follow  s1      w1      Running  Sync           7 rows/s          2 h 13 min\n\n\
             SOURCE  TABLE    ROWS  OF    DONE    RATE       LEFT\n\
             s1      `d`.`t`  250   1000  25.0 %  50 rows/s  15 s"
        );
    }

    #[test]
    fn the_note_names_the_limit_that_throttles_a_load() {
        let load = LoadStatus { throttled: "a replica lags".into(), ..Default::default() };
        let subtask = SubTaskStatus { status: Some(Status::Load(load)), ..Default::default() };
        assert_eq!(super::subtask_row(&subtask, "s", "w", "").last().unwrap(), "throttled: a replica lags");
    }

    #[test]
    fn the_note_explains_why_a_subtask_is_blocked() {
        let error = ProcessError {
            err_code: 10006,
            message: "execute \"x\"".into(),
            raw_cause: "Error 1054 (42S22): Unknown column 'c'".into(),
            workaround: "Please add it.".into(),
            ..Default::default()
        };
        let result = ProcessResult { errors: vec![error], ..Default::default() };
        assert_eq!(
            super::format_first_error(Some(&result)),
            "10006: execute \"x\". Error 1054 (42S22): Unknown column 'c'. Please add it"
        );
        let sync = SyncStatus {
            blocking_dd_ls: vec!["ALTER".into()],
            conflict_msg: "s2 has not had it".into(),
            ..Default::default()
        };
        let subtask = SubTaskStatus {
            unresolved_ddl_lock_id: "t-`d`.`t`".into(),
            status: Some(Status::Sync(sync)),
            ..Default::default()
        };
        assert_eq!(
            describe_shard_wait(&subtask),
            "waiting for shards at lock t-`d`.`t` with ALTER: s2 has not had it"
        );
    }
}
