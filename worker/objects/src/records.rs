//! The meta table `<task>_objects`, which records the objects that each source has migrated.
//!
//! Servers print the same object differently. A record therefore pairs the fingerprints of both sides.
use dm_dial::Query as _;
use dm_proto::config::SubtaskConfig;
use dm_schema::{TableName, quote_string};
use dm_target::MetaTable;
use dm_worker_db::connection::BatchQuery;
use mysql_async::{Conn, Result};

use super::{definition::ObjectKey, kind::ObjectKind, problem::Rejection};

const COLUMNS: &str = "`source_id`, `kind`, `schema_name`, `object_name`, `source_hash`, `wanted_hash`, \
    `target_hash`, `error_code`, `error`";
const ROWS_PER_STATEMENT: usize = 200;

/// The last attempt of one source to migrate an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub source_id: String,
    /// The object on the target.
    pub key: ObjectKey,
    /// The fingerprint of the definition as the source prints it.
    pub source_hash: String,
    /// The fingerprint of the translated definition.
    pub wanted_hash: String,
    /// The fingerprint of our copy as the target prints it. Empty until the copy has been read back. After a
    /// rejection, this is the previous copy, if any.
    pub target_hash: String,
    pub rejection: Option<Rejection>,
}

fn table_of(subtask: &SubtaskConfig) -> TableName {
    TableName::new(&subtask.meta_schema, MetaTable::Objects.name(&subtask.task))
}

/// Reads the records of all sources of a task from its target.
pub(crate) async fn read_records(
    target: &mut impl BatchQuery,
    subtask: &SubtaskConfig,
) -> Result<Vec<Record>> {
    read_table(target, &table_of(subtask)).await
}

/// Reads the records of the tasks that have written to the source. After a switch, these show which objects on
/// the target are the originals of the source's objects.
pub(crate) async fn read_opposite_records(source: &mut Conn, subtask: &SubtaskConfig) -> Result<Vec<Record>> {
    let sql = format!(
        "SELECT TABLE_NAME FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = {} AND TABLE_NAME LIKE '%objects' \
         AND COLUMN_NAME = 'wanted_hash' AND PRIVILEGES LIKE '%select%'",
        quote_string(&subtask.meta_schema)
    );

    let mut records = Vec::new();
    for table in source.query::<String, _>(sql).await? {
        records.extend(read_table(source, &TableName::new(&subtask.meta_schema, table)).await?);
    }
    Ok(records)
}

async fn read_table(server: &mut impl BatchQuery, table: &TableName) -> Result<Vec<Record>> {
    type Columns = (String, String, String, String, String, String, String, u16, String);
    let rows: Vec<Columns> = server.query_rows(format!("SELECT {COLUMNS} FROM {table}")).await?;

    let convert =
        |(source_id, kind, schema, name, source_hash, wanted_hash, target_hash, code, message): Columns| {
            let key =
                ObjectKey { kind: ObjectKind::from_keyword(&kind)?, name: TableName::new(schema, name) };
            let rejection = (code != 0).then_some(Rejection { code, message });
            Some(Record { source_id, key, source_hash, wanted_hash, target_hash, rejection })
        };
    Ok(rows.into_iter().filter_map(convert).collect())
}

/// Creates the table unless it exists.
pub(crate) async fn create_table(target: &mut Conn, subtask: &SubtaskConfig) -> Result<()> {
    let sql = format!(
        "CREATE TABLE IF NOT EXISTS {} (`source_id` VARCHAR(191) NOT NULL, `kind` VARCHAR(16) NOT NULL, \
         `schema_name` VARCHAR(64) NOT NULL, `object_name` VARCHAR(64) NOT NULL, `source_hash` VARCHAR(32) NOT NULL, \
         `wanted_hash` VARCHAR(32) NOT NULL, `target_hash` VARCHAR(32) NOT NULL, `error_code` SMALLINT UNSIGNED NOT NULL, \
         `error` TEXT NOT NULL, PRIMARY KEY (`source_id`, `kind`, `schema_name`, `object_name`)) \
         ENGINE=InnoDB DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin",
        table_of(subtask)
    );
    target.query_drop(sql).await
}

/// Inserts or replaces records.
pub(crate) async fn store_records(
    target: &mut Conn,
    subtask: &SubtaskConfig,
    records: &[Record],
) -> Result<()> {
    for batch in records.chunks(ROWS_PER_STATEMENT) {
        let rows = Vec::from_iter(batch.iter().map(row_sql)).join(", ");
        target.query_drop(format!("REPLACE INTO {} ({COLUMNS}) VALUES {rows}", table_of(subtask))).await?;
    }
    Ok(())
}

fn row_sql(record: &Record) -> String {
    let Record { source_id, key, source_hash, wanted_hash, target_hash, rejection } = record;
    let (code, message) = rejection.as_ref().map_or((0, ""), |error| (error.code, &error.message));
    let hashes = [source_hash, wanted_hash, target_hash].map(|hash| quote_string(hash)).join(", ");
    format!("({}, {hashes}, {code}, {})", key_sql(source_id, key), quote_string(message))
}

fn key_sql(source_id: &str, key: &ObjectKey) -> String {
    [source_id, key.kind.keyword(), &key.name.schema, &key.name.table].map(quote_string).join(", ")
}

/// Deletes the subtask's record of an object.
pub(crate) async fn delete_record(target: &mut Conn, subtask: &SubtaskConfig, key: &ObjectKey) -> Result<()> {
    let table = table_of(subtask);
    let key = key_sql(&subtask.source_id, key);
    let sql =
        format!("DELETE FROM {table} WHERE (`source_id`, `kind`, `schema_name`, `object_name`) = ({key})");
    target.query_drop(sql).await
}
