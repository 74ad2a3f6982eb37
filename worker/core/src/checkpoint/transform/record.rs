//! The record in which the checkpoint stores a task's `transform`.
use std::collections::BTreeMap;

use dm_dial::Query as _;
use dm_proto::{
    config::{Latin1Choice, SubtaskConfig, TableTransform, TransformConfig},
    error::{Code, Scope},
};
use dm_schema::quote_string;
use dm_target::{MetaTable, TRANSFORM_ROW};
use dm_worker_db::{
    connection::none_if_missing,
    failure::{Failure, from_mysql},
};
use mysql_async::Conn;
use serde::Deserialize;
use serde_json::{Value, json};

/// The rules by which the target's tables were copied.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct StoredTransform {
    /// The rules that the task has last run with.
    pub rules: TransformConfig,
    /// The entries with which tables were copied that the task no longer migrates, if they differ from those in `rules`.
    /// An entry without rules records a plain copy.
    pub retired: Vec<TableTransform>,
    /// Whether an entry has applied only to the table that is spelled in the same case. It is false without entries.
    pub case_sensitive: bool,
}

/// The stored form. The field names are part of the checkpoint format.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Record {
    /// The `transform` block of a task file.
    rules: Value,
    retired: Vec<RetiredRecord>,
    #[serde(default)]
    case_sensitive: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RetiredRecord {
    schema: String,
    table: String,
    alter: Vec<String>,
    excluded: Vec<String>,
    condition: Option<String>,
    latin1: BTreeMap<String, Latin1Choice>,
}

impl StoredTransform {
    /// Parses the record. A checkpoint without one belongs to a task without rules.
    pub(super) fn parse(stored: Option<&[u8]>) -> Result<Self, Failure> {
        let Some(stored) = stored else { return Ok(Self::default()) };
        let broken = |cause: String| {
            Failure::new(
                Code::CheckpointBroken,
                "cannot parse the `transform` that is stored in the checkpoint",
            )
            .cause(cause)
        };

        let record: Record = serde_json::from_slice(stored).map_err(|error| broken(error.to_string()))?;
        let to_entry = |RetiredRecord { schema, table, alter, excluded, condition, latin1 }| TableTransform {
            schema,
            table,
            alter,
            excluded_columns: excluded,
            condition,
            latin1,
        };
        Ok(Self {
            rules: TransformConfig::from_value(&record.rules)
                .map_err(|error| broken(error.message.clone()))?,
            retired: record.retired.into_iter().map(to_entry).collect(),
            case_sensitive: record.case_sensitive,
        })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let to_record = |entry: &TableTransform| {
            json!({
                "schema": entry.schema,
                "table": entry.table,
                "alter": entry.alter,
                "excluded": entry.excluded_columns,
                "condition": entry.condition,
                "latin1": entry.latin1,
            })
        };
        let retired = Vec::from_iter(self.retired.iter().map(to_record));
        json!({"rules": self.rules.to_value(), "retired": retired, "case_sensitive": self.case_sensitive})
            .to_string()
            .into_bytes()
    }
}

/// Reads the record without a takeover. Returns `None` if the subtask has never had rules.
pub async fn read_stored_transform(
    target: &mut Conn,
    subtask: &SubtaskConfig,
) -> Result<Option<Vec<u8>>, Failure> {
    let sql = format!(
        "SELECT `table_schemas` FROM {} WHERE `source_id` = {} AND `stream` = {TRANSFORM_ROW}",
        MetaTable::Checkpoint.quoted(&subtask.meta_schema, &subtask.task),
        quote_string(&subtask.source_id)
    );
    none_if_missing(target.query_first(sql).await).map(Option::flatten).map_err(|error| {
        from_mysql(&error, Scope::Downstream, "cannot read the task's checkpoint from the target")
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// Records that are stored on targets must stay readable.
    #[test]
    fn the_stored_form_is_stable() {
        let golden = concat!(
            r#"{"rules":{"charset":"utf8mb4","collation":"utf8mb4_bin","latin1":"convert","tables":[{"schema":"d","#,
            r#""table":"t","alter":["MODIFY a BIGINT"],"exclude-columns":["b"],"where":"c = 1","latin1":{"e":"utf8"}}]},"#,
            r#""retired":[{"schema":"d","table":"old","alter":[],"excluded":["b"],"condition":null,"latin1":{}}],"#,
            r#""case_sensitive":true}"#
        );
        let stored = StoredTransform::parse(Some(golden.as_bytes())).unwrap();
        assert_eq!(stored.rules.tables[0].condition.as_deref(), Some("c = 1"));
        assert_eq!(String::from_utf8(stored.encode()).unwrap(), golden);
        assert!(StoredTransform::parse(Some(b"")).is_err());
    }
}
