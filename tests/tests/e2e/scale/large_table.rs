//! The load and the diff of one large table, from MySQL 8.0 to 8.4.

use anyhow::Result;
use dm_tests::{Database, pairs};
use mysql_async::prelude::Queryable as _;

use super::{TIMEOUT, load, logged, numbers, start};

/// Returns the number of rows that the server has read in scans of an index.
async fn scanned_rows(server: &Database) -> Result<u64> {
    let sql = "SHOW GLOBAL STATUS WHERE Variable_name IN ('Handler_read_next', 'Handler_read_prev')";
    let counters: Vec<(String, u64)> = server.conn().await?.query(sql).await?;
    Ok(counters.iter().map(|(_, count)| count).sum())
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_dense_descending_key_is_split_without_a_scan() -> Result<()> {
        const ROWS: u64 = 400 * 400;
        let fixture = start(pairs::MYSQL_80_TO_84, 1).await?;
        let fill = format!(
            "INSERT INTO shop.t SELECT a.n * 400 + b.n, b.n FROM {0} a, {0} b ORDER BY 1 DESC",
            numbers(400)
        );
        let create = "CREATE TABLE shop.t (id INT, v INT, PRIMARY KEY (id DESC))";
        fixture.source.run(&[create, &fill, "ANALYZE TABLE shop.t"]).await?;
        let at_start = scanned_rows(&fixture.source).await?;
        load(&fixture).await?;
        let after_load = scanned_rows(&fixture.source).await?;
        let diff = fixture.cluster.dmctl(&["diff", "t", "--output", "json"]).await?;
        diff.success()?;
        let scanned = [after_load - at_start, scanned_rows(&fixture.source).await? - after_load];
        assert!(
            scanned.iter().all(|rows| (ROWS..ROWS * 3 / 2).contains(rows)),
            "the load and the diff scanned {scanned:?} of {ROWS} rows"
        );
        fixture.wait_equal(TIMEOUT, &["shop"]).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn chunks_exceed_the_writeset_history_and_indexes_get_a_larger_buffer() -> Result<()> {
        let fixture = start(pairs::MYSQL_80_TO_84, 1).await?;
        // Each of the eight chunks has about 2 MB, which is two batches of the usual size.
        let fill = format!(
            "INSERT INTO shop.t SELECT a.n * 600 + b.n, b.n, MD5(a.n) FROM {0} a, {0} b ORDER BY 1",
            numbers(600)
        );
        let create = "CREATE TABLE shop.t (id INT PRIMARY KEY, k INT, v CHAR(32), KEY (k))";
        fixture.source.run(&[create, &fill, "ANALYZE TABLE shop.t"]).await?;
        load(&fixture).await?;
        let sql = "SELECT COUNT(*) FROM dm_meta.t_load WHERE pieces = 1 AND row_count >= 50000";
        assert!(fixture.target.value::<u64>(sql).await? > 0, "no chunk was committed at once");
        let sql = "SELECT COUNT(DISTINCT thread_id) FROM mysql.general_log WHERE user_host NOT LIKE 'root%' \
                   AND argument LIKE 'SELECT % FROM `shop`.`t` % WHERE `id` %'";
        assert!(fixture.source.value::<u64>(sql).await? > 1, "one connection read all chunks");
        let builder = logged(&fixture.target, "MAX(thread_id)", "ALTER TABLE `shop`.`t` ADD KEY%").await?;
        let of_builder = format!("MAX(thread_id = {builder})");
        assert_eq!(logged(&fixture.target, &of_builder, "SET SESSION innodb_ddl_buffer_size%").await?, 1);
        fixture.wait_equal(TIMEOUT, &["shop"]).await
    }
}
