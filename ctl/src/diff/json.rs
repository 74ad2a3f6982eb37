//! The JSON document of a diff. Unlike in DM's responses, counts are numbers.

use super::{DiffReport, object_state_name, state_name, waiting_reason};
use crate::failure::Failure;
use crate::jsonpb::format_struct;
use crate::terminal::escape_controls_in_json;
use dm_proto::pb::{DiffColumn, DiffMode, DiffObject, DiffRow, DiffRowKind, DiffStage, DiffTable, DiffValue};
use serde_json::{Value, json};

/// Formats `report`. `result` is false if the command has failed, and `message` then holds the error.
pub(crate) fn format_report(report: &DiffReport, result: bool, message: &str) -> Result<String, Failure> {
    let response = &report.response;
    let totals = report.totals();
    let objects = report.object_totals();
    let mode = match response.mode() {
        DiffMode::DiffCompare => "compare",
        DiffMode::DiffRepair => "repair",
        DiffMode::DiffFixSql => "fix-sql",
    };
    let stage = match response.stage() {
        DiffStage::DiffNone => "none",
        DiffStage::DiffRunning => "running",
        DiffStage::DiffFinished => "finished",
        DiffStage::DiffStopped => "stopped",
        DiffStage::DiffFailed => "failed",
    };

    let mut document = json!({
        "result": result,
        "msg": message,
        "task": report.scope.task,
        "id": response.id,
        "mode": mode,
        "stage": stage,
        "state": state_name(report.state()),
        "waiting": response.sources.iter().filter_map(waiting_reason).collect::<Vec<_>>(),
        "selectedTables": report.scope.tables,
        "rows": totals.rows,
        "missing": totals.missing,
        "extra": totals.extra,
        "different": totals.different,
        "notCompared": totals.not_compared,
        "repaired": totals.repaired,
        "checksumRows": response.sources.iter().map(|source| source.checksum_rows).sum::<u64>(),
        "objects": objects.all,
        "objectsDifferent": objects.different,
        "objectsNotCompared": objects.not_compared,
        "objectDifferences": report.unequal_objects().map(object_json).collect::<Value>(),
    });
    document["tables"] = response.tables.iter().map(table_json).collect();
    Ok(escape_controls_in_json(&format_struct(&document)?))
}

fn object_json((source, object): (&str, &DiffObject)) -> Value {
    json!({
        "source": source,
        "kind": object.kind,
        "name": object.name,
        "state": object_state_name(object.state()),
        "reason": object.reason,
    })
}

fn table_json(table: &DiffTable) -> Value {
    json!({
        "table": table.table,
        "sourceTables": table.source_tables,
        "sources": table.sources,
        "state": state_name(table.state()),
        "reason": table.reason,
        "rows": table.rows,
        "missing": table.missing,
        "extra": table.extra,
        "different": table.different,
        "notCompared": table.not_compared,
        "repaired": table.repaired,
        "definitionDifferences": table.definition_differences,
        "otherOwners": table.other_owners,
        "notes": table.notes,
        "samples": table.samples.iter().map(row_json).collect::<Value>(),
    })
}

fn row_json(row: &DiffRow) -> Value {
    let kind = match row.kind() {
        DiffRowKind::DiffRowDifferent => "different",
        DiffRowKind::DiffRowMissing => "missing",
        DiffRowKind::DiffRowExtra => "extra",
    };
    let columns: Value = row.columns.iter().map(column_json).collect();
    json!({ "kind": kind, "count": row.count, "columns": columns })
}

fn column_json(column: &DiffColumn) -> Value {
    json!({
        "name": column.name,
        "key": column.key,
        "differs": column.differs,
        "source": column.source.as_ref().map(value_json),
        "target": column.target.as_ref().map(value_json),
    })
}

fn value_json(value: &DiffValue) -> Value {
    json!({
        "null": value.null,
        "text": value.text,
        "hex": value.hex,
        "omittedBefore": value.omitted_before,
        "omittedAfter": value.omitted_after,
    })
}
