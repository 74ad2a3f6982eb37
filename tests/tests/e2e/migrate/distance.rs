//! Many objects, and a target that is slow to receive them.

use std::time::Duration;

use anyhow::{Result, ensure};
use dm_tests::{DatabaseOptions, Proxy, Server, wait_until};
use mysql_async::prelude::Queryable;

use super::user::{TIMEOUT, User, run_in_client, url, url_at};

/// A lock on the target holds the objects back, while writes on the source keep the end of the binlog moving.
#[tokio::test(flavor = "multi_thread")]
async fn the_verification_waits_for_the_views_and_routines() -> Result<()> {
    let user = User::new().await?;
    let event = "CREATE EVENT shop.buy ON SCHEDULE EVERY 1 SECOND DO CALL shop.place()";
    user.source.run(&["SET GLOBAL event_scheduler = ON", event]).await?;
    let mut holder = user.target.conn().await?;
    let lock = xxhash_rust::xxh3::xxh3_64(b"dm_meta\0shop");
    holder.query_drop(format!("DO GET_LOCK('raft-dm objects {lock:016x}', 0)")).await?;
    let mut run = user.migrate(&["--once"])?;
    run.wait_for(&["Copied", "are still being copied"]).await?;
    let next = user.source.value::<u32>("SELECT MAX(id) + 2 FROM shop.orders").await?;
    let is_applied = async || user.target.value(&format!("SELECT MAX(id) >= {next} FROM shop.orders")).await;
    wait_until(TIMEOUT, "further rows", is_applied).await?;
    ensure!(!run.output()?.contains("Caught up"));
    holder.disconnect().await?;
    run.expect(0, &["2 other objects: all equal"]).await.map(drop)
}

/// Switches with 200 views and routines and 60 triggers, of which every other one is a single statement.
async fn switch_over(round_trip: Duration) -> Result<()> {
    let user = User::privileged([Server::MySql57, Server::MySql80], DatabaseOptions::default()).await?;
    let mut schema = vec!["USE shop".to_owned()];
    for n in 0..100 {
        schema.push(format!("CREATE VIEW v{n} AS SELECT id + {n} AS id FROM orders"));
        schema.push(format!("CREATE PROCEDURE p{n}() BEGIN DELETE FROM orders WHERE id = {n}; END"));
    }
    for n in 0..60 {
        let insert = format!("INSERT INTO orders (note) VALUES ('{n}')");
        let body = if n / 6 % 2 == 0 { insert } else { format!("BEGIN {insert}; END") };
        schema.push(format!("CREATE TABLE IF NOT EXISTS t{} (id INT PRIMARY KEY)", n % 2));
        schema.push(format!(
            "CREATE TRIGGER g{n} AFTER {} ON t{} FOR EACH ROW {body}",
            ["INSERT", "UPDATE", "DELETE"][n % 3],
            n % 2
        ));
    }
    user.source.run(&Vec::from_iter(schema.iter().map(String::as_str))).await?;
    let link = Proxy::start(user.target.port()).await?;
    link.set_round_trip(round_trip);
    let mut run = user.dmctl(
        &[],
        &[
            "migrate",
            &url(&user.source, "shop"),
            &url_at(link.port(), ""),
            "--cutover",
            "--yes",
            "--admin",
            "root",
        ],
    )?;
    run.process.wait_for_exit(TIMEOUT * 4).await?;
    let output =
        run.expect(0, &["202 other objects: all equal", "Triggers created: 60", "has switched"]).await?;
    ensure!(!output.contains("ran out") && !output.contains("could not be tried"));
    println!("round trips: {}", link.round_trips());
    // MySQL stores the delimiter with some bodies if another statement follows them.
    let bodies = b"SELECT TRIGGER_NAME, ACTION_ORDER, ACTION_STATEMENT FROM information_schema.TRIGGERS WHERE TRIGGER_NAME LIKE 'g%' ORDER BY 1; \
        SELECT ROUTINE_DEFINITION FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = 'shop' ORDER BY ROUTINE_NAME";
    assert_eq!(
        run_in_client(&user.source, &[], bodies).await?,
        run_in_client(&user.target, &[], bodies).await?
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_objects_keep_their_bodies_and_their_order() -> Result<()> {
    switch_over(Duration::ZERO).await
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn at_a_round_trip_of_100_ms() -> Result<()> {
        switch_over(Duration::from_millis(100)).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn at_a_round_trip_of_300_ms() -> Result<()> {
        switch_over(Duration::from_millis(300)).await
    }
}
