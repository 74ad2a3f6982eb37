//! Stored generated columns, which the target computes again.
use anyhow::{Context as _, Result};
use dm_proto::worker::{MetaStage, Stage};
use dm_tests::{Pair, Server, pairs};

use crate::{
    harness::fixture::{CATCH_UP_TIMEOUT, WorkerFixture, run_pre_check},
    rows::value_edge_cases::{
        assert_same, run_as_utf8mb4, start_task, tidb_fixture, wait_for_code_and_error,
    },
};

/// `simple` is evaluated by the worker, `mixed` by the servers.
const GENERATED_TABLES: [&str; 3] = [
    "CREATE DATABASE d",
    "CREATE TABLE d.simple (id INT, ts TIMESTAMP NULL, n INT, d DATE AS (DATE(ts)) STORED, h INT AS (HOUR(ts)) STORED)",
    "CREATE TABLE d.mixed (id INT PRIMARY KEY, ts TIMESTAMP(3) NULL, n INT, s VARCHAR(9) CHARSET latin1 DEFAULT 'é', \
     hour INT AS (HOUR(ts)) VIRTUAL, label VARCHAR(40) AS (CONCAT(s, hour, ':', MINUTE(ts), '/', n)) STORED, \
     day DATE AS (ts + INTERVAL 1 DAY) STORED) CHARSET utf8mb4",
];

/// Writes rows with ids from `first` in sessions with several time zones.
async fn write_in_zones(fixture: &WorkerFixture, first: usize) -> Result<()> {
    for (id, zone) in (first..).step_by(3).zip(["+02:00", "+00:00", "-05:00", "+05:45"]) {
        let values = format!(
            "({id}, '2025-07-01 00:30:00', 0), ({id} + 1, '2025-12-31 23:50:01', 0), ({id} + 2, NULL, 0)"
        );
        let [simple, mixed] =
            ["simple", "mixed"].map(|table| format!("INSERT INTO d.{table} (id, ts, n) VALUES {values}"));
        run_as_utf8mb4(
            &fixture.source,
            &["SET sql_mode = ''", &format!("SET time_zone = '{zone}'"), &simple, &mixed],
        )
        .await?;
    }
    Ok(())
}

async fn replicate_zone_dependent_columns((source, target): Pair) -> Result<()> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    run_as_utf8mb4(&fixture.source, &GENERATED_TABLES).await?;
    write_in_zones(&fixture, 0).await?;
    fixture.load_first();
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    write_in_zones(&fixture, 100).await?;
    for table in ["simple", "mixed"] {
        let update = format!("UPDATE d.{table} SET n = n + 1, ts = ts + INTERVAL 0 DAY WHERE id % 2 = 0");
        let delete = format!("DELETE FROM d.{table} WHERE id IN (1, 101)");
        fixture.source.run(&["SET sql_mode = '', time_zone = '+09:00'", &update, &delete]).await?;
    }
    fixture.wait_caught_up().await?;
    assert_same(&fixture, "SELECT id, UNIX_TIMESTAMP(ts), n, d, h FROM d.simple").await?;
    assert_same(&fixture, "SELECT id, UNIX_TIMESTAMP(ts), n, HEX(label), day FROM d.mixed").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_generated_columns_keep_the_values_of_the_time_zone_that_wrote_them() -> Result<()> {
    replicate_zone_dependent_columns(pairs::MYSQL_57_TO_80).await
}

