//! Columns that differ between the source and the target, or between merged shards.
use std::time::Duration;

use anyhow::{Context, Result};
use dm_proto::worker::{CheckItem, CheckRequest, MetaStage};
use dm_tests::{DatabaseOptions, Flavor, Server};

use crate::harness::{
    fixture::{WorkerFixture, assert_same_rows, run_pre_check},
    leader::request_pre_check,
};

const TIMEOUT: Duration = Duration::from_secs(60);

async fn check_columns(fixture: &WorkerFixture) -> Result<CheckItem> {
    check_columns_with(fixture, false).await
}

/// Returns the `target_columns` pre-check item, optionally for a task that discards its checkpoint.
async fn check_columns_with(fixture: &WorkerFixture, begins_anew: bool) -> Result<CheckItem> {
    let request = CheckRequest {
        begins_anew,
        source_id: "s1".to_owned(),
        source_config: fixture.source_config(),
        task_config: fixture.task_config(),
        ..CheckRequest::default()
    };
    let answer = request_pre_check(&fixture.address, request).await?;
    let item = answer.items.iter().rfind(|i| i.name == "target_columns");
    item.cloned().context(format!("{:?}", answer.items))
}

/// Asserts that narrower target columns accept values that fit, and that any other value stops the task. The
/// server would truncate some of them silently.
async fn assert_narrower_columns_checked(flavor: Flavor) -> Result<()> {
    // By default MariaDB does not log character sets, and then only ASCII is known to fit a different
    // character set.
    let options = match flavor {
        Flavor::MySql => DatabaseOptions::default(),
        Flavor::MariaDb => DatabaseOptions::default().line("binlog-row-metadata=MINIMAL"),
    };
    let mut fixture = WorkerFixture::start_with(flavor, options, flavor).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.d (id INT PRIMARY KEY, price DECIMAL(10,4), at DATETIME(6), w VARCHAR(20), n INT, f DOUBLE) CHARSET=utf8mb4",
            "CREATE TABLE shop.ok (id INT PRIMARY KEY, v INT)",
            "INSERT INTO shop.d VALUES (1, 1.25, '2024-01-01', 'Müller', 1, 0.5), (2, NULL, NULL, NULL, 127, NULL)",
        ])
        .await?;
    fixture
        .target
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.d (id SMALLINT PRIMARY KEY, price DECIMAL(10,2), at DATETIME, w CHAR(6), n VARCHAR(3) NOT NULL, f FLOAT) CHARSET=latin1",
            "CREATE TABLE shop.ok (id BIGINT PRIMARY KEY, v BIGINT)",
        ])
        .await?;
    fixture.load_first();
    let item = check_columns(&fixture).await?;
    assert_eq!(item.state, "warning", "{item:?}");
    for part in ["price", "DECIMAL(10,4)", "DECIMAL(10,2)", "`shop`.`d`", "DATETIME(6)", "column n"] {
        assert!(item.message.contains(part), "{part}: {item:?}");
    }
    assert!(!item.message.contains("`ok`"), "wider columns pass: {item:?}");
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "INSERT INTO shop.ok VALUES (1, 1)",
            "INSERT INTO shop.d VALUES (3, 2.5, '2024-01-01 10:00:00', 'é', -12, -3)",
            "UPDATE shop.d SET price = price + 0.01, n = 5 WHERE id IN (1, 3)",
            "UPDATE shop.d SET id = id + 10 WHERE id = 1",
            "DELETE FROM shop.d WHERE id = 2",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    const ROWS: &str = "SELECT id, CAST(price AS DECIMAL(10,4)), CAST(at AS DATETIME), CONVERT(w USING utf8mb4), CAST(n AS CHAR), f FROM shop.d";
    assert_same_rows(&fixture, ROWS, ROWS).await?;

    for (statement, column, wider) in [
        ("UPDATE shop.d SET price = 1.2345 WHERE id = 3", "price", "DECIMAL(12,4)"),
        ("UPDATE shop.d SET at = '2024-01-01 10:00:00.5' WHERE id = 3", "at", "DATETIME(6)"),
        ("INSERT INTO shop.d VALUES (4, 1, NULL, 'a ', 1, 1)", "w", "VARCHAR(20) CHARACTER SET utf8mb4"),
        ("INSERT INTO shop.d VALUES (5, 1, NULL, 'b', NULL, 1)", "n", "INT"),
        ("UPDATE shop.d SET f = 0.1 WHERE id = 3", "f", "DOUBLE"),
        ("INSERT INTO shop.d VALUES (70000, 1, NULL, 'b', 1, 1)", "id", "INT"),
    ] {
        let rows_before = fixture.target.rows("SELECT * FROM shop.d").await?;
        fixture.source.run(&[statement]).await?;
        let named = format!("column {column} (");
        let stops = |s: &dm_proto::worker::SubtaskReport| {
            s.errors.first().is_some_and(|e| format!("{e:?}").contains(&named))
        };
        let seen = leader.wait_for_subtask(&format!("{column} is rejected"), TIMEOUT, stops).await?;
        let error = format!("{:?}", seen.errors[0]);
        assert_eq!(seen.errors[0].code, 51013, "{error}");
        assert!(error.contains("`shop`.`d`") && error.contains("startLocation"), "{error}");
        assert_eq!(fixture.target.rows("SELECT * FROM shop.d").await?, rows_before, "{column} was written");

        // Follow the workaround.
        fixture.target.run(&[&format!("ALTER TABLE shop.d MODIFY {column} {wider}")]).await?;
        leader.update_subtask(|s| s.resume_serial += 1).await?;
        fixture.wait_caught_up().await?;
        let widened_values = format!("SELECT id, {column} FROM shop.d");
        assert_same_rows(&fixture, &widened_values, &widened_values).await?;
    }

    assert_same_rows(&fixture, "SELECT * FROM shop.d", "SELECT * FROM shop.d").await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.ok", "SELECT * FROM shop.ok").await
}

