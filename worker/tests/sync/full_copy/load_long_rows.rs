//! Concurrent writers of long rows fill the target's pages as one writer would.
use anyhow::{Context, Result};
use dm_tests::Server;
use mysql_async::prelude::Queryable as _;

use crate::{
    full_copy::load_resume::{assign_task, load_fixture_between, wait_for_sync_unit},
    harness::fixture::assert_same_rows,
};

/// Enough for five chunks. A page takes two of these rows, or one beside the first row of the next range.
const ROWS: u32 = 7000;

async fn check_page_fill(target: Server) -> Result<()> {
    let fixture = load_fixture_between((Server::MariaDb, target), true, 0, 0).await?;
    let fill = format!(
        "INSERT INTO shop.documents SELECT seq, CONCAT('),(''', REPEAT(SHA2(seq, 256), 90)) FROM shop.seq_1_to_{ROWS}"
    );
    let analyze = "ANALYZE TABLE shop.documents";
    let create = "CREATE TABLE shop.documents (id INT PRIMARY KEY, body MEDIUMTEXT)";
    fixture.source.run(&[create, &fill, analyze]).await?;
    let leader = assign_task(&fixture, 1).await?;
    wait_for_sync_unit(&leader).await?;
    let rows = "SELECT id, CRC32(body) FROM shop.documents";
    assert_same_rows(&fixture, rows, rows).await?;

    fixture.target.run(&[analyze]).await?;
    let sql = "SELECT stat_value FROM mysql.innodb_index_stats \
        WHERE table_name = 'documents' AND stat_name = 'n_leaf_pages'";
    let pages: u32 = fixture.target.conn().await?.query_first(sql).await?.context("no statistics")?;
    println!("{ROWS} rows in {pages} pages");
    assert!((ROWS / 2..ROWS * 6 / 10).contains(&pages), "{ROWS} rows in {pages} pages");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn long_rows_fill_the_pages_of_mysql() -> Result<()> {
    check_page_fill(Server::MySql80).await
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn long_rows_fill_the_pages_of_mysql_57() -> Result<()> {
        check_page_fill(Server::MySql57).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn long_rows_fill_the_pages_of_mariadb() -> Result<()> {
        check_page_fill(Server::MariaDb).await
    }
}
