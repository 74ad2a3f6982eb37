//! Sequences of a MariaDB source at a MariaDB target: with their present values, which the stream then moves on.
use dm_dial::Query as _;
use dm_proto::error::{Code, Scope};
use dm_schema::{
    SqlMode, TableName,
    ddl::{self, Sequences},
};
use dm_target::{DdlClass, DdlObject, DdlStep};
use mysql_async::{Conn, Row};

use crate::{
    catalog,
    context::SubtaskContext,
    failure::Failure,
    rules::Rules,
    scan::{QUERY_TIMEOUT, show_create},
    source::connect,
    translation::{SESSION, rename},
};

/// What makes the task's sequences at the target, and gives them their values. It may run again: a value is set, not moved on.
pub async fn steps(context: &SubtaskContext, rules: &Rules) -> Result<Vec<DdlStep>, Failure> {
    let mut conn = connect(&context.source).await?;
    let doing = "list the source's sequences";
    let listed = QUERY_TIMEOUT.query(doing, catalog::list_sequences(&mut conn)).await?;
    let mut steps = Vec::new();
    for source in listed {
        let Some(target) = rules.copied_as(&source)? else { continue };
        let create = show_create(&mut conn, "SEQUENCE", &source.quoted()).await?;
        let create = rename(&create, &source, &target, rules)?;
        let create = create.replacen("CREATE SEQUENCE ", "CREATE SEQUENCE IF NOT EXISTS ", 1);
        let value = format!("INSERT INTO {} VALUES ({})", target.quoted(), state(&mut conn, &source).await?);
        for sql in [create, value] {
            steps.push(DdlStep {
                txn: None,
                ordinal: 0,
                last: true,
                sql: sql.into_bytes(),
                class: DdlClass::Repeatable,
                objects: vec![DdlObject { schema: target.schema.clone(), table: Some(target.table.clone()) }],
                session: SESSION.iter().map(|&s| s.to_owned()).collect(),
                beside: false,
            });
        }
    }
    // A reading connection: how it ends changes nothing.
    drop(conn.disconnect().await);
    Ok(steps)
}

/// A column of the table takes its values from a sequence.
pub fn takes_values(create: &str, source: &TableName) -> bool {
    let parsed = ddl::parse(create, SqlMode::default(), &source.schema);
    parsed.is_ok_and(|all| all.iter().any(|s| s.sequences == Sequences::Default))
}

pub fn no_sequences(source: &TableName, target: &TableName) -> Failure {
    Failure::new(
        Code::LoadFailed,
        format!("columns of {source} take their values from sequences, which the target does not have"),
    )
    .scope(Scope::Downstream)
    .workaround(format!(
        "Please create {target} at the target without these defaults, then execute `resume-task`: rows bring their values."
    ))
}

/// The sequence's only row, as a list of numbers.
async fn state(conn: &mut Conn, name: &TableName) -> Result<String, Failure> {
    let doing = format!("read the value of {name}");
    let sql = format!("SELECT * FROM {}", name.quoted());
    let row: Option<Row> = QUERY_TIMEOUT.query(&doing, conn.query_first(sql)).await?;
    let values: Option<Vec<String>> =
        row.map(|row| (0..row.len()).filter_map(|column| row.get_opt::<String, _>(column)?.ok()).collect());
    values
        .filter(|values| !values.is_empty())
        .map(|values| values.join(", "))
        .ok_or_else(|| Failure::new(Code::LoadFailed, format!("{name} has no value")).scope(Scope::Upstream))
}