/// The load names the row by its key.
#[tokio::test(flavor = "multi_thread")]
async fn a_loaded_value_that_does_not_fit_is_named() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MySql, Flavor::MariaDb, true).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, v VARCHAR(9)) CHARSET=utf8mb4",
            "INSERT INTO shop.t VALUES (7, 'abc'), (8, 'abcd')",
        ])
        .await?;
    fixture
        .target
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, v VARCHAR(3)) CHARSET=utf8mb4",
        ])
        .await?;
    fixture.load_first();
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    let seen =
        leader.wait_for_subtask("the task reports an error", TIMEOUT, |s| !s.errors.is_empty()).await?;
    let error = format!("{:?}", seen.errors[0]);
    assert_eq!(seen.errors[0].code, 51013, "{error}");
    assert!(error.contains("the row with id = 8") && error.contains("column v ("), "{error}");
    fixture.target.run(&["ALTER TABLE shop.t MODIFY v VARCHAR(9)"]).await?;
    leader.update_subtask(|s| s.resume_serial += 1).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.t", "SELECT * FROM shop.t").await
}

/// The source is altered while the task is stopped. The sync will apply that ALTER to the target.
#[tokio::test(flavor = "multi_thread")]
async fn pending_ddl_does_not_fail_the_pre_check_of_a_stopped_task() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let create = "CREATE TABLE shop.t (id INT PRIMARY KEY, v VARCHAR(5))";
    fixture.source.run(&["CREATE DATABASE shop", create]).await?;
    fixture.target.run(&["CREATE DATABASE shop", create]).await?;
    fixture.mark_start().await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (1, 'abcde')"]).await?;
    fixture.wait_caught_up().await?;
    fixture.stop_task(&leader).await?;
    fixture
        .source
        .run(&["ALTER TABLE shop.t MODIFY v VARCHAR(50)", "INSERT INTO shop.t VALUES (2, 'abcdefghij')"])
        .await?;
    let item = check_columns(&fixture).await?;
    assert!(item.state == "warning" && item.message.contains("VARCHAR(50)"), "{item:?}");
    let item = check_columns_with(&fixture, true).await?;
    assert!(
        item.message.contains("VARCHAR(50)"),
        "without its checkpoint it would not see the statement: {item:?}"
    );
    fixture.recreate_task(&leader, 2, |_| {}).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.t", "SELECT * FROM shop.t").await
}

