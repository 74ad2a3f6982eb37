//! The values of an excluded column reach neither the target nor any output.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Database, FixtureOptions, Migration, pairs, wait_until, wait_until_value};

const TIMEOUT: Duration = Duration::from_secs(120);
/// Every excluded value contains this number, and no other value does.
const MARKER: &str = "4111222233334444";

/// Fails if `text` has the marker, also as hexadecimal digits.
fn check_text(origin: &str, text: &str) -> Result<()> {
    let hex: String = MARKER.chars().flat_map(|digit| ['3', digit]).collect();
    let leak = text.lines().find(|line| line.contains(MARKER) || line.contains(&hex));
    ensure!(leak.is_none(), "{origin} has an excluded value: {leak:?}");
    Ok(())
}

/// Runs `dmctl` until its output has `expected`, which shows that the command has printed the row in question.
async fn check_output(m: &Migration, args: &[&str], expected: &str) -> Result<()> {
    let text = wait_until_value(TIMEOUT, expected, async || {
        let output = m.cluster.dmctl(args).await?;
        let text = output.stdout + &output.stderr;
        ensure!(text.contains(expected), "{text}");
        Ok(Some(text))
    })
    .await?;
    check_text(&args.join(" "), &text)
}

/// Returns the contents of a server's binlog files.
async fn read_binlog(server: &Database) -> Result<String> {
    let index: String = server.value("SELECT @@log_bin_index").await?;
    let directory = Path::new(&index).parent().context("the index has no directory")?;
    let mut text = String::new();
    for file in std::fs::read_to_string(&index)?.lines() {
        text += &String::from_utf8_lossy(&std::fs::read(directory.join(file))?);
    }
    Ok(text)
}

/// Returns every statement that the server has received, including those that it has only prepared or has rejected.
async fn read_general_log(server: &Database) -> Result<String> {
    let path: String = server.value("SELECT @@general_log_file").await?;
    let directory: String = server.value("SELECT @@datadir").await?;
    Ok(String::from_utf8_lossy(&std::fs::read(Path::new(&directory).join(path))?).into_owned())
}

async fn wait_for_copy(m: &Migration) -> Result<()> {
    for table in ["customer", "premade"] {
        let query = format!("SELECT id, name FROM shop.{table}");
        let expected = m.source.rows(&query).await?;
        wait_until(TIMEOUT, "the other columns", async || Ok(m.target.rows(&query).await? == expected))
            .await?;
    }
    Ok(())
}

async fn replicate_changes(m: &Migration) -> Result<()> {
    for table in ["shop.customer", "shop.premade"] {
        m.source
            .run(&[
                &format!("INSERT INTO {table} SELECT id + 1000, card, name FROM {table}"),
                &format!("UPDATE {table} SET card = CONCAT(card, 'a')"),
                &format!("UPDATE {table} SET name = 'renamed', card = CONCAT(card, 'b') WHERE id % 2"),
                // These images have nothing to write, in a single-row and in a multi-row statement.
                "SET binlog_row_image = MINIMAL",
                &format!("UPDATE {table} SET card = CONCAT(card, 'c') WHERE id = 1"),
                &format!("DELETE FROM {table} WHERE id = 9"),
                &format!("UPDATE {table} SET card = CONCAT(card, 'd')"),
                &format!("INSERT INTO {table} (id, card) VALUES (5000, '{MARKER}')"),
            ])
            .await?;
    }
    wait_for_copy(m).await?;
    m.wait_synced().await
}

async fn show_differences(m: &Migration) -> Result<()> {
    m.target
        .run(&["DELETE FROM shop.customer WHERE id = 2", "DELETE FROM shop.premade WHERE id = 2"])
        .await?;
    check_output(m, &["diff", "shop"], "name 2").await?;

    let script = m.cluster.dir().join("fix.sql");
    m.cluster.dmctl(&["diff", "shop", "--fix-sql", script.to_str().context("invalid path")?]).await?;
    let script = std::fs::read_to_string(script)?;
    ensure!(script.contains("name 2"), "{script}");
    check_text("the repair script", &script)?;
    m.command(&["diff", "shop", "--repair", "--yes"]).await?;

    // The trigger makes the validator report a row that the stream has written.
    m.target
        .run(&[
            "CREATE TRIGGER shop.spoil BEFORE INSERT ON shop.customer FOR EACH ROW SET NEW.name = 'spoilt'",
        ])
        .await?;
    m.source.run(&[&format!("INSERT INTO shop.customer VALUES (6000, '{MARKER}', 'validated')")]).await?;
    check_output(m, &["validation", "show-error", "shop"], "validated").await?;
    m.target.run(&["DROP TRIGGER shop.spoil"]).await
}

