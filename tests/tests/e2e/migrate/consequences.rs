//! A switch names what will behave differently, directly above its prompt, and nothing else.

use anyhow::{Context, Result, ensure};
use dm_tests::{DatabaseOptions, Server};

use super::user::User;

const SWITCH: [&str; 6] = ["--objects", "all", "--cutover", "--yes", "--admin", "root@127.0.0.1"];
const EVENT_STATUS: &str = "SELECT STATUS FROM information_schema.EVENTS WHERE EVENT_NAME = 'sweep'";

/// Fails unless the warnings directly above the summary of the switch have each of `parts`, and the output has it nowhere else.
pub(crate) fn assert_above_prompt(output: &str, parts: &[&str]) -> Result<()> {
    let plan = output.split_once("The switch was requested").context("no switch")?.0;
    let block = plan.rsplit("\n\n").nth(2).unwrap_or_default();
    for part in parts {
        ensure!(block.contains(part) && output.matches(part).count() == 1, "{part:?} in:\n{output}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dormant_event_stays_dormant_and_the_way_back_names_a_revoked_right() -> Result<()> {
    let options = DatabaseOptions::default().line("performance-schema=ON");
    let user = User::privileged([Server::MySql57, Server::MySql80], options).await?;
    user.source
        .run(&[
            "CREATE EVENT shop.sweep ON SCHEDULE EVERY 1 SECOND DO DELETE FROM shop.orders",
            "CREATE USER app IDENTIFIED BY 'app'",
            "GRANT SELECT, DELETE ON shop.* TO app",
            "USE shop",
            // With a placeholder in place of the literal, MySQL 8 rejects this on a latin1 column.
            "SELECT CONCAT(note, '!') FROM orders",
        ])
        .await?;
    let run = user.migrate(&[&SWITCH[..], &["--reverse"]].concat())?;
    run.wait_for(&["shop_reverse, 0 s behind"]).await?;
    let output = run.output()?;
    assert_above_prompt(&output, &["stay disabled: `shop`.`sweep`", "collation_server", "no known effect"])?;
    // The checklist quotes the server's own message.
    const MIXED_COLLATIONS: &str = "Illegal mix of collations";
    ensure!(!output.contains(MIXED_COLLATIONS), "{output}");
    assert_eq!(user.target.value::<String>(EVENT_STATUS).await?, "DISABLED");

    user.target
        .run(&[
            "REVOKE DELETE ON shop.* FROM app",
            "CREATE EVENT shop.fresh ON SCHEDULE EVERY 1 YEAR DO DO 1",
        ])
        .await?;
    let output = user.beside(&run, "cutover shop --back --yes --output table")?.expect(0, &[]).await?;
    assert_above_prompt(
        &output,
        &[
            "app@% regains DELETE",
            "REVOKE DELETE ON `shop`.* FROM `app`@`%`;",
            "stop running: `shop`.`fresh`",
        ],
    )?;
    ensure!(!output.contains("collation_server"));
    assert_eq!(user.source.value::<String>(EVENT_STATUS).await?, "ENABLED");
    assert_eq!(user.source.value::<u32>("SELECT COUNT(*) FROM shop.orders").await?, 3);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn searches_settings_accounts_and_the_barrier_are_named() -> Result<()> {
    let options = DatabaseOptions::default().line("event-scheduler=ON");
    let user = User::privileged([Server::MariaDb, Server::MySql80], options).await?;
    user.source
        .run(&[
            "CREATE TABLE shop.books (id INT PRIMARY KEY, title TEXT, FULLTEXT (title)) ENGINE = MyISAM",
            "CREATE TABLE shop.sessions (id INT PRIMARY KEY)",
            "CREATE USER root@'%'",
            "GRANT ALL ON shop.* TO root@'%'",
        ])
        .await?;
    let dry_run = [&SWITCH[..], &["--dry-run", "--verbose"]].concat();
    user.migrate(&dry_run)?.expect(0, &["root@% is locked", "no such account", "`--admin root`"]).await?;

    user.source
        .run(&[
            "CREATE DATABASE jobs",
            "CREATE EVENT jobs.sweep ON SCHEDULE EVERY 1 YEAR DO DELETE FROM shop.books",
        ])
        .await?;
    let output = user
        .migrate(&[&SWITCH[..], &["--exclude", "sessions,", "--verbose"]].concat())?
        .expect(0, &["sort_buffer_size is"])
        .await?;
    let plan = output.split_once("Verified").context("no verification")?.1;
    assert_above_prompt(
        plan,
        &[
            "FULLTEXT searches change with InnoDB on `shop`.`books`",
            "group_concat_max_len is '1024' instead of '1048576': longer results",
            "locking owner@% also ends the access to these excluded tables: `shop`.`sessions`",
            "neither side: `jobs`.`sweep`",
            "from the switch on",
        ],
    )
}

/// Checks that the dry run and the prompt name only the JSON columns with values of SQL types.
async fn assert_json_types_are_named(servers: [Server; 2]) -> Result<()> {
    const LOSS: &str = "lose their SQL types";
    let user = User::privileged(servers, DatabaseOptions::default()).await?;
    let as_text = r#"'{"x": 12.50, "at": "2020-01-01 10:00:00.000000", "n": [25.529404008730594, "base64:type15:AA=="]}'"#;
    user.source
        .run(&[
            "USE shop",
            "CREATE TABLE audit (id SERIAL PRIMARY KEY, parsed JSON, `new row` JSON, at JSON, \
             computed JSON AS (JSON_ARRAY(1.50)))",
            &format!("INSERT INTO audit (parsed) VALUES {}", vec![format!("({as_text})"); 1200].join(", ")),
            "CREATE TABLE keyless (doc JSON)",
        ])
        .await?;
    let output = user.migrate(&["--dry-run"])?.expect(0, &["Checked"]).await?;
    ensure!(!output.contains(LOSS), "{output}");

    user.source
        .run(&[
            "USE shop",
            r#"INSERT INTO audit (`new row`, at) VALUES (JSON_OBJECT('it''s "é".', 12.50), JSON_ARRAY(1, NOW()))"#,
            "INSERT INTO keyless VALUES (CAST(UNHEX('ff') AS JSON))",
        ])
        .await?;
    let columns = ": `shop`.`audit`.`at` (DATETIME), `shop`.`audit`.`new row` (DECIMAL), `shop`.`keyless`.`doc` (BLOB).";
    user.migrate(&["--dry-run"])?.expect(0, &["Warning", LOSS, columns]).await?;
    let output = user.migrate(&SWITCH)?.expect(0, &["all equal"]).await?;
    assert_above_prompt(&output, &[LOSS, "`shop`.`audit`.`new row`"])
}

#[tokio::test(flavor = "multi_thread")]
async fn sql_types_in_json_are_named_from_mysql_80_to_84() -> Result<()> {
    assert_json_types_are_named([Server::MySql80, Server::MySql84]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn constraints_that_only_the_target_has_are_named() -> Result<()> {
    let user = User::new().await?;
    user.target
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.orders (id INT AUTO_INCREMENT PRIMARY KEY, note VARCHAR(200), UNIQUE once (note), \
             UNIQUE implied (id, note), KEY plain (note), CHECK (note <> ''))",
        ])
        .await?;
    let output = user.migrate(&SWITCH)?.expect(0, &["all equal"]).await?;
    assert_above_prompt(&output, &["can reject rows", "`once`", "CHECK"])?;
    ensure!(output.matches("Only the target").count() == 2, "{output}");
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn sql_types_in_json_are_named_from_mysql_57_to_80() -> Result<()> {
        assert_json_types_are_named([Server::MySql57, Server::MySql80]).await
    }
}
