use dm_binlog::{BinlogPosition, Flavor};
use dm_proto::config::TaskConfig;
use dm_schema::{
    Dialect, SqlMode, TableDefaults, TableModel, TableName, collation::KnownCollations, ddl::parse,
};
use dm_target::{Profile, TxnId};

use super::event::decide;
use crate::{
    checkpoint::stored::StoredTables,
    rules::Rules,
    source::SourceIdentity,
    tables::catalog::Catalog,
    target::Contents,
    transaction::{
        assembler::{Statement, Transaction},
        location::Location,
        statement::SessionVariables,
    },
    unit::sync::ddl::{
        facts::{Answers, Facts, Question, Stop},
        plan::Plan,
    },
};

/// Plans one statement of a source with this version, using the given query results.
fn decided(sql: &str, version: &str, cache: &Answers) -> Result<Plan, Stop> {
    let task = "name: t\ntask-mode: all\ntarget-database:\n  host: h\n  port: 1\n  user: u\nmysql-instances:\n  - source-id: s\n";
    let rules = Rules::new(&TaskConfig::parse(task).unwrap().subtasks[0]).unwrap();
    let catalog = Catalog::new(rules, Vec::new(), false, StoredTables::default());
    let facts = Facts {
        catalog: &catalog,
        source: &SourceIdentity::of([("version".to_owned(), version.to_owned())]),
        dialect: &Dialect::between(Flavor::MySql, Flavor::MySql, KnownCollations::default()),
        target: &Profile::default(),
        task_time_zone: None,
        answers: cache,
    };
    let statement = Statement {
        sql: sql.to_owned(),
        schema: "d".to_owned(),
        statements: parse(sql, SqlMode::default(), "d").unwrap(),
        sql_mode: SqlMode::default(),
        timestamp: 1,
        microseconds: 0,
        time_zone: None,
        explicit_timestamps: None,
        variables: SessionVariables::default(),
        effective: false,
        garbled: false,
        error_code: 0,
        printed: None,
    };
    let end = BinlogPosition { file: "bin.000001".to_owned(), pos: 400 };
    let mut transaction = Transaction::default();
    transaction.end.clone_from(&end);
    decide(&facts, &TxnId::Position { generation: 1, end }, &statement, &transaction).map_err(|error| {
        match error {
            Stop::Refuse(failure) => Location::of(&transaction).locate(*failure).into(),
            missing => missing,
        }
    })
}

fn table(create: &str) -> TableModel {
    TableModel::parse_create(create, SqlMode::default(), "d", &TableDefaults::default()).unwrap()
}

fn t() -> TableName {
    TableName::new("d", "t")
}

fn question(result: Result<Plan, Stop>) -> Question {
    match result {
        Err(Stop::Ask(question)) => question,
        other => panic!("{other:?}"),
    }
}

fn refusal(result: Result<Plan, Stop>) -> String {
    match result {
        Err(Stop::Refuse(failure)) => failure.error.message.clone(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_plain_alter_table_needs_only_the_definition_on_the_target() {
    // The table may have stored generated columns, which a copy would compute again.
    let sql = "ALTER TABLE t ADD v INT";
    let mut cache = Answers::default();
    assert_eq!(question(decided(sql, "8.0.36", &cache)), Question::TargetTable(t()));
    cache.target_tables.insert(t(), Some(table("CREATE TABLE t (id INT PRIMARY KEY)")));
    let plan = decided(sql, "8.0.36", &cache).unwrap();
    assert_eq!((plan.steps.len(), plan.notes.len()), (1, 0));
}

#[test]
fn a_plain_create_or_drop_needs_no_query() {
    for sql in ["DROP TABLE t", "CREATE TABLE t (id INT PRIMARY KEY)"] {
        let plan = decided(sql, "8.0.36", &Answers::default()).unwrap();
        assert_eq!((plan.steps.len(), plan.notes.len()), (1, 0), "{sql}");
    }
}

#[test]
fn nondeterministic_defaults_require_an_empty_table() {
    let sql = "ALTER TABLE t ADD u CHAR(36) DEFAULT (uuid())";
    let mut cache = Answers::default();
    assert_eq!(question(decided(sql, "8.0.36", &cache)), Question::TargetTable(t()));
    cache.target_tables.insert(t(), Some(table("CREATE TABLE t (id INT PRIMARY KEY)")));
    assert_eq!(question(decided(sql, "8.0.36", &cache)), Question::TargetRows(t()));
    cache.target_rows.insert(t(), false);
    assert_eq!(decided(sql, "8.0.36", &cache).unwrap().steps.len(), 1);
    cache.target_rows.insert(t(), true);
    let message = refusal(decided(sql, "8.0.36", &cache));
    assert!(message.contains("bin.000001") && message.contains("different values in column u"), "{message}");
}

#[test]
fn inline_references_become_foreign_keys_only_for_newer_sources() {
    let sql = "CREATE TABLE c (p INT REFERENCES t)";
    let mut cache = Answers::default();
    cache.source_tables.insert(TableName::new("d", "c"), Some(table("CREATE TABLE c (p INT) ENGINE=InnoDB")));
    let text = |plan: Plan| plan.text();
    assert!(!text(decided(sql, "8.0.36", &cache).unwrap()).contains("REFERENCES"));
    assert_eq!(question(decided(sql, "9.1.0", &cache)), Question::TargetTable(t()));
    cache.target_tables.insert(t(), Some(table("CREATE TABLE t (id INT PRIMARY KEY)")));
    let planned = text(decided(sql, "9.1.0", &cache).unwrap());
    assert!(planned.contains("FOREIGN KEY (`p`) REFERENCES `d`.`t` (`id`)"), "{planned}");
}

#[test]
fn a_database_with_unrelated_tables_is_not_dropped() {
    let mut cache = Answers::default();
    let sql = "DROP DATABASE d";
    assert_eq!(question(decided(sql, "8.0.36", &cache)), Question::TargetDatabase("d".to_owned()));
    cache.target_databases.insert("d".to_owned(), None);
    let plan = decided(sql, "8.0.36", &cache).unwrap();
    assert!(plan.steps.is_empty() && plan.notes[0].text.contains("the target has no such database"));
    cache.target_databases.insert("d".to_owned(), Some(Contents::default()));
    assert_eq!(decided(sql, "8.0.36", &cache).unwrap().steps.len(), 1);
    let holds = Contents { tables: vec!["theirs".to_owned()], ..Contents::default() };
    cache.target_databases.insert("d".to_owned(), Some(holds));
    let message = refusal(decided(sql, "8.0.36", &cache));
    assert!(message.contains("table `theirs`"), "{message}");
}
