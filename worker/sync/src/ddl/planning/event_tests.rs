use dm_binlog::{BinlogPosition, Flavor};
use dm_proto::config::TaskConfig;
use dm_schema::{
    Dialect, SqlMode, TableDefaults, TableModel, TableName, collation::KnownCollations, ddl::parse,
};
use dm_target::{Profile, TxnId};
use dm_worker_core::{
    checkpoint::StoredTables,
    rules::Rules,
    tables::SchemaTracker,
    target_server::DatabaseContents,
    transaction::{SessionVariables, Statement, Transaction, TransactionLocation},
};
use dm_worker_db::server::ServerInfo;

use super::event::plan_event;
use crate::ddl::{
    facts::{FactCache, FactRequest, Facts, RuleError},
    plan::Plan,
};

/// Plans one statement of a source with this version, using the given query results.
fn plan_sql(sql: &str, version: &str, cache: &FactCache) -> Result<Plan, RuleError> {
    let task = "name: t\ntask-mode: all\ntarget-database:\n  host: h\n  port: 1\n  user: u\nmysql-instances:\n  - source-id: s\n";
    let rules = Rules::new(&TaskConfig::parse(task).unwrap().subtasks[0]).unwrap();
    let catalog = SchemaTracker::new(rules, Vec::new(), false, StoredTables::default());
    let facts = Facts {
        catalog: &catalog,
        source: &ServerInfo::from_variables([("version".to_owned(), version.to_owned())]),
        dialect: &Dialect::between(Flavor::MySql, Flavor::MySql, KnownCollations::default()),
        target: &Profile::default(),
        task_time_zone: None,
        cache,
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
    plan_event(&facts, &TxnId::Position { generation: 1, end }, &statement, &transaction, false).map_err(
        |error| match error {
            RuleError::Rejected(failure) => {
                TransactionLocation::from_transaction(&transaction).locate(*failure).into()
            }
            missing => missing,
        },
    )
}

fn parse_table(create: &str) -> TableModel {
    TableModel::parse_create(create, SqlMode::default(), "d", &TableDefaults::default()).unwrap()
}

fn table_name() -> TableName {
    TableName::new("d", "t")
}

fn missing_fact(result: Result<Plan, RuleError>) -> FactRequest {
    match result {
        Err(RuleError::MissingFact(question)) => question,
        other => panic!("{other:?}"),
    }
}

fn rejection_message(result: Result<Plan, RuleError>) -> String {
    match result {
        Err(RuleError::Rejected(failure)) => failure.error.message.clone(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_plain_alter_table_needs_only_the_definition_on_the_target() {
    // The table may have stored generated columns, which a copy would compute again.
    let sql = "ALTER TABLE t ADD v INT";
    let mut cache = FactCache::default();
    assert_eq!(missing_fact(plan_sql(sql, "8.0.36", &cache)), FactRequest::TargetTable(table_name()));
    cache.target_tables.insert(table_name(), Some(parse_table("CREATE TABLE t (id INT PRIMARY KEY)")));
    let plan = plan_sql(sql, "8.0.36", &cache).unwrap();
    assert_eq!((plan.steps.len(), plan.notes.len()), (1, 0));
}

#[test]
fn a_plain_create_or_drop_needs_no_query_but_that_for_its_permit() {
    let mut cache = FactCache::default();
    let drop = plan_sql("DROP TABLE t", "8.0.36", &cache);
    assert_eq!(missing_fact(drop), FactRequest::TargetOnlyRows(vec![table_name()]));
    cache.table_facts.insert(table_name(), dm_table_state::TableFacts::new(&table_name()));

    for sql in ["DROP TABLE t", "CREATE TABLE t (id INT PRIMARY KEY)"] {
        let plan = plan_sql(sql, "8.0.36", &cache).unwrap();
        assert_eq!((plan.steps.len(), plan.notes.len()), (1, 0), "{sql}");
    }
}

#[test]
fn nondeterministic_defaults_require_an_empty_table() {
    let sql = "ALTER TABLE t ADD u CHAR(36) DEFAULT (uuid())";
    let mut cache = FactCache::default();
    assert_eq!(missing_fact(plan_sql(sql, "8.0.36", &cache)), FactRequest::TargetTable(table_name()));
    cache.target_tables.insert(table_name(), Some(parse_table("CREATE TABLE t (id INT PRIMARY KEY)")));
    assert_eq!(missing_fact(plan_sql(sql, "8.0.36", &cache)), FactRequest::TargetHasRows(table_name()));
    cache.target_has_rows.insert(table_name(), false);
    assert_eq!(plan_sql(sql, "8.0.36", &cache).unwrap().steps.len(), 1);
    cache.target_has_rows.insert(table_name(), true);
    let message = rejection_message(plan_sql(sql, "8.0.36", &cache));
    assert!(message.contains("bin.000001") && message.contains("different values in column u"), "{message}");
}

#[test]
fn inline_references_become_foreign_keys_only_for_newer_sources() {
    let sql = "CREATE TABLE c (p INT REFERENCES t)";
    let mut cache = FactCache::default();
    cache
        .source_tables
        .insert(TableName::new("d", "c"), Some(parse_table("CREATE TABLE c (p INT) ENGINE=InnoDB")));
    let text = |plan: Plan| plan.joined_sql();
    assert!(!text(plan_sql(sql, "8.0.36", &cache).unwrap()).contains("REFERENCES"));
    assert_eq!(missing_fact(plan_sql(sql, "9.1.0", &cache)), FactRequest::TargetTable(table_name()));
    cache.target_tables.insert(table_name(), Some(parse_table("CREATE TABLE t (id INT PRIMARY KEY)")));
    let planned = text(plan_sql(sql, "9.1.0", &cache).unwrap());
    assert!(planned.contains("FOREIGN KEY (`p`) REFERENCES `d`.`t` (`id`)"), "{planned}");
}

#[test]
fn a_database_with_unrelated_tables_is_not_dropped() {
    let mut cache = FactCache::default();
    let sql = "DROP DATABASE d";
    assert_eq!(missing_fact(plan_sql(sql, "8.0.36", &cache)), FactRequest::TargetDatabase("d".to_owned()));
    cache.target_databases.insert("d".to_owned(), None);
    let plan = plan_sql(sql, "8.0.36", &cache).unwrap();
    assert!(plan.steps.is_empty() && plan.notes[0].text.contains("the target has no such database"));
    cache.target_databases.insert("d".to_owned(), Some(DatabaseContents::default()));
    assert_eq!(plan_sql(sql, "8.0.36", &cache).unwrap().steps.len(), 1);
    let holds = DatabaseContents { tables: vec!["theirs".to_owned()], ..DatabaseContents::default() };
    cache.target_databases.insert("d".to_owned(), Some(holds));
    let message = rejection_message(plan_sql(sql, "8.0.36", &cache));
    assert!(message.contains("table `theirs`"), "{message}");
}
