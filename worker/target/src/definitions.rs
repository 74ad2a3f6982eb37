//! Definitions of tables, which belong to the checkpoint and have a table of their own: one text of all of them, and a row for
//! each that has changed since. A server that logs whole rows would write them to its binlog with every checkpoint otherwise.

use crate::error::TargetError;
use crate::literal::{self, text_string};
use crate::names::Names;
use crate::packet::Packet;
use crate::resume::{CheckpointRow, Definition};
use crate::spec::TargetSpec;

/// `table_name` of the rows that are no table's; the schema of these is empty.
pub const ALL: &str = "all";
const WINDOWS: &str = "windows";

/// Stands where versions before this table kept the definitions. They take it for a damaged list, show it, and stop.
pub(crate) fn mark(spec: &TargetSpec) -> Vec<u8> {
    let place = format!(
        "{}.{}_definition has them, written by a newer dm-worker: please upgrade this one",
        spec.meta_schema, spec.task
    );
    serde_json::json!({ "tables": place }).to_string().into_bytes()
}

/// Whether `table_schemas` of a checkpoint only says that the definitions are in their own table.
pub fn has_moved(schemas: &[u8]) -> bool {
    schemas.starts_with(br#"{"tables":""#)
}

/// Replaces all rows of the source.
pub(crate) fn write_all(
    packet: &mut Packet,
    spec: &TargetSpec,
    names: &Names,
    schemas: &[u8],
    windows: &str,
) {
    let source = text_string(&spec.source_id);
    packet.record(format!("DELETE FROM {} WHERE `source_id` = {source}", names.definition).as_bytes());
    let row = |table: &str, text: &[u8]| Definition {
        schema: String::new(),
        table: table.to_owned(),
        text: Some(text.to_vec()),
    };
    let mut rows = vec![row(ALL, schemas)];
    if !windows.is_empty() {
        rows.push(row(WINDOWS, windows.as_bytes()));
    }
    write(packet, spec, names, &rows);
}

/// Writes some rows.
pub(crate) fn write(packet: &mut Packet, spec: &TargetSpec, names: &Names, rows: &[Definition]) {
    let source = text_string(&spec.source_id);
    let mut sql = Vec::new();
    for Definition { schema, table, text } in rows {
        let (schema, table) = (text_string(schema), text_string(table));
        let Some(text) = text else {
            packet.record(
                format!(
                    "DELETE FROM {} WHERE `source_id` = {source} AND `schema_name` = {schema} AND `table_name` = {table}",
                    names.definition
                )
                .as_bytes(),
            );
            continue;
        };
        if sql.is_empty() {
            let columns = "`source_id`, `schema_name`, `table_name`, `definition`";
            sql.extend_from_slice(
                format!("REPLACE INTO {} ({columns}) VALUES ", names.definition).as_bytes(),
            );
        } else {
            sql.extend_from_slice(b", ");
        }
        sql.extend_from_slice(format!("({source}, {schema}, {table}, ").as_bytes());
        literal::blob(&mut sql, text);
        sql.push(b')');
    }
    if !sql.is_empty() {
        packet.record(&sql);
    }
}

pub(crate) fn query(spec: &TargetSpec, names: &Names) -> String {
    format!(
        "SELECT `schema_name`, `table_name`, `definition` FROM {} WHERE `source_id` = {}",
        names.definition,
        text_string(&spec.source_id)
    )
}

/// Adds to the checkpoint what that query has found.
pub(crate) fn complete(
    checkpoint: &mut CheckpointRow,
    found: Vec<(String, String, Vec<u8>)>,
) -> Result<(), TargetError> {
    if !has_moved(&checkpoint.schemas) {
        return Ok(());
    }
    let mut all = None;
    let mut rows = Vec::with_capacity(found.len());
    for (schema, table, text) in found {
        match (schema.as_str(), table.as_str()) {
            ("", ALL) => all = Some(text),
            ("", WINDOWS) => checkpoint.windows = String::from_utf8_lossy(&text).into_owned(),
            _ => rows.push(Definition { schema, table, text: Some(text) }),
        }
    }
    checkpoint.schemas = all.ok_or_else(|| TargetError::MetaMissing {
        what: "the definitions of the source's tables".to_owned(),
    })?;
    checkpoint.definitions = Some(rows);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_of_older_versions_are_no_mark() {
        for list in
            [&b""[..], br#"{"tables":[]}"#, br#"{"tables":[{"schema":"a"}],"online":[]}"#, b"\x78\x01"]
        {
            assert!(!has_moved(list), "{list:?}");
        }
        assert!(has_moved(br#"{"tables":"elsewhere"}"#));
    }
}
