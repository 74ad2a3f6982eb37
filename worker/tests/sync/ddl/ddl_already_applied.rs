//! DDL that is already applied on the target, completely or in part.
use anyhow::Result;
use dm_proto::worker::{MetaStage, OperatorKind, Stage};
use dm_tests::Flavor;

use crate::{
    harness::fixture::{WorkerFixture, assert_same_rows},
    repair::operators::{binlog_operator, set_operator, wait_for_operator_consumed, wait_for_stop_point},
};

/// Statements that run on the target first and then on the source.
const PREAPPLIED_DDL: &[&str] = &[
    "SET sql_mode = ''",
    "CREATE TABLE shop.forum_posts (PostID bigint(20) unsigned NOT NULL auto_increment, author mediumint(8) unsigned NOT NULL default '0', \
     written datetime NOT NULL default '1000-01-01 00:00:00', body longtext NOT NULL, title varchar(255) character set latin1 collate latin1_german1_ci \
     NOT NULL default '', rating float(5,2) NOT NULL default '0.00', flags set('sticky','closed') NOT NULL default 'sticky', ip varbinary(16) default NULL, \
     weight double NOT NULL default '1', tiny tinyint(1) NOT NULL default '0', PRIMARY KEY (PostID), KEY by_title (title(50), written), \
     UNIQUE KEY once (author, written, PostID), FULLTEXT KEY words (body)) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_unicode_520_ci COMMENT='what people say'",
    "ALTER TABLE shop.t ADD b VARCHAR(20) NOT NULL DEFAULT 'x' COMMENT 'first'",
    "ALTER TABLE shop.t ADD INDEX (a)",
    "CREATE UNIQUE INDEX u ON shop.t (b, id)",
    "ALTER TABLE shop.t CHANGE gone kept BIGINT UNSIGNED",
    "ALTER TABLE shop.t DROP COLUMN old",
    "ALTER TABLE shop.t DROP INDEX k",
    "CREATE TABLE shop.p (id INT AUTO_INCREMENT PRIMARY KEY, at TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP, \
     e ENUM('a', 'b') DEFAULT 'b', n DECIMAL(10, 2) DEFAULT 1.50, b BOOLEAN DEFAULT TRUE, j JSON, KEY (e))",
    "CREATE TABLE shop.q LIKE shop.p",
    "ALTER TABLE shop.t ADD CONSTRAINT f FOREIGN KEY (a) REFERENCES shop.p (id) ON DELETE CASCADE",
    "RENAME TABLE shop.r TO shop.r2",
    "ALTER TABLE shop.s RENAME shop.s2",
    "DROP TABLE shop.useless",
    "CREATE DATABASE later",
    "DROP DATABASE before_it",
];

/// Alters a table that was also created on the target first.
const PREAPPLIED_ALTER: &str = "ALTER TABLE shop.forum_posts ADD edited int(10) unsigned NOT NULL default '0' AFTER written, DROP KEY by_title, ADD KEY by_title (title(100)), \
     CHANGE ip address varbinary(16) default NULL";

