//! `--charset`, `--latin1`, `--alter`, `--exclude-columns` and `--where`, and a resume with other rules.

use anyhow::{Context as _, Result, ensure};
use dm_tests::{DatabaseOptions, Server};

use super::user::{Run, User};

const CHARSET: [&str; 2] = ["--charset", "utf8mb4"];
const WIDER_KEY: [&str; 2] = ["--alter", "shop.orders: MODIFY id BIGINT NOT NULL AUTO_INCREMENT"];
const WIDER_REFERENCE: [&str; 2] = ["--alter", "shop.line: MODIFY order_id BIGINT NOT NULL"];
const NO_CARD: [&str; 2] = ["--exclude-columns", "shop.customer.card"];
const ONE_TENANT: [&str; 2] = ["--where", "shop.audit_log: tenant_id = 7"];
const RULES: [[&str; 2]; 5] = [CHARSET, WIDER_KEY, WIDER_REFERENCE, NO_CARD, ONE_TENANT];

/// Starts two servers, and creates a shop in latin1 on the source.
async fn latin1_shop(servers: [Server; 2]) -> Result<User> {
    let user = User::privileged(servers, DatabaseOptions::default()).await?;
    user.source
        .run(&[
            "SET NAMES utf8mb4",
            "DROP DATABASE shop",
            "CREATE DATABASE shop CHARSET latin1",
            "USE shop",
            "CREATE TABLE orders (id INT NOT NULL AUTO_INCREMENT PRIMARY KEY, note VARCHAR(200))",
            "CREATE TABLE line (id INT PRIMARY KEY, order_id INT NOT NULL, item TEXT, \
             FOREIGN KEY (order_id) REFERENCES orders (id))",
            "CREATE TABLE customer (id INT PRIMARY KEY, name VARCHAR(40), card CHAR(16), KEY (card))",
            "CREATE TABLE audit_log (id INT PRIMARY KEY, tenant_id INT NOT NULL, action VARCHAR(40))",
            "CREATE DEFINER = owner VIEW totals AS SELECT COUNT(*) AS n FROM orders",
            "INSERT INTO orders VALUES (1, 'café'), (2, NULL)",
            "INSERT INTO line VALUES (1, 1, 'Käse'), (2, 2, 'tea')",
            "INSERT INTO customer VALUES (1, 'Zoë', '4111222233334444')",
            "INSERT INTO audit_log VALUES (1, 7, 'kept'), (2, 8, 'left'), (3, 7, 'leaves'), (4, 8, 'arrives')",
        ])
        .await?;
    Ok(user)
}

fn migrate(user: &User, mode: &str, rules: &[[&str; 2]]) -> Result<Run> {
    user.migrate(&[&[mode], rules.as_flattened()].concat())
}

fn rules_without(forgotten: [&str; 2]) -> Vec<[&'static str; 2]> {
    RULES.into_iter().filter(|rule| *rule != forgotten).collect()
}

/// Returns the columns of a table on the target, each with its type and its character set.
async fn target_columns(user: &User, table: &str) -> Result<String> {
    let column = "CONCAT_WS(' ', COLUMN_NAME, DATA_TYPE, CHARACTER_SET_NAME)";
    let sql = format!(
        "SELECT GROUP_CONCAT({column} ORDER BY ORDINAL_POSITION SEPARATOR ', ') FROM information_schema.COLUMNS \
         WHERE TABLE_SCHEMA = 'shop' AND TABLE_NAME = '{table}'"
    );
    user.target.value(&sql).await
}

async fn target_log_ids(user: &User) -> Result<String> {
    user.target.value("SELECT GROUP_CONCAT(id ORDER BY id) FROM shop.audit_log").await
}

