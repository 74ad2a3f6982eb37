//! The connections over which a snapshot spreads many tables.

use anyhow::Result;
use dm_tests::{Pair, TaskFile, pairs};

use super::{TIMEOUT, logged, many_tables::create_tables, start};

/// Loads 1,010 tables from one snapshot with two threads, and returns the number of connections that have read them.
async fn count_readers(pair: Pair, setting: &str) -> Result<u64> {
    let fixture = start(pair, 1).await?;
    create_tables(&fixture, 1010).await?;
    fixture.source.run(&[setting]).await?;
    let task = TaskFile {
        mode: "full".to_owned(),
        instance: vec!["mydumper-thread: 2".to_owned()],
        ..TaskFile::new("t", "s", &fixture.target, &["shop"])
    };
    fixture.cluster.start_task(&task).await?;
    fixture.cluster.wait_subtask(TIMEOUT, ("t", "s"), ("Finished", "Load")).await?;
    fixture.wait_equal(TIMEOUT, &["shop"]).await?;
    logged(&fixture.source, "COUNT(DISTINCT thread_id)", "SELECT %HIGH_PRIORITY % FROM `shop`.%").await
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn an_account_with_a_connection_limit_opens_one_per_thread() -> Result<()> {
        let limit = "ALTER USER dm_source WITH MAX_USER_CONNECTIONS 30";
        assert_eq!(count_readers(pairs::MARIADB_TO_MARIADB, limit).await?, 2);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_connection_holds_about_500_tables() -> Result<()> {
        for pair in [pairs::MARIADB_TO_MARIADB, pairs::MYSQL_80_TO_57] {
            assert_eq!(count_readers(pair, "SET GLOBAL max_connections = 151").await?, 3);
        }
        Ok(())
    }
}