/// Writes one row before the load and one afterwards. Each has to stop the task before it reaches the target, and to
/// arrive after the statement that the error advises.
async fn assert_stops_and_recovers(
    (source, target): Pair,
    setting: &str,
    columns: &str,
    value: &str,
) -> Result<()> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    let create = |table| format!("CREATE TABLE d.{table} (id INT PRIMARY KEY, {columns} STORED)");
    let insert = |table| format!("INSERT INTO d.{table} (id, c) VALUES (1, NULL), (2, {value})");
    run_as_utf8mb4(
        &fixture.source,
        &[setting, "CREATE DATABASE d", &create("loaded"), &create("streamed"), &insert("loaded")],
    )
    .await?;
    fixture.load_first();
    let leader = start_task(&fixture).await?;
    for table in ["loaded", "streamed"] {
        let (code, error) = wait_for_code_and_error(&leader).await?;
        assert!(code == 51107 && error.contains(&format!("`d`.`{table}` (`g`)")), "{error}");
        assert!(fixture.target.rows(&format!("SELECT id FROM d.{table}")).await?.is_empty());
        let report = leader.wait_for_subtask("an error", CATCH_UP_TIMEOUT, |s| !s.errors.is_empty()).await?;
        let advice = &report.errors[0].workaround;
        fixture.target.run(&[advice.split('"').nth(1).context("no statement")?]).await?;
        fixture.resume(&leader).await?;
        leader
            .wait_for_subtask("the sync unit", CATCH_UP_TIMEOUT, |s| {
                s.unit == "Sync" && s.stage() == Stage::Running
            })
            .await?;
        fixture.wait_caught_up().await?;
        assert_same(&fixture, &format!("SELECT id, g FROM d.{table}")).await?;
        if table == "loaded" {
            // The settings of the session that opens a table determine its generated values.
            run_as_utf8mb4(&fixture.source, &[setting, "FLUSH LOCAL TABLES", &insert("streamed")]).await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_in_another_locale_stops_the_task_from_mysql_80_to_84() -> Result<()> {
    let columns = "c DATE, g VARCHAR(20) AS (MONTHNAME(c))";
    assert_stops_and_recovers(pairs::MYSQL_80_TO_84, "SET lc_time_names = 'de_DE'", columns, "'2025-07-01'")
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quotient_with_another_precision_stops_the_task_from_mariadb_to_80() -> Result<()> {
    let columns = "c INT, g DECIMAL(30,20) AS (c / 7)";
    assert_stops_and_recovers(pairs::MARIADB_TO_80, "SET div_precision_increment = 20", columns, "1").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_comparison_without_padding_stops_the_task_from_mysql_80_to_57() -> Result<()> {
    assert_stops_and_recovers(pairs::MYSQL_80_TO_57, "DO 0", "c VARCHAR(5), g INT AS (c = 'A')", "'a '").await
}

/// Returns the columns of every type whose values all servers compute alike.
fn portable_columns(source: Server) -> String {
    let mut columns = vec![
        "gi BIGINT UNSIGNED AS (n + 1000)",
        "gd DECIMAL(20,6) AS (n / 8)",
        "gf FLOAT AS (n * 1.1e0)",
        "gr DOUBLE AS (n / 3e0)",
        "gb BIT(9) AS (n & 255)",
        "gy YEAR AS (2000 + (n & 15))",
        "gt TIME(3) AS (SEC_TO_TIME(n))",
        "ga DATETIME(6) AS (ts + INTERVAL n SECOND)",
        "gc CHAR(12) CHARSET latin1 AS (CONCAT(s, ' '))",
        "gv VARBINARY(30) AS (UNHEX(MD5(s)))",
        "gl LONGTEXT AS (REPEAT(s, n * n))",
        "ge ENUM('x','y') AS (IF(n & 1, 'x', 'y'))",
        "gs SET('x','y') AS (IF(n & 1, 'x,y', ''))",
    ];
    if source != Server::MariaDb {
        columns.extend(["gj JSON AS (JSON_OBJECT('n', n, 's', s))", "gp POINT AS (POINT(n, 0.5))"]);
    }
    columns.iter().map(|column| format!(", {column} STORED")).collect()
}

/// Asserts that the check of generated values does not stop a task whose values are correct.
async fn assert_equal_values_pass(mut fixture: WorkerFixture, source: Server) -> Result<()> {
    let create = format!(
        "CREATE TABLE d.t (n INT, k VARCHAR(9) NOT NULL, id INT NOT NULL, s VARCHAR(9), ts DATETIME(6){}, \
         PRIMARY KEY (k, id)) CHARSET utf8mb4",
        portable_columns(source)
    );
    let insert = |ids: std::ops::Range<u32>| {
        let values: Vec<_> =
            ids.map(|id| format!("({id} % 300, 'é', {id}, 'it''s é', '2025-07-01 00:30:00.5')")).collect();
        format!("INSERT INTO d.t (n, k, id, s, ts) VALUES {}", values.join(","))
    };
    run_as_utf8mb4(
        &fixture.source,
        &["CREATE DATABASE d", &create, &insert(0..250), "INSERT INTO d.t (k, id) VALUES ('', 0)"],
    )
    .await?;
    fixture.load_first();
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    let changes = [
        "BEGIN",
        &insert(250..500),
        "UPDATE d.t SET n = n + 1 WHERE id % 3 = 0",
        "UPDATE d.t SET s = NULL WHERE id % 5 = 0",
        "UPDATE d.t SET k = 'É', id = id + 1000, n = 7 WHERE id % 70 = 1",
        "REPLACE INTO d.t (n, k, id) VALUES (1, 'a', 1), (2, 'A', 1), (3, 'a', 1)",
        "COMMIT",
        "SET binlog_row_image = 'MINIMAL'",
        "UPDATE d.t SET n = 5 WHERE id < 9",
    ];
    run_as_utf8mb4(&fixture.source, &changes).await?;
    fixture.wait_caught_up().await?;
    assert_same(&fixture, "SELECT HEX(k), id, gi, gd, gb + 0, gy, gt, ga, HEX(CONVERT(gc USING utf8mb4)), HEX(gv), MD5(gl), ge, gs FROM d.t").await
}

#[tokio::test(flavor = "multi_thread")]
async fn equal_values_of_every_type_pass_the_check() -> Result<()> {
    let (source, target) = pairs::MYSQL_57_TO_84;
    assert_equal_values_pass(WorkerFixture::start(source, target, true).await?, source).await
}

async fn replicate_with_advised_globals((source, target): Pair) -> Result<()> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    let globals = "SET GLOBAL lc_time_names = 'de_DE', GLOBAL div_precision_increment = 20, GLOBAL default_week_format = 3";
    fixture.source.run(&[globals]).await?;
    let items = run_pre_check(&fixture).await?.items.into_iter();
    let warnings: Vec<_> =
        items.filter(|item| item.name == "target_session" && item.state == "warning").collect();
    assert_eq!(warnings.len(), 3, "{warnings:?}");
    for warning in warnings {
        fixture.target.run(&[warning.instruction.split('`').nth(1).context("no statement")?]).await?;
    }
    let create = "CREATE TABLE d.t (id INT PRIMARY KEY, c DATE DEFAULT '2025-07-01', m VARCHAR(20) AS (MONTHNAME(c)) STORED, \
                  q DECIMAL(30,20) AS (id / 7) STORED, w INT AS (WEEK(c)) STORED)";
    fixture
        .source
        .run(&["CREATE DATABASE d", create, "INSERT INTO d.t (id) VALUES (1)", "FLUSH LOCAL TABLES"])
        .await?;
    fixture.load_first();
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.wait_caught_up().await?;
    fixture.source.run(&["INSERT INTO d.t (id) VALUES (8)"]).await?;
    fixture.wait_caught_up().await?;
    assert_same(&fixture, "SELECT * FROM d.t").await?;
    let query = "SELECT COUNT(*) FROM d.t WHERE q - id DIV 7 = 0.14285714285714285714 AND m <> 'July'";
    assert_eq!(fixture.source.rows(query).await?, ["'2'"]);
    Ok(())
}

/// The worker's sessions must not change a value on either server.
#[tokio::test(flavor = "multi_thread")]
async fn values_follow_the_global_variables_of_the_source() -> Result<()> {
    replicate_with_advised_globals(pairs::MYSQL_57_TO_80).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pre_check_names_tables_whose_values_cannot_be_compared() -> Result<()> {
    let mut fixture = WorkerFixture::start(Server::MariaDb, Server::MariaDb, true).await?;
    run_as_utf8mb4(&fixture.source, &GENERATED_TABLES).await?;
    fixture.load_first();
    let items = run_pre_check(&fixture).await?.items;
    let warning =
        items.iter().find(|item| item.message.contains("stored generated columns")).context("no warning")?;
    assert!(warning.state == "warning" && warning.message.ends_with(": `d`.`simple`"), "{warning:?}");
    Ok(())
}

/// A filter may skip changes on purpose, so the target's rows need not equal the before images.
#[tokio::test(flavor = "multi_thread")]
async fn an_update_of_rows_that_differ_on_the_target_passes_the_check() -> Result<()> {
    let mut fixture = WorkerFixture::start(Server::MariaDb, Server::MariaDb, true).await?;
    let create = "CREATE TABLE d.t (id INT PRIMARY KEY, a INT, b INT, g INT AS (a + b) STORED)";
    run_as_utf8mb4(
        &fixture.source,
        &["CREATE DATABASE d", create, "INSERT INTO d.t (id, a, b) VALUES (1, 1, 1), (2, 2, 2)"],
    )
    .await?;
    fixture.load_first();
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.wait_caught_up().await?;
    fixture.target.run(&["UPDATE d.t SET a = 0"]).await?;
    fixture.source.run(&["UPDATE d.t SET b = b + 10"]).await?;
    fixture.wait_caught_up().await?;
    assert_same(&fixture, "SELECT * FROM d.t").await
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_generated_value_that_no_time_zone_gives_stops_the_task_before_the_row() -> Result<()> {
        let mut fixture = WorkerFixture::start(Server::MariaDb, Server::MariaDb, true).await?;
        let create = |table| {
            format!(
                "CREATE TABLE d.{table} (id INT PRIMARY KEY, ts TIMESTAMP NULL, m INT AS (MINUTE(ts)) STORED)"
            )
        };
        let insert = |table| format!("INSERT INTO d.{table} (id, ts) VALUES (42, '2025-07-01 00:30:00')");
        let zone = "SET time_zone = '+00:07'";
        fixture
            .source
            .run(&["CREATE DATABASE d", &create("loaded"), &create("streamed"), zone, &insert("loaded")])
            .await?;
        fixture.load_first();
        let leader = start_task(&fixture).await?;
        for (table, row) in [("loaded", "id = 42"), ("streamed", "`id`=42")] {
            let (code, error) = wait_for_code_and_error(&leader).await?;
            assert!(
                code == 51107 && error.contains(&format!("`d`.`{table}`")) && error.contains(row),
                "{error}"
            );
            fixture.target.run(&[&format!("ALTER TABLE d.{table} MODIFY m INT")]).await?;
            fixture.resume(&leader).await?;
            leader
                .wait_for_subtask("the sync unit", CATCH_UP_TIMEOUT, |s| {
                    s.unit == "Sync" && s.stage() == Stage::Running
                })
                .await?;
            fixture.wait_caught_up().await?;
            assert_same(&fixture, &format!("SELECT id, UNIX_TIMESTAMP(ts), m FROM d.{table}")).await?;
            if table == "loaded" {
                fixture.source.run(&[zone, &insert("streamed")]).await?;
            }
        }
        Ok(())
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn replicate_zone_dependent_columns_from_mariadb_to_mariadb() -> Result<()> {
        replicate_zone_dependent_columns(pairs::MARIADB_TO_MARIADB).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn replicate_zone_dependent_columns_from_mysql_80_to_57() -> Result<()> {
        replicate_zone_dependent_columns(pairs::MYSQL_80_TO_57).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn replicate_with_advised_globals_from_mysql_84_to_80() -> Result<()> {
        replicate_with_advised_globals(pairs::MYSQL_84_TO_80).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn equal_values_of_every_type_pass_the_check_between_families() -> Result<()> {
        for (source, target) in [pairs::MARIADB_TO_80, pairs::MYSQL_80_TO_MARIADB] {
            assert_equal_values_pass(WorkerFixture::start(source, target, true).await?, source)
                .await
                .context(source)?;
        }
        let (fixture, _tidb) = tidb_fixture(Server::MariaDb, &[]).await?;
        assert_equal_values_pass(fixture, Server::MariaDb).await
    }
}