/// Returns the flags that a refused run has printed as the stored rules.
fn stored_flags(run: &Run) -> Result<Vec<String>> {
    let flags = run.lines_below("Its stored rules are:")?.concat();
    shlex::split(&flags).with_context(|| format!("invalid quoting: {flags}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resume_with_other_rules_is_refused_and_the_printed_rules_resume() -> Result<()> {
    let user = latin1_shop([Server::MariaDb; 2]).await?;
    migrate(&user, "--once", &RULES)?.expect(0, &["Done"]).await?;
    user.source.run(&["INSERT INTO shop.audit_log VALUES (5, 7, 'kept'), (6, 8, 'left')"]).await?;

    let other_tenant = [&rules_without(ONE_TENANT)[..], &[["--where", "audit_log: tenant_id = 8"]]].concat();
    for (rules, reason) in [
        (Vec::new(), "the character set or the collation has changed"),
        (rules_without(NO_CARD), "`shop`.`customer` would get rows or columns that were left behind"),
        (rules_without(WIDER_KEY), "the rule for table `shop`.`orders` has changed"),
        (other_tenant, "the rule for table `shop`.`audit_log` has changed"),
    ] {
        migrate(&user, "--once", &rules)?
            .expect(2, &[reason, "Its stored rules are:", "--charset utf8mb4 --alter"])
            .await?;
    }

    // The target has the rules, so they also bind a run from another machine. A missing table is no excuse, because
    // healing would copy all its rows.
    std::fs::remove_dir_all(user.path(".local"))?;
    user.target.run(&["RENAME TABLE shop.audit_log TO shop.aside"]).await?;
    let mut refused = migrate(&user, "--once", &rules_without(ONE_TENANT))?;
    refused.expect(2, &["`shop`.`audit_log` would get rows or columns", "To start over"]).await?;
    user.target.run(&["RENAME TABLE shop.aside TO shop.audit_log"]).await?;

    let flags = stored_flags(&refused)?;
    let flags = Vec::from_iter(flags.iter().map(String::as_str).chain(["--once"]));
    user.migrate(&flags)?.expect(0, &["Done"]).await?;
    assert_eq!(target_log_ids(&user).await?, "1,3,5");
    assert_eq!(target_columns(&user, "customer").await?, "id int, name varchar utf8mb4");

    // The advice for a new start works too.
    std::fs::remove_dir_all(user.path(".local"))?;
    user.target.run(&["DROP DATABASE shop"]).await?;
    user.migrate(&["--once", "--overwrite"])?.expect(0, &["Done"]).await?;
    user.assert_equal(&["shop"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_is_copied_by_a_new_rule_as_advised() -> Result<()> {
    let user = latin1_shop([Server::MariaDb; 2]).await?;
    migrate(&user, "--once", &[CHARSET])?.expect(0, &["Done"]).await?;

    let stop = "stop-task shop";
    let reload = "reload shop --tables shop.customer --yes";
    let mut refused = migrate(&user, "--once", &[CHARSET, NO_CARD])?;
    refused.expect(2, &[stop, "drop `shop`.`customer` on the target", reload]).await?;

    user.beside(&refused, stop)?.expect(0, &[]).await?;
    user.target.run(&["DROP TABLE shop.customer"]).await?;
    let run = user.migrate([CHARSET, NO_CARD].as_flattened())?;
    run.wait_for(&["The table does not exist on the target"]).await?;
    user.beside(&run, reload)?.expect(0, &[]).await?;
    user.beside(&run, "diff shop")?.expect(0, &[]).await?;
    assert_eq!(target_columns(&user, "customer").await?, "id int, name varchar utf8mb4");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_that_cannot_be_exact_are_refused_before_the_copy() -> Result<()> {
    let user = latin1_shop([Server::MariaDb; 2]).await?;
    for (flags, reason) in [
        (&["--charset", "gbk"][..], "Set --charset to utf8mb4"),
        (&["--latin1", "utf8"], "Set --charset to utf8mb4"),
        (&["--charset", "utf8mb4", "--from-position", "binlog.000001:4"], "a restored backup"),
        (&["--alter", "orders: DROP note"], "Blocker   the rule for table `shop`.`orders` is invalid"),
        (&["--exclude-columns", "custmer.card"], "`shop`.`custmer`"),
        (&["--exclude-columns", "customer.crad"], "`crad`"),
        (&["--where", "audit_log: tenant = 7"], "tenant"),
        (&WIDER_KEY, "--alter 'shop.line: MODIFY"),
    ] {
        user.migrate(&[flags, &["--once"]].concat())?.expect(2, &[reason]).await?;
    }
    assert!(user.target.rows("SHOW DATABASES LIKE 'shop'").await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_latin1_choice_continues_a_stopped_migration() -> Result<()> {
    let user = latin1_shop([Server::MariaDb; 2]).await?;
    user.source.run(&["CREATE TABLE shop.login (id INT PRIMARY KEY, password VARCHAR(20))"]).await?;
    migrate(&user, "--once", &[CHARSET])?.expect(0, &["Done"]).await?;

    user.source.run(&["INSERT INTO shop.login VALUES (1, _binary X'C3A9')"]).await?;
    let choice = ["--latin1", "shop.login.`password`=utf8"];
    migrate(&user, "--once", &[CHARSET])?.expect(2, &["--latin1 'shop.login.`password`=utf8'"]).await?;

    // Other columns have been converted already.
    migrate(&user, "--once", &[CHARSET, ["--latin1", "utf8"]])?
        .expect(2, &["has values outside ASCII"])
        .await?;
    migrate(&user, "--once", &[CHARSET, choice])?.expect(0, &["Done"]).await?;
    assert_eq!(user.target.rows("SELECT HEX(password) FROM shop.login").await?, ["'C3A9'"]);

    migrate(&user, "--once", &[CHARSET])?
        .expect(2, &["Its stored rules are", "`password`=utf8"])
        .await
        .map(drop)
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_latin1_shop_moves_from_57_to_84_with_every_kind_of_rule() -> Result<()> {
        let user = latin1_shop([Server::MySql57, Server::MySql84]).await?;
        let plan = ["Changes", "4 of 4 tables", "tenant_id = 7", "`card`", "Dry run"];
        migrate(&user, "--dry-run", &RULES)?.expect(0, &plan).await?;
        assert!(user.target.rows("SHOW DATABASES LIKE 'shop'").await?.is_empty());

        migrate(&user, "--once", &RULES)?.expect(0, &["Verified", "Done"]).await?;
        assert_eq!(target_log_ids(&user).await?, "1,3");

        user.source
            .run(&[
                "SET NAMES utf8mb4",
                "USE shop",
                "ALTER TABLE orders MODIFY id INT NOT NULL AUTO_INCREMENT COMMENT 'key', ADD city VARCHAR(20)",
                "INSERT INTO orders VALUES (3, 'später', 'Köln')",
                "INSERT INTO line VALUES (3, 3, '€')",
                "UPDATE customer SET name = 'Zoé', card = '4111222233335555'",
                "ALTER TABLE customer ADD phone VARCHAR(20) AFTER card",
                "UPDATE audit_log SET tenant_id = 15 - tenant_id WHERE id > 2",
                "CREATE TABLE review (id INT PRIMARY KEY, body TEXT)",
                "INSERT INTO review VALUES (1, 'très bien')",
            ])
            .await?;
        let output = migrate(&user, "--once", &RULES)?.expect(0, &["Resumed", "Verified", "Done"]).await?;
        ensure!(!output.contains("Warning"), "{output}");

        for (table, columns) in [
            ("orders", "id bigint, note varchar utf8mb4, city varchar utf8mb4"),
            ("line", "id int, order_id bigint, item mediumtext utf8mb4"),
            ("customer", "id int, name varchar utf8mb4, phone varchar utf8mb4"),
            ("review", "id int, body mediumtext utf8mb4"),
        ] {
            assert_eq!(target_columns(&user, table).await?, columns);
        }
        assert_eq!(target_log_ids(&user).await?, "1,4");
        for (table, text) in [
            ("orders", "CONCAT_WS('/', note, city)"),
            ("line", "item"),
            ("customer", "name"),
            ("review", "body"),
        ] {
            let converted = format!("SELECT id, HEX(CONVERT({text} USING utf8mb4)) FROM shop.{table}");
            let stored = format!("SELECT id, HEX({text}) FROM shop.{table}");
            assert_eq!(user.target.rows(&stored).await?, user.source.rows(&converted).await?, "{table}");
        }
        Ok(())
    }
}
