use dm_binlog::{BinlogPosition, Flavor};
use dm_proto::config::TaskConfig;
use dm_schema::{
    Dialect, SqlMode, TableDefaults, TableModel, TableName, collation::KnownCollations, ddl::parse,
};
use dm_target::{Profile, TxnId};

use super::event::decide;
use crate::{
    rules::Rules,
    source::SourceIdentity,
    target::Contents,
    transaction::{
        assembler::{Statement, Transaction},
        statement::SessionVariables,
    },
    unit::sync::{
        ddl::{
            facts::{Answers, Facts, Question, Stop},
            plan::Plan,
        },
        tables::{catalog::Catalog, stored::StoredTables},
    },
};

/// Decides about one statement with these answers of the servers.
fn decided(sql: &str, version: &str, answers: &Answers) -> Result<Plan, Stop> {
    let task = "name: t\ntask-mode: all\ntarget-database:\n  host: h\n  port: 1\n  user: u\nmysql-instances:\n  - source-id: s\n";
    let rules = Rules::new(&TaskConfig::parse(task).unwrap().subtasks[0]).unwrap();
    let catalog = Catalog::new(rules, Vec::new(), false, StoredTables::default());
    let facts = Facts {
        catalog: &catalog,
        source: &SourceIdentity::of([("version".to_owned(), version.to_owned())]),
        dialect: &Dialect::between(Flavor::MySql, Flavor::MySql, KnownCollations::default()),
        target: &Profile::default(),
        task_time_zone: None,
        answers,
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
    decide(&facts, &TxnId::Position { generation: 1, end }, &statement, &transaction)
}

fn table(create: &str) -> TableModel {
    TableModel::parse_create(create, SqlMode::default(), "d", &TableDefaults::default()).unwrap()
}

fn t() -> TableName {
    TableName::new("d", "t")
}

fn question(decided: Result<Plan, Stop>) -> Question {
    match decided {
        Err(Stop::Ask(question)) => question,
        other => panic!("{other:?}"),
    }
}

fn refusal(decided: Result<Plan, Stop>) -> String {
    match decided {
        Err(Stop::Refuse(failure)) => failure.error.message.clone(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_plain_alter_table_needs_only_the_definition_on_the_target() {
    // The table may have stored generated columns, which a copy would compute again.
    let sql = "ALTER TABLE t ADD v INT";
    let mut answers = Answers::default();
    assert_eq!(question(decided(sql, "8.0.36", &answers)), Question::TargetTable(t()));
    answers.target_tables.insert(t(), Some(table("CREATE TABLE t (id INT PRIMARY KEY)")));
    let plan = decided(sql, "8.0.36", &answers).unwrap();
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
fn new_columns_with_values_of_each_server_are_for_empty_tables() {
    let sql = "ALTER TABLE t ADD u CHAR(36) DEFAULT (uuid())";
    let mut answers = Answers::default();
    assert_eq!(question(decided(sql, "8.0.36", &answers)), Question::TargetTable(t()));
    answers.target_tables.insert(t(), Some(table("CREATE TABLE t (id INT PRIMARY KEY)")));
    assert_eq!(question(decided(sql, "8.0.36", &answers)), Question::TargetRows(t()));
    answers.target_rows.insert(t(), false);
    assert_eq!(decided(sql, "8.0.36", &answers).unwrap().steps.len(), 1);
    answers.target_rows.insert(t(), true);
    let why = refusal(decided(sql, "8.0.36", &answers));
    assert!(why.contains("bin.000001") && why.contains("other values of u than at the source"), "{why}");
}

#[test]
fn a_foreign_key_that_only_newer_servers_make_is_written_out() {
    let sql = "CREATE TABLE c (p INT REFERENCES t)";
    let mut answers = Answers::default();
    answers
        .source_tables
        .insert(TableName::new("d", "c"), Some(table("CREATE TABLE c (p INT) ENGINE=InnoDB")));
    let text = |plan: Plan| plan.text();
    assert!(!text(decided(sql, "8.0.36", &answers).unwrap()).contains("REFERENCES"));
    assert_eq!(question(decided(sql, "9.1.0", &answers)), Question::TargetTable(t()));
    answers.target_tables.insert(t(), Some(table("CREATE TABLE t (id INT PRIMARY KEY)")));
    let made = text(decided(sql, "9.1.0", &answers).unwrap());
    assert!(made.contains("FOREIGN KEY (`p`) REFERENCES `d`.`t` (`id`)"), "{made}");
}

#[test]
fn a_database_with_tables_of_others_is_not_dropped() {
    let mut answers = Answers::default();
    let sql = "DROP DATABASE d";
    assert_eq!(question(decided(sql, "8.0.36", &answers)), Question::TargetDatabase("d".to_owned()));
    answers.target_databases.insert("d".to_owned(), None);
    let plan = decided(sql, "8.0.36", &answers).unwrap();
    assert!(plan.steps.is_empty() && plan.notes[0].text.contains("the target has no such database"));
    answers.target_databases.insert("d".to_owned(), Some(Contents::default()));
    assert_eq!(decided(sql, "8.0.36", &answers).unwrap().steps.len(), 1);
    let holds = Contents { tables: vec!["theirs".to_owned()], ..Contents::default() };
    answers.target_databases.insert("d".to_owned(), Some(holds));
    let why = refusal(decided(sql, "8.0.36", &answers));
    assert!(why.contains("table `theirs`"), "{why}");
}
