//! Parses the table definitions that a server has printed.
use dm_proto::error::Code;
use dm_schema::{SqlMode, TableDefaults, TableModel, TableName};
use dm_worker_db::failure::Failure;

/// Parses the output of `SHOW CREATE TABLE` into a table model.
pub fn parse_definition(create: &str, source: &TableName) -> Result<TableModel, Failure> {
    TableModel::parse_create(create, SqlMode::default(), &source.schema, &TableDefaults::default()).map_err(
        |e| {
            Failure::new(
                Code::LoadFailed,
                format!("cannot parse the definition of table {}: {e}", source.quoted()),
            )
            .workaround(
                "Exclude the table with block-allow-list, or report a bug with the output of `SHOW \
                     CREATE TABLE`.",
            )
        },
    )
}
