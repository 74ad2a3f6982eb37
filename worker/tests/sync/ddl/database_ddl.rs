//! DDL on databases follows the rules of their tables, and never drops or changes target objects outside the
//! task.
use anyhow::Result;
use dm_proto::worker::{MetaStage, OperatorKind};
use dm_tests::{Flavor, Pair, TARGET_USER, pairs};

use crate::{
    harness::fixture::WorkerFixture,
    repair::operators::{binlog_operator, set_operator, wait_for_operator_consumed, wait_for_stop_point},
};

/// Lists the target's databases, except those of the server, the worker and the fixture.
async fn target_databases(fixture: &WorkerFixture) -> Result<Vec<String>> {
    fixture.target.rows(
        "SELECT SCHEMA_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME NOT IN ('mysql', 'sys', 'test', 'marker', \
         'information_schema', 'performance_schema', 'dm_meta')",
    )
    .await
}

async fn target_charset_and_collation(fixture: &WorkerFixture, schema: &str) -> Result<Vec<String>> {
    let sql = format!(
        "SELECT DEFAULT_CHARACTER_SET_NAME, DEFAULT_COLLATION_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = '{schema}'"
    );
    fixture.target.rows(&sql).await
}

/// Replicates database DDL to a target that has unrelated databases with the same names as the source's.
async fn database_ddl_follows_rules((source, target): Pair) -> Result<()> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    fixture
        .target
        .run(&[
            "CREATE DATABASE a_billing",
            "CREATE TABLE a_billing.invoices (id INT PRIMARY KEY)",
            "CREATE DATABASE zoo CHARACTER SET latin1",
            "CREATE TABLE zoo.visitors (id INT PRIMARY KEY)",
            "CREATE DATABASE plain CHARACTER SET latin1",
            "CREATE TABLE plain.own (id INT PRIMARY KEY)",
        ])
        .await?;
    fixture.set_rules(
        "    block-allow-list: b\n    route-rules: [zoo, cats]\n    filter-rules: [keep, rows]\n",
        "block-allow-list:\n  b:\n    do-tables:\n    - {db-name: a, tbl-name: t}\n    - {db-name: marker, tbl-name: '*'}\n    \
         - {db-name: '~^(zoo|parted|kept|frozen|plain)$', tbl-name: '*'}\n\
         routes:\n  zoo: {schema-pattern: zoo, table-pattern: '*', target-schema: zoo_copy}\n  \
         cats: {schema-pattern: parted, table-pattern: 'c*', target-schema: felines}\n\
         filters:\n  keep: {schema-pattern: kept, table-pattern: '*', events: [drop database], action: Ignore}\n  \
         rows: {schema-pattern: frozen, table-pattern: '*', events: [all dml, create table], action: Do}\n",
    );
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE a_billing",
            "CREATE DATABASE a",
            "CREATE TABLE a.t (id INT PRIMARY KEY)",
            "CREATE TABLE a.other (id INT PRIMARY KEY)",
            "CREATE DATABASE zoo CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci",
            "CREATE TABLE zoo.animals (id INT PRIMARY KEY)",
            "INSERT INTO zoo.animals VALUES (1)",
            "ALTER DATABASE zoo CHARACTER SET latin2",
            "CREATE DATABASE parted",
            "CREATE TABLE parted.cats (id INT PRIMARY KEY)",
            "CREATE TABLE parted.dogs (id INT PRIMARY KEY)",
            "CREATE DATABASE kept",
            "CREATE TABLE kept.t (id INT PRIMARY KEY)",
            "CREATE DATABASE frozen",
            "CREATE TABLE frozen.t (id INT PRIMARY KEY)",
            "CREATE DATABASE plain CHARACTER SET latin1",
            "ALTER DATABASE plain CHARACTER SET latin2",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    let own = ["'a_billing'", "'plain'", "'zoo'"];
    let mut all = vec!["'a'", "'felines'", "'frozen'", "'kept'", "'parted'", "'zoo_copy'"];
    all.extend(own);
    all.sort_unstable();
    assert_eq!(target_databases(&fixture).await?, all);
    assert_eq!(target_charset_and_collation(&fixture, "zoo_copy").await?, ["'latin2', 'latin2_general_ci'"]);
    assert_eq!(target_charset_and_collation(&fixture, "zoo").await?, ["'latin1', 'latin1_swedish_ci'"]);
    assert_eq!(
        target_charset_and_collation(&fixture, "plain").await?,
        ["'latin1', 'latin1_swedish_ci'"],
        "the database has no table of the task"
    );
    fixture
        .source
        .run(&[
            "DROP DATABASE a_billing",
            "DROP DATABASE a",
            "DROP DATABASE zoo",
            "DROP DATABASE parted",
            "DROP DATABASE kept",
            "DROP DATABASE frozen",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    assert_eq!(target_databases(&fixture).await?, ["'a_billing'", "'frozen'", "'kept'", "'plain'", "'zoo'"]);
    assert_eq!(fixture.target.rows("SHOW TABLES FROM a_billing").await?, ["'invoices'"]);
    assert_eq!(fixture.target.rows("SHOW TABLES FROM zoo").await?, ["'visitors'"]);
    assert_eq!(fixture.target.rows("SHOW TABLES FROM kept").await?, ["'t'"]);
    drop(leader);
    Ok(())
}

async fn drop_database_with_foreign_objects(flavor: Flavor) -> Result<()> {
    let mut fixture = WorkerFixture::start(flavor, flavor, true).await?;
    // Only with these optional privileges does the account see routines and events.
    fixture.target.run(&[&format!("GRANT ALTER ROUTINE, EVENT ON `%`.* TO {TARGET_USER}")]).await?;
    for database in [&fixture.source, &fixture.target] {
        // The stream carries no row change for any table of this database.
        database.run(&["CREATE DATABASE shop", "CREATE TABLE shop.older (id INT PRIMARY KEY)"]).await?;
    }
    fixture.mark_start().await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE TABLE IF NOT EXISTS shop.t (id INT PRIMARY KEY)",
            "CREATE DATABASE alone",
            "CREATE TABLE alone.t (id INT PRIMARY KEY)",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    fixture
        .target
        .run(&[
            "CREATE TABLE shop.of_others (id INT PRIMARY KEY)",
            "CREATE VIEW shop.seen AS SELECT 1 AS a",
            "CREATE PROCEDURE shop.work() SELECT 1",
            "CREATE EVENT shop.nightly ON SCHEDULE EVERY 1 DAY DISABLE DO SELECT 1",
        ])
        .await?;
    fixture.source.run(&["DROP DATABASE alone", "DROP DATABASE shop"]).await?;
    let at = wait_for_stop_point(&leader, 36067).await?;
    let report = leader.wait_for_stage(dm_proto::worker::Stage::Paused).await?;
    let error = &report.errors[0];
    for word in ["table `of_others`", "view `seen`", "procedure `work`", "event `nightly`"] {
        assert!(error.message.contains(word), "{word}: {error:?}");
    }
    assert!(!error.message.contains("`older`") && !error.message.contains("`t`"), "{error:?}");
    let advised = "DROP TABLE `shop`.`older`, `shop`.`t`";
    assert!(error.workaround.contains(advised), "{error:?}");
    assert_eq!(target_databases(&fixture).await?, ["'shop'"]);
    set_operator(&leader, binlog_operator(1, OperatorKind::OperatorReplace, &at, &[advised])).await?;
    wait_for_operator_consumed(&leader, 1).await?;
    fixture.wait_caught_up().await?;
    assert_eq!(fixture.target.rows("SHOW TABLES FROM shop").await?, ["'of_others'", "'seen'"]);
    // The operator can still choose to drop everything.
    fixture.source.run(&["CREATE DATABASE shop", "DROP DATABASE shop"]).await?;
    let at = wait_for_stop_point(&leader, 36067).await?;
    set_operator(&leader, binlog_operator(2, OperatorKind::OperatorReplace, &at, &["DROP DATABASE shop"]))
        .await?;
    wait_for_operator_consumed(&leader, 2).await?;
    fixture.wait_caught_up().await?;
    assert!(target_databases(&fixture).await?.is_empty());
    Ok(())
}

/// The target database also has an unrelated table, view, routine and event, so the operator has to decide.
#[tokio::test(flavor = "multi_thread")]
async fn drop_database_keeps_objects_outside_the_task() -> Result<()> {
    drop_database_with_foreign_objects(Flavor::MariaDb).await
}

/// Checks that the load creates databases without tables, so that the stream can create their first table.
async fn load_empty_databases(source: Flavor, target: Flavor) -> Result<()> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE bare CHARACTER SET latin1 COLLATE latin1_bin",
            "CREATE DATABASE views CHARACTER SET utf8mb4 COLLATE utf8mb4_bin",
            "CREATE VIEW views.v AS SELECT 1 AS a",
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            "CREATE DATABASE other",
        ])
        .await?;
    fixture.set_rules(
        "    block-allow-list: b\n    route-rules: [r]\n",
        "block-allow-list:\n  b: {ignore-dbs: [other]}\nroutes:\n  r: {schema-pattern: views, table-pattern: '*', target-schema: seen}\n",
    );
    fixture.load_first();
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    assert_eq!(target_databases(&fixture).await?, ["'bare'", "'seen'", "'shop'"]);
    assert_eq!(target_charset_and_collation(&fixture, "bare").await?, ["'latin1', 'latin1_bin'"]);
    assert_eq!(target_charset_and_collation(&fixture, "seen").await?, ["'utf8mb4', 'utf8mb4_bin'"]);
    fixture
        .source
        .run(&[
            "CREATE TABLE bare.t (id INT PRIMARY KEY)",
            "INSERT INTO bare.t VALUES (1)",
            "CREATE TABLE views.t (id INT PRIMARY KEY)",
            "INSERT INTO views.t VALUES (2)",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    assert_eq!(fixture.target.rows("SELECT id FROM bare.t").await?, ["'1'"]);
    assert_eq!(fixture.target.rows("SELECT id FROM seen.t").await?, ["'2'"]);
    drop(leader);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_load_creates_databases_without_tables() -> Result<()> {
    load_empty_databases(Flavor::MySql, Flavor::MariaDb).await?;
    load_empty_databases(Flavor::MariaDb, Flavor::MySql).await
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn statements_on_databases_follow_the_rules_of_their_tables_from_mysql_57_to_84() -> Result<()> {
        database_ddl_follows_rules(pairs::MYSQL_57_TO_84).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn statements_on_databases_follow_the_rules_of_their_tables_from_mariadb_to_mariadb() -> Result<()>
    {
        database_ddl_follows_rules(pairs::MARIADB_TO_MARIADB).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn drop_database_with_foreign_objects_on_mysql() -> Result<()> {
        drop_database_with_foreign_objects(Flavor::MySql).await
    }
}
