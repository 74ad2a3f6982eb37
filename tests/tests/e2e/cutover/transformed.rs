//! The switch and the way back of a task whose rules convert text and widen columns.
use anyhow::{Result, ensure};
use dm_tests::{Database, DatabaseOptions, Migration, Server, pairs};

use super::{
    application::Client,
    commands::{CutoverCommands as _, Report, between, with_migration},
};
use crate::migrate::user::User;

const REVERSE: &str = "shop_reverse";
/// The entry for `guests` has another letter case than its table, which a task accepts by default.
const RULES: &str = "transform: {charset: utf8mb4, tables: [\
    {schema: shop, table: orders, alter: ['MODIFY id BIGINT NOT NULL AUTO_INCREMENT']}, \
    {schema: shop, table: Guests, alter: ['MODIFY order_id BIGINT', 'ADD INDEX by_note (note(9))']}]}";

async fn start_with_rules(m: &mut Migration) -> Result<()> {
    m.grant_everything().await?;
    m.source
        .run(&[
            "SET NAMES utf8mb4",
            "ALTER DATABASE shop CHARACTER SET latin1",
            "CREATE TABLE shop.guests (name VARCHAR(20) PRIMARY KEY, order_id INT, note TEXT, old VARCHAR(9) CHARSET utf8, \
             size ENUM('klein', 'groß'), FOREIGN KEY (order_id) REFERENCES shop.orders (id)) CHARSET latin1",
            "INSERT INTO shop.guests VALUES ('Zoë', NULL, 'café', '中', 'groß')",
        ])
        .await?;
    m.task.extra.push(RULES.to_owned());
    m.start_task().await
}

async fn write(server: &Database, sql: &str) -> Result<()> {
    server.run(&["SET NAMES utf8mb4", "USE shop", sql]).await
}

/// Fails if the checklist takes a result of the rules for an accident.
fn assert_no_unexpected_difference(report: &Report) -> Result<()> {
    let text = report.json["checks"].to_string();
    let warnings = ["can reject rows that", "the reverse task: "];
    ensure!(report.code == 0 && !warnings.iter().any(|warning| text.contains(warning)), "{:#}", report.json);
    Ok(())
}

#[tokio::test]
async fn latin1_on_57_moves_to_utf8mb4_on_84_and_back_under_writes() -> Result<()> {
    // The application's accounts keep the password hashes of 5.7.
    let mut options = between(pairs::MYSQL_57_TO_84);
    options.target.1 = options.target.1.line("mysql-native-password=ON");
    with_migration(options, async |m| {
        start_with_rules(m).await?;
        let client = Client::start(&m.source, &m.target);
        client.wait_for_orders_on(&m.source).await?;

        let report = m.dry_run(&["--reverse"]).await?;
        assert_no_unexpected_difference(&report)?;
        report.assert_check("reverse", "warning", "until a value no longer fits the source")?;
        report.assert_check("reverse", "warning", "`shop`.`guests`.`order_id`, `shop`.`orders`.`id`;")?;
        m.switch(&["--reverse"]).await?;
        client.wait_for_orders_on(&m.target).await?;

        write(&m.target, "INSERT INTO guests VALUES ('Åsa', 1, '5 €', '文', 'groß')").await?;
        write(&m.target, "UPDATE guests SET name = 'Zoé' WHERE name = 'Zoë'").await?;
        write(&m.target, "ALTER TABLE guests ADD city VARCHAR(20)").await?;
        write(&m.target, "CREATE TABLE later (id INT PRIMARY KEY, note VARCHAR(9))").await?;
        write(&m.target, "INSERT INTO later VALUES (1, 'ß')").await?;
        write(&m.target, "UPDATE guests SET city = 'Köln'").await?;
        m.source.wait_for_row("SELECT 1 FROM shop.guests WHERE city IS NOT NULL").await?;
        let stored =
            m.source.rows("SELECT HEX(name), HEX(note), HEX(old), size + 0 FROM shop.guests").await?;
        assert_eq!(stored, ["'5A6FE9', '636166E9', 'E4B8AD', '2'", "'C57361', '352080', 'E69687', '2'"]);
        m.command(&["diff", REVERSE]).await?;

        assert_no_unexpected_difference(&m.dry_run(&["--back"]).await?)?;
        m.switch(&["--back"]).await?;
        client.wait_for_orders_on(&m.source).await?;

        // The rules apply again to what the source receives.
        write(&m.source, "INSERT INTO guests (name, city) VALUES ('Óli', 'Århus')").await?;
        write(&m.source, "INSERT INTO later VALUES (2, 'é')").await?;
        m.target.wait_for_row("SELECT 1 FROM shop.later WHERE HEX(note) = 'C3A9'").await?;
        m.command(&["diff", "shop"]).await?;

        m.switch(&["--reverse"]).await?;
        client.wait_for_orders_on(&m.target).await?;
        m.command(&["diff", REVERSE]).await?;
        client.stop_and_verify(&m.target).await
    })
    .await
}

