//! Loads and replicates edge values of every column type between pairs of servers. The results are compared
//! by server-side checksums and byte by byte.
use anyhow::{Context, Result};
use dm_proto::worker::MetaStage;
use dm_tests::{Database, Flavor, Pair, Progress, Server, pairs, poll};
use mysql_async::prelude::Queryable;

use crate::harness::{
    column_type_tables::{TypeTable, supported_tables},
    fixture::{CATCH_UP_TIMEOUT, WorkerFixture},
};

/// Table prefixes and `id` columns. Rows of `k_` tables are matched by primary key, rows of `n_` tables by
/// all columns.
const KINDS: [(&str, &str); 2] = [("k_", "id INT PRIMARY KEY"), ("n_", "id INT")];

/// Session settings that allow zero dates and use a time zone other than UTC.
const SESSION: &str = "SET NAMES utf8mb4, sql_mode='NO_ENGINE_SUBSTITUTION', time_zone='+05:30'";

/// Runs the statements in a non-strict session whose time zone changes part way through.
pub(crate) async fn run_non_strict(db: &Database, statements: &[String]) -> Result<()> {
    let mut conn = db.conn().await?;
    conn.query_drop(SESSION).await?;
    for (n, sql) in statements.iter().enumerate() {
        if n % 7 == 3 {
            conn.query_drop("SET time_zone='-08:00'").await?;
        }
        conn.query_drop(sql).await.with_context(|| sql.clone())?;
    }
    conn.disconnect().await?;
    Ok(())
}

/// Returns CREATE TABLE statements for a keyed and a keyless variant of each table, with `name` as a suffix.
pub(crate) fn create_statements(all: &[TypeTable], name: &str) -> Vec<String> {
    let table = |(prefix, key): &(&str, &str), (table, columns, _): &TypeTable| {
        format!("CREATE TABLE fid.{prefix}{table}{name} ({key}, {columns}) DEFAULT CHARSET=utf8mb4")
    };
    KINDS.iter().flat_map(|kind| all.iter().map(|t| table(kind, t))).collect()
}

/// Returns INSERT statements with IDs starting at `from`, including a row of NULLs for each table.
pub(crate) fn insert_statements(all: &[TypeTable], name: &str, from: usize) -> Vec<String> {
    let mut out = Vec::new();
    for (prefix, _) in KINDS {
        for (table, _, rows) in all {
            for (n, row) in rows.iter().enumerate() {
                out.push(format!("INSERT INTO fid.{prefix}{table}{name} SET id={}, {row}", from + n));
            }
            out.push(format!("INSERT INTO fid.{prefix}{table}{name} SET id={}", from + rows.len()));
        }
    }
    out
}

/// Returns statements that give each row the values of the next one, and delete the first row and the row of
/// NULLs. They form one transaction, so that rows of keyed tables are batched.
pub(crate) fn change_statements(all: &[TypeTable], name: &str, from: usize) -> Vec<String> {
    let mut out = vec!["BEGIN".to_owned()];
    for (prefix, _) in KINDS {
        for (table, _, rows) in all {
            for n in 0..rows.len() {
                let next = rows[(n + 1) % rows.len()];
                out.push(format!("UPDATE fid.{prefix}{table}{name} SET {next} WHERE id={}", from + n));
            }
            out.push(format!(
                "DELETE FROM fid.{prefix}{table}{name} WHERE id IN ({}, {from})",
                from + rows.len()
            ));
        }
    }
    out.push("COMMIT".to_owned());
    out
}

/// Returns an expression for the column that MySQL and MariaDB format identically.
fn comparable_expression(column: &str, data_type: &str) -> String {
    let c = format!("`{column}`");
    match data_type {
        "float" => format!("{c}*1e0"),
        "double" => format!("CONCAT({c})"),
        "bit" => format!("CAST({c} AS UNSIGNED)"),
        "enum" | "set" => format!("CONCAT(CAST({c} AS UNSIGNED),':',HEX(CONVERT({c} USING utf8mb4)))"),
        // MariaDB stores the text and MySQL the value. The row comparison checks the content.
        "json" => format!("CONCAT(JSON_TYPE({c}) IN ('OBJECT','ARRAY'),JSON_LENGTH({c}),JSON_DEPTH({c}))"),
        "year" | "date" | "time" | "datetime" | "timestamp" | "uuid" | "inet4" | "inet6" | "decimal" => {
            format!("CAST({c} AS CHAR)")
        }
        t if t.ends_with("int") && !t.ends_with("point") => format!("CAST({c} AS CHAR)"),
        _ => format!("HEX({c})"),
    }
}

