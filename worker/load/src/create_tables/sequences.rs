//! Copies sequences and their current values from MariaDB to MariaDB. Replication advances them afterwards.
use dm_dial::Query as _;
use dm_proto::error::{Code, Scope};
use dm_schema::{
    SqlMode, TableName,
    ddl::{self, SequenceUse},
};
use dm_target::{DdlClass, DdlObject, DdlStep};
use dm_worker_core::{
    context::SubtaskContext,
    rules::Rules,
    translation::{DEFINITION_SESSION, rename_definition},
};
use dm_worker_db::{catalog, failure::Failure, source::connect};
use dm_worker_scan::{QUERY_TIMEOUT, show_create};
use mysql_async::{Conn, Row};

/// Builds the DDL steps that create the task's sequences on the target and set their values. The steps are
/// idempotent.
pub(super) async fn build_steps(context: &SubtaskContext, rules: &Rules) -> Result<Vec<DdlStep>, Failure> {
    let mut conn = connect(&context.source).await?;
    let message = "cannot list the sequences on the source";
    let listed = QUERY_TIMEOUT.query(message, catalog::list_sequences(&mut conn)).await?;

    let mut steps = Vec::new();
    for source in listed {
        let Some(target) = rules.load_target_of(&source)? else { continue };
        let create = show_create(&mut conn, "SEQUENCE", &source.quoted()).await?;
        let create = rename_definition(&create, &source, &target, rules)?;
        let create = create.replacen("CREATE SEQUENCE ", "CREATE SEQUENCE IF NOT EXISTS ", 1);
        let row = read_sequence_row(&mut conn, &source).await?;
        let value = format!("INSERT INTO {} VALUES ({row})", target.quoted());

        for sql in [create, value] {
            steps.push(DdlStep {
                txn: None,
                ordinal: 0,
                last: true,
                sql: sql.into_bytes(),
                class: DdlClass::Repeatable,
                objects: vec![DdlObject { schema: target.schema.clone(), table: Some(target.table.clone()) }],
                session: DEFINITION_SESSION.iter().map(|&s| s.to_owned()).collect(),
                concurrent: false,
            });
        }
    }

    // The connection only read, so an error on disconnect does not matter.
    drop(conn.disconnect().await);
    Ok(steps)
}

/// Returns whether a column default in the table definition uses a sequence.
pub(super) fn has_sequence_default(create: &str, source: &TableName) -> bool {
    let parsed = ddl::parse(create, SqlMode::default(), &source.schema);
    parsed.is_ok_and(|all| all.iter().any(|s| s.sequences == SequenceUse::Default))
}

/// Returns the failure for a table that uses sequences when the target has none.
pub(super) fn sequences_unsupported_error(source: &TableName, target: &TableName) -> Failure {
    Failure::new(
        Code::LoadFailed,
        format!(
            "cannot copy table {source}: its column defaults use sequences, which the target does not support"
        ),
    )
    .scope(Scope::Downstream)
    .workaround(format!(
        "Create {target} on the target without these defaults, then run `resume-task`. The migrated rows \
         include their values."
    ))
}

/// Reads the only row of a sequence, as a comma-separated list of numbers.
async fn read_sequence_row(conn: &mut Conn, name: &TableName) -> Result<String, Failure> {
    let message = format!("cannot read sequence {name} from the source");
    let sql = format!("SELECT * FROM {}", name.quoted());
    let row: Option<Row> = QUERY_TIMEOUT.query(&message, conn.query_first(sql)).await?;

    let mut values: Vec<String> = Vec::new();
    if let Some(row) = row {
        values.extend((0..row.len()).filter_map(|column| row.get_opt::<String, _>(column)?.ok()));
    }
    if values.is_empty() {
        let message = format!("the source returned no value for sequence {name}");
        return Err(Failure::new(Code::LoadFailed, message).scope(Scope::Upstream));
    }
    Ok(values.join(", "))
}