/// Asserts that the load and the sync map ENUM and SET members by name, in keyed and keyless tables.
async fn assert_members_mapped_by_name(source: Flavor, target: Flavor) -> Result<()> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    let lists = "e ENUM('a','b','\u{e9}') CHARACTER SET utf8mb4, s SET('p','q','r') CHARACTER SET utf8mb4";
    let other =
        "e ENUM('z','\u{e9}','b','a') CHARACTER SET utf8mb4, s SET('r','x','q','p') CHARACTER SET utf8mb4";
    fixture.source.run(&["CREATE DATABASE shop"]).await?;
    fixture.target.run(&["CREATE DATABASE shop"]).await?;
    for (table, key) in [("k", "id INT PRIMARY KEY"), ("n", "id INT")] {
        fixture.source.run(&[&format!("CREATE TABLE shop.{table} ({key}, {lists})")]).await?;
        fixture.target.run(&[&format!("CREATE TABLE shop.{table} ({key}, {other})")]).await?;
        fixture
            .source
            .run(&[&format!(
                "INSERT INTO shop.{table} VALUES (1, 'a', 'p,q'), (2, 'b', ''), (3, '\u{e9}', 'r')"
            )])
            .await?;
    }
    fixture.load_first();
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    for table in ["k", "n"] {
        fixture
            .source
            .run(&[
                &format!(
                    "INSERT INTO shop.{table} VALUES (4, 'b', 'p,r'), (5, NULL, NULL), (6, 'a', 'p,q,r')"
                ),
                &format!("UPDATE shop.{table} SET e = 'b', s = 'q' WHERE id = 1"),
                &format!("DELETE FROM shop.{table} WHERE id IN (2, 4)"),
            ])
            .await?;
    }
    fixture.wait_caught_up().await?;
    for table in ["k", "n"] {
        let sql = format!("SELECT id, CONCAT(e), HEX(CONCAT(e)), LENGTH(s), FIND_IN_SET('p', s), FIND_IN_SET('r', s) > 0, FIND_IN_SET('q', s) > 0 FROM shop.{table}")
            .replace("FIND_IN_SET('p', s)", "FIND_IN_SET('p', s) > 0");
        assert_same_rows(&fixture, &sql, &sql).await?;
        assert_eq!(fixture.target.rows(&sql).await?.len(), 4);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn members_keep_their_names_where_the_lists_differ_mariadb_to_mysql() -> Result<()> {
    assert_members_mapped_by_name(Flavor::MariaDb, Flavor::MySql).await
}

/// The member list has changed since the rows were written, and the binlog does not record the old list.
#[tokio::test(flavor = "multi_thread")]
async fn rows_older_than_a_change_of_members_are_not_guessed() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let create = "CREATE TABLE shop.t (id INT PRIMARY KEY, e ENUM('a','b'))";
    fixture.target.run(&["CREATE DATABASE shop", create]).await?;
    fixture.source.run(&["CREATE DATABASE shop", create]).await?;
    fixture.mark_start().await?;
    fixture
        .source
        .run(&["INSERT INTO shop.t VALUES (1, 'a')", "ALTER TABLE shop.t MODIFY e ENUM('b','a')"])
        .await?;
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    let seen =
        leader.wait_for_subtask("the task reports an error", TIMEOUT, |s| !s.errors.is_empty()).await?;
    assert!(format!("{:?}", seen.errors).contains("members"), "{:?}", seen.errors);
    assert!(fixture.target.rows("SELECT * FROM shop.t").await?.is_empty());
    Ok(())
}

/// Rows written before a column was widened fit the target's unchanged column.
#[tokio::test(flavor = "multi_thread")]
async fn rows_older_than_a_wider_column_fit() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let create = "CREATE TABLE shop.t (id INT PRIMARY KEY, v VARCHAR(5) CHARACTER SET utf8mb4, t TEXT)";
    fixture.target.run(&["CREATE DATABASE shop", create]).await?;
    fixture.source.run(&["CREATE DATABASE shop", create]).await?;
    fixture.mark_start().await?;
    fixture
        .source
        .run(&[
            "INSERT INTO shop.t VALUES (1, 'abcde', 'x')",
            "ALTER TABLE shop.t MODIFY v VARCHAR(9) CHARACTER SET utf8mb4, MODIFY t LONGTEXT",
            "INSERT INTO shop.t VALUES (2, 'abcdefghi', 'y')",
        ])
        .await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.t", "SELECT * FROM shop.t").await
}