async fn assert_only_missing_parts_executed(flavor: Flavor, target: Flavor) -> Result<()> {
    let mut fixture = WorkerFixture::start(flavor, target, true).await?;
    let begin = [
        "CREATE DATABASE before_it",
        "CREATE DATABASE shop",
        "CREATE TABLE shop.t (id INT PRIMARY KEY, a INT, gone INT, old INT, INDEX k (old, a))",
        "CREATE TABLE shop.r (id INT PRIMARY KEY)",
        "CREATE TABLE shop.s (id INT PRIMARY KEY)",
        "CREATE TABLE shop.useless (id INT PRIMARY KEY)",
    ];
    fixture.source.run(&begin).await?;
    fixture.target.run(&begin).await?;
    fixture.mark_start().await?;
    fixture.target.run(PREAPPLIED_DDL).await?;
    fixture.target.run(&["ALTER TABLE shop.t ADD x INT"]).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(PREAPPLIED_DDL).await?;
    // The target has only x.
    fixture.source.run(&["ALTER TABLE shop.t ADD x INT, ADD y INT, ADD INDEX xy (x, y)"]).await?;
    fixture
        .source
        .run(&[
            "INSERT INTO shop.p (id) VALUES (7)",
            "INSERT INTO shop.q (id) VALUES (8)",
            "INSERT INTO shop.t (id, a, kept, x, y) VALUES (1, 7, 5, 2, 3)",
            "INSERT INTO shop.r2 VALUES (1)",
            "INSERT INTO shop.s2 VALUES (1)",
            "INSERT INTO shop.forum_posts (author, title, body) VALUES (1, 'hello', 'world')",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    fixture.target.run(&["SET sql_mode = ''", PREAPPLIED_ALTER]).await?;
    fixture
        .source
        .run(&[
            "SET sql_mode = ''",
            PREAPPLIED_ALTER,
            "UPDATE shop.forum_posts SET edited = 1, address = 'a'",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    for table in ["t", "p", "q", "r2", "s2", "forum_posts"] {
        let all = format!("SELECT * FROM shop.{table}");
        assert_same_rows(&fixture, &all, &all).await?;
        if flavor != target {
            // MySQL and MariaDB format definitions differently.
            continue;
        }
        let columns = format!(
            "SELECT COLUMN_NAME, COLUMN_TYPE, COLUMN_DEFAULT, IS_NULLABLE FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = 'shop' AND \
             TABLE_NAME = '{table}'"
        );
        assert_same_rows(&fixture, &columns, &columns).await?;
        let keys = format!(
            "SELECT INDEX_NAME, NON_UNIQUE, SEQ_IN_INDEX, COLUMN_NAME FROM information_schema.STATISTICS WHERE TABLE_SCHEMA = 'shop' AND \
             TABLE_NAME = '{table}'"
        );
        assert_same_rows(&fixture, &keys, &keys).await?;
    }
    let log = std::fs::read_to_string(fixture.log_path())?;
    assert!(log.contains("the target already has part of the statement's result"), "{log}");

    // The target has different objects with the same names.
    fixture
        .target
        .run(&["ALTER TABLE shop.t ADD z VARCHAR(9)", "CREATE DATABASE other CHARACTER SET latin1"])
        .await?;
    fixture
        .source
        .run(&["ALTER TABLE shop.t ADD z INT", "CREATE DATABASE other CHARACTER SET latin2"])
        .await?;
    let at = wait_for_stop_point(&leader, 10006).await?;
    let error = leader.wait_for_stage(Stage::Paused).await?.errors.remove(0);
    let message = error.message.replace('`', "");
    for definition in ["[ADD z INT]", "[z varchar(9) DEFAULT NULL]"] {
        assert!(message.contains(definition), "{error:?}");
    }
    // The statement succeeds once the conflicting column is dropped from the target.
    fixture.target.run(&["ALTER TABLE shop.t DROP z"]).await?;
    fixture.resume(&leader).await?;
    leader
        .wait_for_subtask("the next stop", crate::harness::fixture::CATCH_UP_TIMEOUT, |s| {
            s.stopped_at.as_ref().is_some_and(|now| now.pos != at.pos)
        })
        .await?;
    let at = wait_for_stop_point(&leader, 10006).await?;
    let error = leader.wait_for_stage(Stage::Paused).await?.errors.remove(0);
    assert!(error.message.contains("latin1") && error.message.contains("latin2"), "{error:?}");
    set_operator(&leader, binlog_operator(1, OperatorKind::OperatorSkip, &at, &[])).await?;
    wait_for_operator_consumed(&leader, 1).await?;
    fixture.wait_caught_up().await?;
    let z =
        "SELECT DATA_TYPE FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = 'shop' AND COLUMN_NAME = 'z'";
    assert_same_rows(&fixture, z, z).await?;
    assert_eq!(
        fixture.target.rows(
            "SELECT DEFAULT_CHARACTER_SET_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = 'other'"
        )
        .await?,
        ["'latin1'"]
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_parts_that_the_target_lacks_are_executed() -> Result<()> {
    assert_only_missing_parts_executed(Flavor::MySql, Flavor::MySql).await?;
    assert_only_missing_parts_executed(Flavor::MariaDb, Flavor::MariaDb).await?;
    assert_only_missing_parts_executed(Flavor::MySql, Flavor::MariaDb).await
}
