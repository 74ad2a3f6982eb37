//! The dry run refuses what cannot work, and its advice leads to a migration.

use anyhow::{Result, ensure};
use dm_tests::{DatabaseOptions, Server};

use super::user::User;

#[tokio::test(flavor = "multi_thread")]
async fn a_target_that_rejects_every_write_blocks_only_a_new_migration() -> Result<()> {
    let mut user = User::privileged([Server::MariaDb, Server::MySql80], DatabaseOptions::default()).await?;
    user.target.run(&["SET GLOBAL super_read_only = ON"]).await?;
    user.migrate(&["--dry-run"])?.expect(2, &["Blocker", "rejects every write", "super_read_only"]).await?;
    user.target.restart_with("innodb_read_only = ON").await?;
    user.migrate(&["--dry-run"])?.expect(2, &["Blocker", "innodb_read_only", "rejects every write"]).await?;

    user.target.restart_with("innodb_read_only = OFF").await?;
    user.migrate(&["--once"])?.expect(0, &["all equal"]).await?;
    user.target.restart_with("innodb_read_only = ON").await?;
    user.migrate(&["--dry-run"])?.expect(0, &["Warning", "innodb_read_only"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn merge_and_system_versioned_tables_are_excluded_or_changed_on_the_source() -> Result<()> {
    let user = User::new().await?;
    user.source
        .run(&[
            "USE shop",
            "CREATE TABLE prices (id INT PRIMARY KEY) WITH SYSTEM VERSIONING SELECT 1 id",
            "CREATE TABLE part (id INT PRIMARY KEY) ENGINE = MyISAM SELECT 1 id",
            "CREATE TABLE parts (id INT PRIMARY KEY) ENGINE = MERGE UNION = (part)",
        ])
        .await?;
    let advice = ["Blocker", "with --exclude", "DROP SYSTEM VERSIONING", "excluded MERGE table"];
    let output = user.migrate(&["--dry-run"])?.expect(2, &advice).await?;
    ensure!(!output.contains("Change the columns on the target"), "{output}");

    user.source.run(&["ALTER TABLE shop.prices DROP SYSTEM VERSIONING"]).await?;
    user.migrate(&["--once", "--exclude", "parts"])?
        .expect(0, &["5 rows in 3 tables", "all equal"])
        .await
        .map(drop)
}
