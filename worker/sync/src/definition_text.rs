//! The CREATE TABLE statements that `dmctl binlog-schema` shows and accepts.
use dm_proto::error::Code;
use dm_schema::{
    SqlMode, TableName,
    ddl::{DdlKind, UnsupportedFeature, parse},
    format_on_one_line,
};
use dm_worker_core::checkpoint::StoredTables;
use dm_worker_db::failure::Failure;

/// Returns a table's stored definition as a CREATE TABLE statement on one line. The original text is used
/// unless the table has changed since.
pub(crate) fn format_stored_definition(stored: &StoredTables, name: &TableName) -> Result<String, Failure> {
    let Some(table) = stored.tables.iter().find(|t| t.name() == *name) else {
        return Err(Failure::new(
            Code::TargetTableMissing,
            format!("no definition of table {name} is stored in the checkpoint"),
        )
        .workaround(
            "No action is needed: the definition is read from the source when the table's next row change \
             arrives.",
        ));
    };

    let model = table.model()?;
    let mode = SqlMode::from_bits(table.mode);
    let as_created = table.altered.is_empty()
        && table.charset.is_empty()
        && mode == SqlMode::default()
        && check_single_create_table(&table.create, name).is_ok();
    match format_on_one_line(&table.create, mode) {
        Ok(line) if as_created => Ok(line),
        _ => Ok(model.to_create()),
    }
}

/// Checks that the user's text is exactly one CREATE TABLE statement for table `name`. Returns the reason if
/// it is not.
pub(crate) fn check_single_create_table(create: &str, name: &TableName) -> Result<(), String> {
    let statements = parse(create, SqlMode::default(), &name.schema).map_err(|e| e.to_string())?;
    let Some(statement) = statements.first() else { return Err("the text is empty".to_owned()) };
    match (statement.kind, statement.subject()) {
        (DdlKind::CreateTable, Some(subject)) if subject.folded() == name.folded() => Ok(()),
        (DdlKind::CreateTable, Some(subject)) => Err(format!("the statement defines table {subject}")),
        (DdlKind::Unsupported(UnsupportedFeature::MultipleStatements), _) => {
            Err("the text contains more than one statement".to_owned())
        }
        _ => Err("the statement is not a CREATE TABLE with column definitions".to_owned()),
    }
}
