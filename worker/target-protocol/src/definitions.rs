//! Stores the checkpoint's table definitions: one row with all of them, and a row for each table that has
//! changed since.
//!
//! They have a separate meta table, because a target that logs full row images would otherwise write them to
//! its binlog with every checkpoint.

use crate::{
    error::TargetError,
    literal::{self, text_literal},
    names::MetaNames,
    request::Request,
    resume::{CheckpointRow, Definition},
    spec::TargetSpec,
};

/// The `table_name` of the row that holds all definitions. Its `schema_name` is empty.
pub const ALL: &str = "all";
const WINDOWS: &str = "windows";

/// Returns the placeholder for the checkpoint column in which older versions kept the definitions. Those
/// versions fail to parse it, show its text and stop.
pub(crate) fn moved_placeholder(spec: &TargetSpec) -> Vec<u8> {
    let place = format!(
        "{}.{}_definition has them, written by a newer dm-worker: please upgrade this one",
        spec.meta_schema, spec.task
    );
    serde_json::json!({ "tables": place }).to_string().into_bytes()
}

/// Returns whether a checkpoint's `table_schemas` is only the placeholder that points to the definition
/// table.
pub fn definitions_have_moved(schemas: &[u8]) -> bool {
    schemas.starts_with(br#"{"tables":""#)
}

/// Adds statements that replace all definition rows of the source with `schemas` (all table definitions) and
/// `windows` (the binlog ranges whose changes may already be on the target).
pub(crate) fn write_all(
    request: &mut Request,
    spec: &TargetSpec,
    names: &MetaNames,
    schemas: &[u8],
    windows: &str,
) {
    let source = text_literal(&spec.source_id);
    request.record(format!("DELETE FROM {} WHERE `source_id` = {source}", names.definition).as_bytes());

    let row = |table: &str, text: &[u8]| Definition {
        schema: String::new(),
        table: table.to_owned(),
        text: Some(text.to_vec()),
    };
    let mut rows = vec![row(ALL, schemas)];
    if !windows.is_empty() {
        rows.push(row(WINDOWS, windows.as_bytes()));
    }
    write_rows(request, spec, names, &rows);
}

/// Adds statements that store `rows`, or delete those without a text.
pub(crate) fn write_rows(request: &mut Request, spec: &TargetSpec, names: &MetaNames, rows: &[Definition]) {
    let source = text_literal(&spec.source_id);
    let mut sql = Vec::new();
    for Definition { schema, table, text } in rows {
        let schema = text_literal(schema);
        let table = text_literal(table);
        let Some(text) = text else {
            request.record(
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
        request.record(&sql);
    }
}

/// Returns the query for all definition rows of the source.
pub(crate) fn query(spec: &TargetSpec, names: &MetaNames) -> String {
    format!(
        "SELECT `schema_name`, `table_name`, `definition` FROM {} WHERE `source_id` = {}",
        names.definition,
        text_literal(&spec.source_id)
    )
}

/// Fills `checkpoint` from the result of [`query`], unless an older version stored the definitions inline.
pub(crate) fn fill_checkpoint(
    checkpoint: &mut CheckpointRow,
    found: Vec<(String, String, Vec<u8>)>,
) -> Result<(), TargetError> {
    if !definitions_have_moved(&checkpoint.schemas) {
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
        what: "the record of the source's table definitions".to_owned(),
    })?;
    checkpoint.definitions = Some(rows);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inline_definitions_are_not_the_placeholder() {
        for list in
            [&b""[..], br#"{"tables":[]}"#, br#"{"tables":[{"schema":"a"}],"online":[]}"#, b"\x78\x01"]
        {
            assert!(!definitions_have_moved(list), "{list:?}");
        }
        assert!(definitions_have_moved(br#"{"tables":"elsewhere"}"#));
    }
}
