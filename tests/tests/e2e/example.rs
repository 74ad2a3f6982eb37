//! The test that `tests/README.md` shows, to copy from.

use anyhow::Result;
use dm_tests::{FixtureOptions, Migration, pairs};

#[tokio::test(flavor = "multi_thread")]
async fn another_worker_continues_after_a_kill() -> Result<()> {
    let options = FixtureOptions::between(pairs::MYSQL_80_TO_MARIADB, 2);
    let migration = Migration::prepare(options, "shop", &["s1"], &["shop"]).await?;
    migration
        .run(async |m| {
            m.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
            m.start_task().await?;

            m.kill_worker().await?;
            m.source.run(&["INSERT INTO shop.t VALUES (1), (2)"]).await?;
            m.wait_replicated().await?;

            assert_eq!(m.target.rows("SELECT id FROM shop.t").await?, ["'1'", "'2'"]);
            m.assert_same_data().await
        })
        .await
}
