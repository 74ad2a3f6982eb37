//! A stream that has read many applied transactions again stores its position before it catches up.
use anyhow::Result;
use dm_tests::Server;
use mysql_async::prelude::Queryable as _;

use super::migration::{SOURCE, TASK, assert_equal_when_synced, dmctl, pause, prepare, replicate, run};

#[tokio::test(flavor = "multi_thread")]
async fn the_position_is_stored_after_the_first_new_transaction() -> Result<()> {
    let f = prepare(Server::MariaDb, false).await?;
    f.create_source(SOURCE).await?;
    replicate(&f).await?;
    let stale = f
        .target
        .value::<String>("SELECT HEX(position_proof) FROM dm_meta.shop_checkpoint WHERE stream = 0")
        .await?;
    f.source.run(&vec!["INSERT INTO shop.log VALUES (1)"; 1000]).await?;
    assert_equal_when_synced(&f).await?;
    pause(&f).await?;
    // Workers that each fail before their first periodic checkpoint leave this state.
    let rewind = format!("UPDATE dm_meta.shop_checkpoint SET position_proof = x'{stale}' WHERE stream = 0");
    f.target.run(&[&rewind, "SET GLOBAL log_output = 'TABLE', GLOBAL general_log = ON"]).await?;
    run(&f.source, "INSERT INTO shop.log VALUES (2); INSERT INTO shop.t VALUES (1, 1)").await?;
    dmctl(&f, &["resume-task", TASK]).await?;
    assert_equal_when_synced(&f).await?;

    let log: Vec<String> = f.target.conn().await?.query("SELECT argument FROM mysql.general_log").await?;
    let mut between = log
        .iter()
        .skip_while(|sql| !sql.contains("INTO `shop`.`log`"))
        .take_while(|sql| !sql.contains("INTO `shop`.`t`"));
    assert!(between.any(|sql| sql.contains("`position_proof` = ")), "{log:#?}");
    Ok(())
}
