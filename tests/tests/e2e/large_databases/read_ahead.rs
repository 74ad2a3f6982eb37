//! A stream that cascades and unique keys confine to one lane keeps several page reads in progress.
use std::time::Duration;

use anyhow::Result;
use dm_tests::{DatabaseOptions, Server, wait_until, wait_until_value};

use super::{Shop, TIMEOUT, global_status, table};

async fn check_read_ahead(target: Server) -> Result<()> {
    let children =
        ", PRIMARY KEY (id), UNIQUE (body), FOREIGN KEY (k) REFERENCES parents (id) ON DELETE CASCADE";
    let statements =
        [&table("parents", ", PRIMARY KEY (id), KEY (k)", 30_000), &table("children", children, 30_000)];
    let mut shop =
        Shop::create((target, DatabaseOptions::default().with_slow_disk()), &statements.map(String::as_str))
            .await?;
    let worker = shop.fixture.cluster.member_mut("w1")?;
    worker.set_flag("--log-level", "debug");
    worker.restart()?;
    shop.fixture.cluster.wait_ready().await?;
    shop.start().await?;
    shop.wait_equal().await?;
    let reads_neighbours = target == Server::MySql84;
    let target = &shop.fixture.target;
    let earlier_backward_reads = global_status(target, "Handler_read_prev").await?;
    target.delay_page_reads(Duration::from_millis(20))?;
    for change in [
        "UPDATE children SET body = CONCAT(body, CHAR(39)) WHERE id % 59 = 1",
        "INSERT INTO children SELECT id + 30000, id, CONCAT(body, 'new') FROM parents WHERE id % 59 = 30",
        "DELETE FROM parents WHERE id % 59 = 2",
    ] {
        // The DDL follows at once, and must neither wait for the reads nor make them fail.
        shop.write(&[change, "ALTER TABLE children COMMENT 'changed'"]).await?;
        let concurrent = wait_until(TIMEOUT, change, async || {
            Ok(global_status(target, "Innodb_data_pending_reads").await? >= 7)
        })
        .await;
        shop.fixture.cluster.attach_logs(concurrent)?;
        shop.fixture.wait_synced(TIMEOUT, "t", "s").await?;
    }
    target.delay_page_reads(Duration::ZERO)?;
    // The inserts have split pages of the unique index. Only the query for a left neighbour scans backwards.
    let backward_reads = global_status(target, "Handler_read_prev").await? - earlier_backward_reads;
    assert_eq!(backward_reads > 1000, reads_neighbours, "{backward_reads}");
    let log = shop.log()?;
    assert!(log.contains("reading ahead"));
    assert_eq!(log.lines().find(|line| line.contains("read-ahead")), None);
    shop.wait_equal().await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_reads_pages_concurrently() -> Result<()> {
    check_read_ahead(Server::MariaDb).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_reads_pages_concurrently() -> Result<()> {
    check_read_ahead(Server::MySql84).await
}

/// The server reports whether a query is autocommitted and takes no row locks. A reader's transaction would hold a
/// metadata lock between its queries, and so block DDL.
#[tokio::test(flavor = "multi_thread")]
async fn a_read_that_keeps_its_locks_is_detected() -> Result<()> {
    const ARE_READS_NON_LOCKING: &str = "SELECT MIN(trx_autocommit_non_locking) \
        FROM information_schema.INNODB_TRX WHERE trx_query LIKE '(SELECT 1 FROM %'";
    let target = (Server::MariaDb, DatabaseOptions::default().with_slow_disk());
    let mut shop = Shop::create(target, &[&table("items", ", PRIMARY KEY (id)", 90_000)]).await?;
    shop.start().await?;
    shop.wait_equal().await?;
    for (switch, expected) in [("", true), ("reads_in_transaction", false)] {
        let worker = shop.fixture.cluster.member_mut("w1")?;
        worker.set_env("RAFT_DM_BROKEN", switch);
        worker.restart()?;
        shop.pass_mark(expected.into()).await?;
        let target = &shop.fixture.target;
        target.delay_page_reads(Duration::from_millis(100))?;
        shop.write(&["UPDATE items SET k = k + 1 WHERE id % 31 = 1"]).await?;
        let is_non_locking = wait_until_value(TIMEOUT, "a read", async || {
            target.value::<Option<bool>>(ARE_READS_NON_LOCKING).await
        })
        .await?;
        assert_eq!(is_non_locking, expected, "{switch}");
        target.delay_page_reads(Duration::ZERO)?;
        shop.fixture.wait_synced(TIMEOUT, "t", "s").await?;
    }
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_57_reads_pages_concurrently() -> Result<()> {
        check_read_ahead(Server::MySql57).await
    }
}
