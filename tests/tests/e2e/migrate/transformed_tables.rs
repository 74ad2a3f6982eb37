//! The dry run describes the tables that the rules create, and finds the keys and objects that they would break.

use anyhow::{Context as _, Result, ensure};
use dm_tests::{DatabaseOptions, Server};

use super::user::User;

const USES_CARD: &str = "cannot be migrated: it uses the excluded column `shop`.`customer`.`card`";

async fn with_latin1_tables() -> Result<User> {
    let user = User::privileged([Server::MySql57, Server::MySql84], DatabaseOptions::default()).await?;
    user.source
        .run(&[
            "ALTER DATABASE shop CHARSET latin1",
            "USE shop",
            "CREATE TABLE line (id INT PRIMARY KEY, order_id INT NOT NULL, FOREIGN KEY (order_id) REFERENCES orders (id))",
            "CREATE TABLE customer (id INT PRIMARY KEY, name VARCHAR(20), card CHAR(16), KEY by_card (card))",
            "INSERT INTO customer VALUES (1, 'a', '4111')",
        ])
        .await?;
    Ok(user)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dry_run_advises_the_rule_for_the_other_end_and_prints_the_changes() -> Result<()> {
    let user = with_latin1_tables().await?;
    let flags = [
        "--dry-run",
        "--charset",
        "utf8mb4",
        "--alter",
        "shop.orders: MODIFY id BIGINT NOT NULL AUTO_INCREMENT",
        "--exclude-columns",
        "shop.customer.card",
    ];

    let mut refused = user.migrate(&flags)?;
    refused.expect(2, &["would join `shop`.`line`.`order_id` INT to `shop`.`orders`.`id` BIGINT"]).await?;
    let advice = refused.after("Add --alter ")?;
    let (rule, _) = advice.split_once(", in place of").context("the advice has no end")?;
    let rule = shlex::split(rule).context("invalid quoting")?.concat();

    let changes = [
        "the rules change 3 of 3 tables",
        "column `card` is excluded",
        "column `name` is converted from latin1_swedish_ci to utf8mb4_general_ci",
        "index `by_card` is dropped",
        "column `order_id` changes from INT to BIGINT",
        "column `id` changes from INT to BIGINT",
    ];
    user.migrate(&[&flags[..], &["--alter", &rule]].concat())?.expect(0, &changes).await?;

    let databases =
        "SELECT COUNT(*) FROM information_schema.SCHEMATA WHERE SCHEMA_NAME IN ('shop', 'dm_meta')";
    assert_eq!(user.target.value::<u32>(databases).await?, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_that_use_an_excluded_column_are_found_before_and_after_the_start() -> Result<()> {
    let user = with_latin1_tables().await?;
    user.source
        .run(&[
            "USE shop",
            "CREATE DEFINER = owner VIEW everything AS SELECT * FROM customer",
            "CREATE DEFINER = owner VIEW `names` AS SELECT name AS card FROM customer",
            "CREATE DEFINER = owner PROCEDURE forget() UPDATE customer SET card = NULL",
            "CREATE DEFINER = owner PROCEDURE list_all() SELECT * FROM customer",
            "CREATE DEFINER = owner TRIGGER trim_card BEFORE INSERT ON customer FOR EACH ROW SET NEW.card = TRIM(NEW.card)",
        ])
        .await?;
    let flags = ["--exclude-columns", "shop.customer.card", "--objects", "views,routines,triggers"];

    let output = user.migrate(&[&flags[..], &["--dry-run", "--once"]].concat())?.expect(2, &[]).await?;
    for object in ["everything", "forget", "trim_card"] {
        ensure!(output.contains(&format!("`shop`.`{object}` {USES_CARD}")), "{object}");
    }
    ensure!(output.contains("`shop`.`list_all` has SELECT *"));
    ensure!(!output.contains(&format!("`shop`.`names` {USES_CARD}")));

    let excluded = ["--exclude-objects", "shop.everything,shop.forget,shop.trim_card"];
    let mut run = user.migrate(&[&flags[..], &excluded].concat())?;
    run.wait_for(&["Verified"]).await?;
    assert_eq!(user.target.rows("SELECT card FROM shop.`names`").await?, ["'a'"]);

    // The target would accept this procedure, which fails only when it is called.
    user.source.run(&["CREATE DEFINER = owner PROCEDURE shop.later() SELECT card FROM customer"]).await?;
    run.wait_for(&[&format!("`shop`.`later` {USES_CARD}")]).await?;
    let routines = "SELECT ROUTINE_NAME FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = 'shop'";
    assert_eq!(user.target.rows(routines).await?, ["'list_all'", "'place'"]);
    run.wait_for(&["Not ready because some objects are not migrated"]).await?;
    run.interrupt(2).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn routines_hold_the_characters_of_the_converted_columns() -> Result<()> {
    let user = with_latin1_tables().await?;
    user.source
        .run(&[
            "USE shop",
            "CREATE DEFINER = owner FUNCTION find(wanted VARCHAR(20)) RETURNS VARCHAR(20) READS SQL DATA \
             RETURN (SELECT name FROM customer WHERE name = wanted)",
        ])
        .await?;
    user.migrate(&["--once", "--charset", "utf8mb4:utf8mb4_unicode_ci"])?.expect(0, &[]).await?;

    user.target.run(&["INSERT INTO shop.customer VALUES (2, _utf8mb4 X'F09F9880', NULL)"]).await?;
    let found: String = user.target.value("SELECT HEX(shop.find(_utf8mb4 X'F09F9880'))").await?;
    assert_eq!(found, "F09F9880");
    Ok(())
}