/// Tries a statement of the application, which has a literal, on both servers.
async fn try_logged_statement(m: &Migration) -> Result<()> {
    let statement = format!("SELECT name AS tried FROM shop.customer WHERE card = '{MARKER}';\n");
    let file = m.cluster.write("queries.sql", &statement)?.display().to_string();
    check_output(m, &["check-queries", "shop", "--queries", &file], "AS tried").await
}

async fn show_failed_transactions(m: &Migration) -> Result<()> {
    m.target.run(&["INSERT INTO shop.customer VALUES (7000, 'in the way')"]).await?;
    m.source.run(&[&format!("INSERT INTO shop.customer VALUES (7000, '{MARKER}', 'duplicate')")]).await?;
    check_output(m, &["query-status", "shop"], "Duplicate entry").await?;
    check_output(m, &["binlog", "show", "shop"], "in the way").await?;
    m.command(&["binlog", "skip", "shop"]).await?;

    let insert = format!("INSERT INTO shop.customer VALUES (8000, {MARKER}, 'logged') /* {MARKER} */");
    m.source.run(&["SET binlog_format = STATEMENT", &insert]).await?;
    check_output(m, &["query-status", "shop"], "INSERT INTO shop.customer VALUES (?, ?, ?)").await?;
    check_output(m, &["binlog", "show", "shop"], "position").await?;
    m.command(&["binlog", "skip", "shop"]).await?;
    m.wait_synced().await?;
    m.command(&["diff", "shop", "--repair", "--yes"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn excluded_values_reach_neither_the_target_nor_any_output() -> Result<()> {
    let mut options = FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 2);
    options.cluster.worker_args = vec!["--log-level".to_owned(), "debug".to_owned()];
    let migration = Migration::prepare(options, "shop", &["s1"], &["shop"]).await?;
    migration
        .run(async |m| {
            m.source
                .run(&[
                    "CREATE DATABASE shop",
                    "CREATE TABLE shop.customer (id INT PRIMARY KEY, card VARCHAR(30), name VARCHAR(30), KEY (card))",
                    &format!("INSERT INTO shop.customer SELECT seq, '{MARKER}', CONCAT('name ', seq) FROM shop.seq_1_to_300"),
                    "CREATE TABLE shop.premade LIKE shop.customer",
                    "INSERT INTO shop.premade SELECT * FROM shop.customer",
                ])
                .await?;
            m.task.instance.push("validator-config-name: quick".to_owned());
            m.task.extra = vec![
                // The task would otherwise stop whenever it notices the trigger with which this test spoils a row.
                "ignore-checking-items: [target_triggers]".to_owned(),
                "validators: {quick: {mode: full, validate-interval: 200ms, row-error-delay: 1s}}".to_owned(),
                "transform: {tables: [{schema: shop, table: customer, exclude-columns: [card]}, \
                 {schema: shop, table: premade, exclude-columns: [CARD]}]}"
                    .to_owned(),
            ];
            m.target.run(&["SET GLOBAL general_log = ON"]).await?;
            m.start_task().await?;
            wait_for_copy(m).await?;

            // A column of that name on the target stays empty.
            m.target.run(&["ALTER TABLE shop.premade ADD card VARCHAR(30)"]).await?;
            replicate_changes(m).await?;
            assert_eq!(m.target.rows("SELECT COUNT(card) FROM shop.premade").await?, ["'0'"]);
            m.target.run(&["ALTER TABLE shop.premade DROP card"]).await?;
            m.kill_worker().await?;
            m.wait_synced().await?;
            m.command(&["diff", "shop"]).await?;

            show_differences(m).await?;
            try_logged_statement(m).await?;
            show_failed_transactions(m).await?;
            wait_for_copy(m).await?;

            // The target's binlog has everything that the task has written there, also to its meta schema.
            let binlog = read_binlog(&m.target).await?;
            ensure!(binlog.contains("name 299"), "the target's binlog lacks the copied rows");
            check_text("the target's binlog", &binlog)?;
            let statements = read_general_log(&m.target).await?;
            ensure!(statements.contains("renamed"), "the target's general log lacks the replicated rows");
            check_text("the target's general log", &statements)?;
            for member in ["m1", "w1", "w2"] {
                check_text("a log", &m.cluster.member(member)?.log_text()?)?;
            }
            Ok(())
        })
        .await
}
