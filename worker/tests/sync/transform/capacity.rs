//! Shows that no text column loses capacity in a conversion. The source server decides what a column can hold.
use anyhow::{Context as _, Result, ensure};
use dm_proto::worker::MetaStage;
use dm_tests::{Database, Server};
use mysql_async::prelude::Queryable as _;

use crate::harness::fixture::{WorkerFixture, assert_same_rows};

const TYPES: [&str; 5] = ["CHAR(255)", "VARCHAR(255)", "TINYTEXT", "TEXT", "TEXT(100)"];
/// The characters that grow most in UTF-8. Each character set has some of them.
const CHARACTERS: [&str; 7] = ["a", "é", "€", "я", "ｱ", "中", "😀"];
/// More characters than any of the types holds.
const OVERLONG: usize = 70_000;

/// Creates a table with a column of each type for each character set of the source, and fills every column to its limit.
/// With `is_added`, ALTER TABLE adds the columns. Returns the tables.
async fn create_full_tables(source: &Database, prefix: &str, is_added: bool) -> Result<Vec<String>> {
    let mut conn = source.conn().await?;
    conn.query_drop("SET NAMES utf8mb4, sql_mode = ''").await?;
    let listing = "SELECT CHARACTER_SET_NAME FROM information_schema.CHARACTER_SETS WHERE CHARACTER_SET_NAME <> 'binary'";
    let charsets: Vec<String> = conn.query(listing).await?;
    ensure!(charsets.len() >= 40, "{charsets:?}");

    let mut tables = Vec::new();
    for charset in charsets {
        let table = format!("shop.{prefix}_{charset}");
        let columns = Vec::from_iter(TYPES.iter().enumerate().map(|(number, ty)| format!("c{number} {ty}")));
        let columns = columns.join(", ");
        let definition = if is_added {
            format!(
                "CREATE TABLE {table} (id INT PRIMARY KEY) CHARSET {charset}; ALTER TABLE {table} ADD ({columns})"
            )
        } else {
            format!("CREATE TABLE {table} (id INT PRIMARY KEY, {columns}) CHARSET {charset}")
        };
        conn.query_drop(definition).await?;

        // Without strict mode, the server truncates each value to the capacity of its column.
        let rows = CHARACTERS.iter().enumerate().map(|(id, character)| {
            let value = format!(", REPEAT('{character}', {OVERLONG})");
            format!("({id}{})", value.repeat(TYPES.len()))
        });
        conn.query_drop(format!("INSERT INTO {table} VALUES {}", Vec::from_iter(rows).join(", "))).await?;
        tables.push(table);
    }
    Ok(tables)
}

#[tokio::test(flavor = "multi_thread")]
async fn full_columns_of_every_character_set_arrive_from_mysql_57() -> Result<()> {
    let mut fixture = WorkerFixture::start(Server::MySql57, Server::MySql84, true).await?;
    fixture.source.run(&["CREATE DATABASE shop"]).await?;
    let mut tables = create_full_tables(&fixture.source, "loaded", false).await?;

    fixture.load_first();
    fixture.set_rules("", "transform: {charset: utf8mb4, latin1: convert}\n");
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    tables.extend(create_full_tables(&fixture.source, "created", false).await?);
    tables.extend(create_full_tables(&fixture.source, "added", true).await?);
    fixture.wait_caught_up().await?;

    let query = |table: &str, value: fn(usize) -> String| {
        let digests = Vec::from_iter((0..TYPES.len()).map(|number| format!("MD5({})", value(number))));
        format!("SELECT '{table}', id, {} FROM {table}", digests.join(", "))
    };
    for table in &tables {
        let on_source = query(table, |number| format!("CONVERT(c{number} USING utf8mb4)"));
        let on_target = query(table, |number| format!("c{number}"));
        assert_same_rows(&fixture, &on_source, &on_target).await.with_context(|| table.clone())?;
    }

    let charsets = "SELECT DISTINCT CHARACTER_SET_NAME FROM information_schema.COLUMNS \
                    WHERE TABLE_SCHEMA = 'shop' AND COLUMN_NAME <> 'id'";
    assert_eq!(fixture.target.rows(charsets).await?, ["'utf8mb4'"]);
    Ok(())
}
