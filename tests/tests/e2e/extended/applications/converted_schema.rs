//! Moves ZoneMinder's latin1 schema from MySQL 5.7 to 8.4 as utf8mb4 with BIGINT keys, under writes, there and back.

use std::time::Duration;

use anyhow::{Result, ensure};
use dm_tests::{Database, DatabaseOptions, Server, Writers};
use mysql_async::prelude::Queryable as _;

use super::{
    filler::fill_empty_tables,
    first_attempts::{Application, FLAGS, assert_no_write_is_lost},
    packages::Packages,
};
use crate::migrate::user::{User, run_in_client};

/// The INT columns that a server numbers, and those that refer to them.
const NARROW_KEYS: &str = "FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = 'app' AND DATA_TYPE = 'int' \
    AND (EXTRA = 'auto_increment' OR (TABLE_NAME, COLUMN_NAME) IN (SELECT TABLE_NAME, COLUMN_NAME \
    FROM information_schema.KEY_COLUMN_USAGE WHERE REFERENCED_TABLE_SCHEMA = 'app'))";
const CHARSETS: &str = "SELECT DISTINCT CHARACTER_SET_NAME FROM information_schema.COLUMNS \
    WHERE TABLE_SCHEMA = 'app' AND CHARACTER_SET_NAME IS NOT NULL";

async fn install(server: &Database) -> Result<()> {
    let share = Packages::unpack().await?.root.join("usr/share");
    let script = std::fs::read_to_string(share.join("zoneminder/db/zm_create.sql"))?
        .replace("`zm`", "`app`")
        .replace("source /usr/share", &format!("source {}", share.display()));
    server
        .run(&[
            "CREATE DATABASE app CHARSET latin1",
            "CREATE USER app IDENTIFIED BY 'app'",
            "GRANT ALL ON app.* TO app",
        ])
        .await?;
    run_in_client(server, &["app"], script.as_bytes()).await?;
    fill_empty_tables(server, "app", &[]).await?;
    server
        .run(&["CREATE TABLE app.acknowledged (id INT AUTO_INCREMENT PRIMARY KEY, writer INT, serial INT)"])
        .await
}

/// Compares all rows as the application reads them.
async fn assert_same_text(user: &User) -> Result<()> {
    let tables: Vec<String> = user.source.conn().await?.query("SHOW TABLES FROM app").await?;
    for table in tables {
        let query = format!("SELECT * FROM app.`{table}`");
        assert_eq!(user.source.rows(&query).await?, user.target.rows(&query).await?, "{table}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn zoneminder_becomes_utf8mb4_with_bigint_keys_and_returns() -> Result<()> {
    let options = DatabaseOptions::default()
        .line("log-bin-trust-function-creators=1")
        .line("loose-mysql-native-password=ON");
    let user = User::privileged([Server::MySql57, Server::MySql84], options).await?;
    install(&user.source).await?;
    assert_eq!(user.source.rows(CHARSETS).await?, ["'latin1'"]);

    let clause = "CONCAT('app.', TABLE_NAME, ': MODIFY `', COLUMN_NAME, '` BIGINT', IF(COLUMN_TYPE LIKE '%unsigned', ' UNSIGNED', ''))";
    let rules: Vec<String> =
        user.source.conn().await?.query(format!("SELECT {clause} {NARROW_KEYS}")).await?;
    ensure!(rules.len() > 20, "the schema has only these INT keys: {rules:?}");
    let mut flags = [FLAGS.as_slice(), &["--charset", "utf8mb4"]].concat();
    flags.extend(rules.iter().flat_map(|rule| ["--alter", rule.as_str()]));

    let applications = [Application::new(&user).await?, Application::new(&user).await?];
    let mut writers = Writers::start(Duration::from_millis(50), applications);
    let mut run = user.migrate_with(&[], ["app", ""], &flags)?;
    run.wait_for(&["all equal", "has switched", "Way back"]).await?;
    assert_eq!(user.target.rows(CHARSETS).await?, ["'utf8mb4'"]);
    assert_eq!(user.target.value::<u32>(&format!("SELECT COUNT(*) {NARROW_KEYS}")).await?, 0);

    writers.wait_for_write(writers.count() + 200).await?;
    user.beside(&run, "diff app_reverse --output table")?.expect(0, &["equal"]).await?;
    user.beside(&run, "cutover app --back --yes --output table")?.expect(0, &["switched back"]).await?;
    writers.wait_for_write(writers.count() + 200).await?;
    let acknowledged = writers.stop().await?;
    user.beside(&run, "diff app --output table")?.expect(0, &["equal"]).await?;
    user.beside(&run, "cutover app --finish --output table")?.expect(0, &[]).await?;
    run.expect(0, &["is finished"]).await?;

    assert_eq!(user.source.rows(CHARSETS).await?, ["'latin1'"]);
    assert_same_text(&user).await?;
    assert_no_write_is_lost(&user.source, &acknowledged).await
}
