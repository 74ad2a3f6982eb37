//! The load of one large table into MySQL 8.4.

use anyhow::Result;
use dm_tests::pairs;

use crate::{TIMEOUT, load, logged, numbers, query_number, start};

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
    assert!(query_number(&fixture.target, sql).await? > 0, "no chunk was committed at once");
    let builder = logged(&fixture.target, "MAX(thread_id)", "ALTER TABLE `shop`.`t` ADD KEY%").await?;
    let of_builder = format!("MAX(thread_id = {builder})");
    assert_eq!(logged(&fixture.target, &of_builder, "SET SESSION innodb_ddl_buffer_size%").await?, 1);
    fixture.wait_equal(TIMEOUT, &["shop"]).await
}
