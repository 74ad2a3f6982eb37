//! Definitions from `binlog-schema update` that differ from the source's, and a filter whose column is dropped.
use anyhow::{Context, Result, ensure};
use dm_tests::{Pair, pairs};

use super::task::{Task, column, run};

/// A column's type on the source and on the target, a value, and its text on the target.
const WIDER: [[&str; 4]; 9] = [
    ["INT", "BIGINT", "-2147483648", "-2147483648"],
    ["INT UNSIGNED", "BIGINT", "4294967295", "4294967295"],
    ["BIGINT UNSIGNED", "DECIMAL(20)", "18446744073709551615", "18446744073709551615"],
    ["DECIMAL(4,1)", "DECIMAL(9,3)", "-1.5", "-1.500"],
    ["FLOAT NOT NULL", "DOUBLE", "0.5", "0.5"],
    ["TIME", "TIME(3)", "'-01:02:03'", "-01:02:03.000"],
    ["VARCHAR(5) CHARSET latin1", "VARCHAR(9)", "'Ã©'", "Ã©"],
    ["CHAR(2)", "TEXT", "'ü'", "ü"],
    ["ENUM('a')", "ENUM('a','b')", "'a'", "a"],
];
/// Like [`WIDER`], for types whose row events look alike.
const ALIKE: [[&str; 4]; 4] = [
    ["TEXT CHARSET latin1", "TEXT", "'Ã©'", "Ã©"],
    ["VARCHAR(8) CHARSET latin1", "VARCHAR(2)", "'Ã©'", "Ã©"],
    ["ENUM('a','b')", "ENUM('b','a')", "'a'", "a"],
    ["SET('a','b')", "SET('c','b','a')", "'a'", "a"],
];

fn create(table: &str, columns: &[[&str; 4]], side: usize) -> String {
    let columns: Vec<_> = columns.iter().enumerate().map(|(n, c)| format!("c{n} {}", c[side])).collect();
    format!("CREATE TABLE {table} (id INT PRIMARY KEY, {}) CHARSET utf8mb4", columns.join(", "))
}

fn join(columns: &[[&str; 4]], field: usize) -> String {
    Vec::from_iter(columns.iter().map(|column| column[field])).join(",")
}

async fn values_are_exact(pair: Pair) -> Result<()> {
    let mut task = Task::prepare(pair).await?;
    let tables: [(&str, &[_]); 5] =
        [("wider", &WIDER), ("filed", &WIDER), ("alike", &ALIKE), ("altered", &ALIKE), ("refused", &ALIKE)];
    for (table, columns) in tables {
        run(&task.source, &create(table, columns, 0)).await?;
        run(&task.target, &create(table, columns, 1)).await?;
    }
    run(&task.source, "CREATE TABLE moved (id INT PRIMARY KEY, a INT, b INT UNSIGNED)").await?;
    run(&task.target, "CREATE TABLE moved (id INT PRIMARY KEY, b BIGINT, extra INT, a INT)").await?;
    task.dmctl("start-task t.yaml").await?;
    task.synced().await?;
    task.dmctl("pause-task t").await?;
    for (table, columns) in tables {
        run(&task.source, &format!("INSERT INTO {table} VALUES (1, {})", join(columns, 2))).await?;
    }
    let later = "INSERT INTO moved VALUES (1, 2, 3); ALTER TABLE altered ADD z INT; ALTER TABLE wider MODIFY c1 BIGINT";
    run(&task.source, later).await?;
    for table in ["wider", "alike", "altered", "moved"] {
        task.dmctl(&format!("binlog-schema update t shop {table} --from-target -s s")).await?;
    }
    let from_file = |table: &str, create: &str| {
        let file = task.cluster.write("table.sql", create)?;
        anyhow::Ok(format!("binlog-schema update t shop {table} {} -s s", file.display()))
    };
    task.dmctl(&from_file("filed", &create("filed", &WIDER, 1))?).await?;
    for (table, create) in [
        ("refused", create("refused", &ALIKE, 1)),
        ("refused", create("refused", &ALIKE, 0).replace("id INT", "id INT UNSIGNED")),
    ] {
        let list = format!("binlog-schema list t shop {table} -s s");
        let before = task.output(&list).await?;
        let refusal = task.output(&from_file(table, &create)?).await?;
        ensure!(refusal.contains("code=36027"), "{refusal}");
        assert_eq!(task.output(&list).await?, before);
        task.follow(&refusal).await?;
    }
    task.dmctl("resume-task t").await?;
    task.crash_worker()?;
    task.synced().await?;
    for (table, columns) in tables {
        let names = Vec::from_iter((0..columns.len()).map(|n| format!("c{n}"))).join(",");
        let values =
            column(&task.target, &format!("SELECT CONCAT_WS(',', {names}) FROM shop.{table}")).await?;
        assert_eq!(values, join(columns, 3), "{table}");
    }
    assert_eq!(column(&task.target, "SELECT CONCAT(a, b) FROM shop.moved").await?, "23");
    Ok(())
}

#[tokio::test]
async fn the_advice_continues_after_a_filtered_column_is_dropped() -> Result<()> {
    let mut task = Task::prepare(pairs::MARIADB_TO_MARIADB).await?;
    run(&task.source, "CREATE TABLE t (id INT PRIMARY KEY, a INT)").await?;
    let unfiltered = task.file.clone();
    task.file.instance = vec!["expression-filters: [f]".into()];
    task.file.extra =
        vec!["expression-filter: {f: {schema: shop, table: t, insert-value-expr: a = 1}}".into()];
    task.dmctl("start-task t.yaml").await?;
    task.synced().await?;
    run(&task.source, "INSERT INTO t VALUES (1, 1), (2, 2); ALTER TABLE t DROP a; INSERT INTO t VALUES (3)")
        .await?;
    let error = task.wait_error().await?;
    task.file = unfiltered;
    task.follow(error["Workaround"].as_str().context("no advice")?).await?;
    task.synced().await?;
    assert_eq!(column(&task.target, "SELECT id FROM shop.t").await?, "2 3");
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn values_are_exact_without_column_metadata() -> Result<()> {
        values_are_exact(pairs::MYSQL_57_TO_80).await
    }
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn values_are_exact_with_column_metadata() -> Result<()> {
        values_are_exact(pairs::MYSQL_80_TO_MARIADB).await
    }
}
