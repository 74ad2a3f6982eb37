//! Loads that would otherwise never end, stop the stream, or leave records without bound.
use std::time::Duration;

use anyhow::Result;
use dm_tests::{DatabaseOptions, Server};
use mysql_async::prelude::Queryable;

use super::{Shop, global_status, table};
use crate::migrate::user::User;

const KEYED: &str = ", PRIMARY KEY (id)";
const SELF_REFERENCING: &str = ", PRIMARY KEY (id), FOREIGN KEY (k) REFERENCES big (id) ON DELETE CASCADE";

#[tokio::test(flavor = "multi_thread")]
async fn the_records_of_a_load_do_not_grow_with_its_chunks() -> Result<()> {
    let statements =
        ["CREATE TABLE big (id INT PRIMARY KEY) SELECT seq id FROM seq_1_to_300000", "ANALYZE TABLE big"];
    let mut shop = Shop::create((Server::MariaDb, DatabaseOptions::default()), &statements).await?;
    let mut task = shop.fixture.task_file("t", "s", &["shop"]);
    // This many readers get 48 chunks.
    task.instance.push("mydumper: {threads: 32}".to_owned());
    shop.fixture.cluster.start_task(&task).await?;
    shop.wait_equal().await?;
    let records = "SELECT COUNT(*), SUM(row_count) FROM dm_meta.t_load WHERE table_name = 'big'";
    assert!(shop.fixture.target.value::<u64>("SELECT SUM(seq) FROM dm_meta.t_lane").await? >= 48);
    assert_eq!(shop.fixture.target.value::<(u64, u64)>(records).await?, (1, 300_000));

    // An earlier release has left a record for each chunk.
    shop.fixture.cluster.kill9("w1")?;
    shop.fixture.target.run(&["INSERT INTO dm_meta.t_load (source_id, chunk, schema_name, table_name, bounds, pieces, row_count, state) \
               SELECT source_id, chunk + seq, schema_name, table_name, bounds, 1, 1, state \
               FROM dm_meta.t_load, dm_meta.seq_1_to_20000 WHERE table_name = 'big'"]).await?;
    shop.fixture.cluster.restart("w1")?;
    shop.pass_mark(1).await?;
    assert_eq!(shop.fixture.target.value::<(u64, u64)>(records).await?, (1, 320_000));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_distant_source_compares_the_keys_of_many_changes_at_once() -> Result<()> {
    let shop = Shop::synced(&[
        "CREATE TABLE words (word VARCHAR(20) PRIMARY KEY, n INT, body TEXT) \
         SELECT CONCAT('слово', seq) word, 0 n, REPEAT('x', 500) body FROM seq_1_to_5000",
        "ANALYZE TABLE words",
    ])
    .await?;
    shop.reload("shop.words", "1").await?;
    shop.source_proxy.set_round_trip(Duration::from_millis(30));
    let before = global_status(&shop.fixture.source, "Com_select").await?;
    shop.write(&["FOR i IN 1..3000 DO UPDATE words SET n = i WHERE word = CONCAT('слово', i); END FOR"])
        .await?;
    shop.pass_mark(1).await?;
    let queries = global_status(&shop.fixture.source, "Com_select").await? - before;
    println!("{queries} queries for 3000 transactions");
    assert!(queries < 600);
    shop.command(&["limit-load", "t"]).await?;
    shop.wait_equal().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_grows_faster_than_the_rate_limit_is_completed() -> Result<()> {
    let shop = Shop::synced(&[&table("big", KEYED, 3000)]).await?;
    for engine in ["InnoDB", "MyISAM"] {
        shop.write(&["DELETE FROM big WHERE id > 3000", &format!("ALTER TABLE big ENGINE = {engine}")])
            .await?;
        shop.wait_equal().await?;
        shop.reload("shop.big", "500").await?;
        let append = "INSERT INTO big SELECT seq + (SELECT MAX(id) FROM big), 0, '' FROM seq_1_to_300";
        shop.repeat_during_load(append, Duration::from_millis(200)).await?;
        shop.wait_equal().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_reload_reads_each_row_about_once() -> Result<()> {
    let shop = Shop::synced(&[&table("big", KEYED, 20_000)]).await?;
    let before = shop.source_proxy.forwarded_bytes()[1];
    shop.reload("shop.big", "1200").await?;
    shop.repeat_during_load("UPDATE big SET k = k + 1 WHERE id = 1", Duration::from_millis(100)).await?;
    let factor = (shop.source_proxy.forwarded_bytes()[1] - before) as f64 / (20_000.0 * 520.0);
    println!("the source has sent {factor:.2} times the table");
    assert!(factor < 2.0);
    shop.wait_equal().await
}

#[tokio::test(flavor = "multi_thread")]
async fn truncating_a_neighbour_does_not_restart_a_table_for_ever() -> Result<()> {
    for definitions in ["", SELF_REFERENCING] {
        let shop = Shop::create(
            (Server::MariaDb, DatabaseOptions::default()),
            &[&table("big", definitions, 10_000), &table("cache", KEYED, 10)],
        )
        .await?;
        let mut task = shop.fixture.task_file("t", "s", &["shop"]);
        task.instance
            .extend(["loader: {max-rows-per-second: 1500}", "mydumper: {threads: 1}"].map(str::to_owned));
        shop.fixture.cluster.start_task(&task).await?;
        shop.fixture.target.wait_for_row("SELECT 1 FROM shop.big").await?;
        shop.repeat_during_load("TRUNCATE cache", Duration::from_secs(1)).await?;
        shop.wait_equal().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn other_tables_replicate_while_a_table_is_reloaded_from_one_snapshot() -> Result<()> {
    for definitions in ["", SELF_REFERENCING] {
        let mut shop = Shop::synced(&[&table("big", definitions, 6000)]).await?;
        for (id, is_killed) in [(1, false), (2, true)] {
            shop.reload("shop.big", "1").await?;
            let hold = shop.fixture.cluster.hold_at("w1", "load_deferred")?;
            shop.write(&[
                &format!("UPDATE big SET k = {id} WHERE id IN (10 + {id}, 6000 - {id})"),
                &format!("DELETE FROM big WHERE id = {id}"),
                &format!("INSERT INTO big VALUES (-{id}, 100, '')"),
            ])
            .await?;
            shop.pass_mark(id).await?;
            shop.command(&["limit-load", "t"]).await?;
            hold.wait().await?;
            // All rows are copied and the stream has passed the changes, which only the worker has.
            if is_killed {
                shop.fixture.cluster.kill9("w1")?;
            }
            hold.release()?;
            if is_killed {
                shop.fixture.cluster.restart("w1")?;
            }
            shop.wait_equal().await?;
            assert_eq!(shop.log()?.contains("copying a table again"), is_killed);
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cascade_from_another_table_waits_for_such_a_reload() -> Result<()> {
    let child = table("big", ", FOREIGN KEY (k) REFERENCES parents (id) ON DELETE CASCADE", 6000);
    let shop = Shop::synced(&[&table("parents", KEYED, 6000), &child]).await?;
    shop.reload("shop.big", "1").await?;
    shop.write(&["UPDATE parents SET k = 0 WHERE id = 1", "INSERT INTO big VALUES (0, 5, '')"]).await?;
    shop.pass_mark(1).await?;
    shop.write(&["DELETE FROM parents WHERE id IN (5, 6000)"]).await?;
    shop.wait_for_stall("a transaction has to wait for the copy of `shop`.`big`").await?;
    shop.command(&["limit-load", "t"]).await?;
    shop.wait_equal().await
}

#[tokio::test(flavor = "multi_thread")]
async fn migrate_names_the_limit_that_keeps_its_load_from_starting() -> Result<()> {
    let user = User::new().await?;
    let mut holder = user.source.conn().await?;
    holder.query_drop("DO GET_LOCK('busy', 0)").await?;
    let waiting =
        futures::future::try_join_all((0..8).map(|_| user.source.run(&["DO GET_LOCK('busy', 250)"])));
    let migrating = async {
        user.source
            .wait_for_row(
                "SELECT 1 FROM information_schema.PROCESSLIST WHERE STATE = 'User lock' HAVING COUNT(*) = 8",
            )
            .await?;
        let mut run = user.migrate(&["--once", "--max-source-threads-running", "1"])?;
        run.wait_for(&["makes no progress", "Threads_running"]).await?;
        holder.disconnect().await?;
        run.expect(0, &["Verified"]).await
    };
    tokio::try_join!(waiting, migrating).map(drop)
}