/// Returns the row count and checksums of each column in `db`, using the column types found in `types`.
async fn checksums(db: &Database, types: &Database) -> Result<Vec<String>> {
    let mut conn = types.conn().await?;
    let columns: Vec<(String, String, String)> = conn
        .query(
            "SELECT table_name, column_name, LOWER(data_type) FROM information_schema.columns \
             WHERE table_schema = 'fid' ORDER BY table_name, ordinal_position",
        )
        .await?;
    conn.disconnect().await?;
    let mut conn = db.conn().await?;
    conn.query_drop("SET time_zone='+00:00'").await?;
    let mut out = Vec::new();
    for (table, _, _) in columns.iter().filter(|(_, c, _)| c == "id") {
        for (_, column, data_type) in columns.iter().filter(|(t, _, _)| t == table) {
            // MariaDB shows JSON as LONGTEXT.
            let json = column == "j" && table.contains("docs");
            let form = comparable_expression(column, if json { "json" } else { data_type });
            let sum = format!("CRC32(CONCAT(IFNULL(id,'-'),'|',IFNULL({form},'NULL')))");
            let sql = format!("SELECT COUNT(*), BIT_XOR({sum}), CAST(SUM({sum}) AS CHAR) FROM fid.`{table}`");
            let row: (u64, u64, Option<String>) =
                conn.query_first(&sql).await.context(sql)?.context("sum")?;
            out.push(format!("{table}.{column}: {row:?}"));
        }
    }
    conn.disconnect().await?;
    Ok(out)
}

/// Waits for the target to catch up and asserts that database `fid` is equal on both servers. `when` labels a
/// failure.
pub(crate) async fn assert_all_columns_equal(fixture: &WorkerFixture, when: &str) -> Result<()> {
    fixture.wait_caught_up().await?;
    let source = checksums(&fixture.source, &fixture.source).await?;
    // The marker may overtake rows of other tables on another connection.
    let mut target = Vec::new();
    let caught_up = poll(CATCH_UP_TIMEOUT, "equal checksums", async || {
        target = checksums(&fixture.target, &fixture.source).await?;
        Ok(if source == target { Progress::Done(()) } else { Progress::Pending })
    })
    .await;
    assert!(source.len() > 100, "{when}: {} columns", source.len());
    let wrong: Vec<_> = source.iter().zip(&target).filter(|(s, t)| s != t).collect();
    if let Some((column, _)) = wrong.first() {
        let name = column.split(':').next().unwrap_or_default();
        let (table, column) = name.split_once('.').context("a column")?;
        let sql = format!("SELECT id, CONCAT('<', `{column}`, '>'), LENGTH(`{column}`) FROM fid.`{table}`");
        let (left, right) = (fixture.source.rows(&sql).await?, fixture.target.rows(&sql).await?);
        panic!("{when}: {wrong:#?} {left:#?} {right:#?}");
    }
    caught_up?;
    let diff = fixture.compare(&["fid"]).await?;
    assert!(diff.is_equal(), "{when}: {diff}");
    Ok(())
}

async fn assert_every_type_migrates((source, target): Pair) -> Result<()> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    let all = supported_tables((source, target));
    let invisible_key = source.flavor() == Flavor::MySql && ![source, target].contains(&Server::MySql57);
    run_non_strict(&fixture.source, &["CREATE DATABASE fid CHARACTER SET utf8mb4".to_owned()]).await?;
    run_non_strict(&fixture.source, &create_statements(&all, "")).await?;
    if invisible_key {
        let mut conn = fixture.source.conn().await?;
        conn.query_drop("SET sql_generate_invisible_primary_key=ON").await?;
        conn.query_drop("CREATE TABLE fid.gipk (id INT, v VARCHAR(9))").await?;
        conn.query_drop("INSERT INTO fid.gipk VALUES (1, 'a'), (NULL, NULL), (1, 'a')").await?;
        conn.disconnect().await?;
    }
    run_non_strict(&fixture.source, &insert_statements(&all, "", 0)).await?;
    fixture.load_first();
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    assert_all_columns_equal(&fixture, "loaded").await?;
    run_non_strict(&fixture.source, &insert_statements(&all, "", 100)).await?;
    assert_all_columns_equal(&fixture, "inserted").await?;
    let mut later = change_statements(&all, "", 0);
    later.extend(change_statements(&all, "", 100));
    if invisible_key {
        later.push("INSERT INTO fid.gipk VALUES (2, 'b')".to_owned());
        later.push("UPDATE fid.gipk SET v = 'c' WHERE id = 1 LIMIT 1".to_owned());
    }
    if source.flavor() == target.flavor() {
        // These tables are created by replicated DDL instead of by the load.
        later.extend(create_statements(&all, "_made"));
        later.extend(insert_statements(&all, "_made", 0));
        later.extend(change_statements(&all, "_made", 0));
    }
    run_non_strict(&fixture.source, &later).await?;
    assert_all_columns_equal(&fixture, "updated and deleted").await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_type_from_mariadb_to_80() -> Result<()> {
    assert_every_type_migrates(pairs::MARIADB_TO_80).await
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn every_type_from_mysql_57_to_80() -> Result<()> {
        assert_every_type_migrates(pairs::MYSQL_57_TO_80).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn every_type_of_mysql_97() -> Result<()> {
        assert_every_type_migrates((Server::MySql97, Server::MySql97)).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn every_type_from_mysql_80_to_57() -> Result<()> {
        assert_every_type_migrates(pairs::MYSQL_80_TO_57).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn every_type_from_mariadb_to_mariadb() -> Result<()> {
        assert_every_type_migrates(pairs::MARIADB_TO_MARIADB).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn every_type_from_mysql_80_to_84() -> Result<()> {
        assert_every_type_migrates(pairs::MYSQL_80_TO_84).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn every_type_from_mysql_80_to_mariadb() -> Result<()> {
        assert_every_type_migrates(pairs::MYSQL_80_TO_MARIADB).await
    }
}