#[tokio::test]
async fn way_back_stops_at_the_first_value_that_does_not_fit() -> Result<()> {
    with_migration(between(pairs::MARIADB_TO_MARIADB), async |m| {
        start_with_rules(m).await?;

        // A restriction that no rule explains is still reported.
        m.target.run(&["ALTER TABLE shop.guests ADD UNIQUE stray (old)"]).await?;
        m.dry_run(&[]).await?.assert_check("application", "warning", "Only the target has UNIQUE")?;
        m.target.run(&["ALTER TABLE shop.guests DROP INDEX stray"]).await?;
        m.switch(&["--reverse"]).await?;

        write(&m.target, "INSERT INTO guests (name, note) VALUES ('Ann', 'hi 😀')").await?;
        m.wait_for_status_with(REVERSE, "U+1F600").await?;
        m.try_switch(&["--back"]).await?.assert_check("errors", "blocker", "'hi 😀'")?;

        write(&m.target, "UPDATE guests SET note = 'hé' WHERE name = 'Ann'").await?;
        m.command(&["binlog", "skip", REVERSE]).await?;
        m.wait_task_synced(REVERSE).await?;
        m.command(&["diff", REVERSE, "--repair", "--yes"]).await?;
        m.switch(&["--back"]).await?;
        assert_eq!(
            m.source.value::<String>("SELECT HEX(note) FROM shop.guests WHERE name = 'Ann'").await?,
            "68E9"
        );
        Ok(())
    })
    .await
}

#[tokio::test]
async fn way_back_leaves_usable_counters_and_no_false_alarm() -> Result<()> {
    with_migration(between(pairs::MARIADB_TO_MARIADB), async |m| {
        m.source.run(&["CREATE TABLE shop.raised (id INT AUTO_INCREMENT PRIMARY KEY)"]).await?;
        start_with_rules(m).await?;
        m.target.run(&["ALTER TABLE shop.raised MODIFY id BIGINT AUTO_INCREMENT"]).await?;
        m.switch(&["--reverse"]).await?;

        // The switch would raise the counter of `orders`, and the reverse task raises that of `raised`.
        write(&m.target, "ALTER TABLE raised AUTO_INCREMENT = 3000000000").await?;
        write(&m.target, "INSERT INTO orders VALUES (3000000000, 1)").await?;
        m.wait_for_status_with(REVERSE, "`dmctl cutover shop --finish`").await?;
        write(&m.target, "DELETE FROM orders WHERE id = 3000000000").await?;
        m.command(&["binlog", "skip", REVERSE]).await?;
        m.wait_task_synced(REVERSE).await?;
        m.command(&["diff", REVERSE, "--repair", "--yes", "--tables", "shop.orders,shop.history"]).await?;

        let timeline = m.switch(&["--back"]).await?.json["timeline"].to_string();
        ensure!(timeline.contains("deleted rows: `shop`.`orders`, `shop`.`raised`."), "{timeline}");
        write(&m.source, "INSERT INTO orders (token) VALUES (2)").await?;
        write(&m.source, "INSERT INTO raised VALUES ()").await?;
        m.target.wait_for_row("SELECT 1 FROM shop.raised").await?;

        // The forward task has a new checkpoint, which is no sign of a restored backup.
        m.wait_task_synced("shop").await?;
        let status = m.cluster.dmctl(&["query-status", "shop"]).await?.json()?.to_string();
        ensure!(!status.contains("has gone back in time"), "{status}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_without_a_way_back_are_refused_before_the_copy() -> Result<()> {
    let user = User::privileged([Server::MariaDb; 2], DatabaseOptions::default()).await?;
    user.source
        .run(&["CREATE TABLE shop.t (id INT PRIMARY KEY, price FLOAT(7,2), note TEXT) CHARSET latin1"])
        .await?;

    let cases: [(&[&str], &str); 4] = [
        (&["--reverse", "--charset", "utf8mb4", "--latin1", "shop.t.note=utf8"], "there is no way back"),
        (&["--reverse", "--exclude-columns", "shop.t.note"], "there is no way back"),
        (&["--reverse", "--alter", "shop.t: MODIFY price DOUBLE"], "cannot be reversed"),
        (&["--cutover", "--yes", "--where", "shop.t: id > 1"], "partial-copy"),
    ];
    for (flags, expected) in cases {
        user.migrate(&[flags, &["--admin", "root"]].concat())?.expect(2, &[expected]).await?;
        assert_eq!(user.target.rows("SHOW DATABASES LIKE 'shop'").await?, Vec::<String>::new());
    }
    Ok(())
}