/// Asserts that changes to equal key values stay in order when two merged shards have different key types.
async fn assert_shard_order_kept(flavor: Flavor) -> Result<()> {
    let mut fixture = WorkerFixture::start(flavor, Flavor::MariaDb, true).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.o1 (id DECIMAL(12,0) PRIMARY KEY, v INT)",
            "CREATE TABLE shop.o2 (id INT PRIMARY KEY, v SMALLINT)",
        ])
        .await?;
    fixture
        .target
        .run(&["CREATE DATABASE archive", "CREATE TABLE archive.every (id DECIMAL(12,0) PRIMARY KEY, v INT)"])
        .await?;
    fixture.set_rules(
        "    syncer-thread: 4\n    route-rules: [move]\n",
        "routes:\n  move:\n    schema-pattern: shop\n    table-pattern: o*\n    target-schema: archive\n    target-table: every\n",
    );
    fixture.mark_start().await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    let mut history = Vec::new();
    for n in 0..1500 {
        let (id, from, to) =
            (n % 3, if n % 2 == 0 { "o1" } else { "o2" }, if n % 2 == 0 { "o2" } else { "o1" });
        history.push(format!("INSERT INTO shop.{from} VALUES ({id}, {n})"));
        history.push(format!("DELETE FROM shop.{from} WHERE id = {id}"));
        history.push(format!("INSERT INTO shop.{to} VALUES ({id}, -{n})"));
        history.push(format!("DELETE FROM shop.{to} WHERE id = {id}"));
    }
    history.push("INSERT INTO shop.o1 VALUES (1, 1)".to_owned());
    history.push("INSERT INTO shop.o2 VALUES (2, 2)".to_owned());
    fixture.source.run(&history.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    fixture.wait_caught_up().await?;
    let seen = leader.wait_for_subtask("synced", TIMEOUT, |s| s.sync.is_some()).await?;
    assert!(seen.errors.is_empty(), "{:?}", seen.errors);
    assert_eq!(seen.sync.map(|s| s.rows_missed), Some(0));
    assert_same_rows(
        &fixture,
        "SELECT CAST(id AS CHAR), v FROM shop.o1 UNION ALL SELECT CAST(id AS CHAR), v FROM shop.o2",
        "SELECT CAST(id AS CHAR), v FROM archive.every",
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_of_other_types_keep_their_order_from_mariadb() -> Result<()> {
    assert_shard_order_kept(Flavor::MariaDb).await
}

/// The pre-check reports types that the target does not support.
#[tokio::test(flavor = "multi_thread")]
async fn types_of_mysql_97_that_the_target_lacks_fail_the_check() -> Result<()> {
    let mut fixture = WorkerFixture::start(Server::MySql97, Flavor::MariaDb, true).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.v (id INT PRIMARY KEY, v VECTOR(3), w VARCHAR(9), KEY low ((LOWER(w))))",
        ])
        .await?;
    fixture.load_first();
    let item = check_columns(&fixture).await?;
    assert_eq!(item.state, "failure", "{item:?}");
    assert!(item.message.contains("VECTOR") && item.message.contains("low"), "{item:?}");
    fixture
        .source
        .run(&["DROP TABLE shop.v", "CREATE TABLE shop.i (id INT PRIMARY KEY, hidden INT INVISIBLE)"])
        .await?;
    assert_eq!(check_columns(&fixture).await?.state, "success");
    let items = run_pre_check(&fixture).await?.items;
    let warned = |i: &CheckItem| i.state == "warning" && i.message.contains("invisible column hidden");
    assert!(items.iter().any(warned), "{items:?}");
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MySql, true).await?;
    fixture
        .source
        .run(&["CREATE DATABASE shop", "CREATE TABLE shop.u (id UUID PRIMARY KEY, i INET6)"])
        .await?;
    fixture.load_first();
    let item = check_columns(&fixture).await?;
    assert_eq!(item.state, "failure", "{item:?}");
    assert!(item.message.contains("UUID") && item.message.contains("INET6"), "{item:?}");
    fixture
        .source
        .run(&[
            "DROP TABLE shop.u",
            "CREATE TABLE shop.past (id INT PRIMARY KEY) WITH SYSTEM VERSIONING",
            "CREATE TABLE shop.old (id INT PRIMARY KEY) ENGINE=MyISAM",
            "CREATE TABLE shop.both (id INT PRIMARY KEY) ENGINE=MERGE UNION=(shop.old)",
        ])
        .await?;
    let item = check_columns(&fixture).await?;
    assert_eq!(item.state, "failure", "{item:?}");
    assert!(item.message.contains("`past` cannot be replicated: the table is system-versioned"), "{item:?}");
    assert!(item.message.contains("`both` cannot be replicated: the table's engine MRG_MyISAM"), "{item:?}");
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_narrower_column_takes_what_fits_on_mariadb() -> Result<()> {
        assert_narrower_columns_checked(Flavor::MariaDb).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_narrower_column_takes_what_fits_on_mysql() -> Result<()> {
        assert_narrower_columns_checked(Flavor::MySql).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn members_keep_their_names_where_the_lists_differ_mysql_to_mariadb() -> Result<()> {
        assert_members_mapped_by_name(Flavor::MySql, Flavor::MariaDb).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn shards_of_other_types_keep_their_order_from_mysql() -> Result<()> {
        assert_shard_order_kept(Flavor::MySql).await
    }
}
