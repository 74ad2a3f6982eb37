//! The background verification gives way to other work, and reads over one connection to each server.

use anyhow::{Result, ensure};
use dm_tests::{Database, FixtureOptions, Migration, pairs};
use mysql_async::prelude::Queryable as _;

use super::{TASK, prepare, wait_for_status, with_holds, with_rest};

async fn wait_until_it_gives_way(migration: &Migration, reason: &str) -> Result<()> {
    wait_for_status(migration, |status| status["verification"]["background"]["reason"] == reason)
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn it_gives_way_to_a_diff_a_lagging_stream_healing_and_a_switch() -> Result<()> {
    let options = with_holds(with_rest(FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1), "100"));
    prepare(options)
        .await?
        .run(async |m| {
            m.grant_everything().await?;
            m.task.extra.push("diff: {auto-repair: true}".to_owned());
            m.start_task().await?;
            let mut locker = m.target.conn().await?;

            locker.query_drop("LOCK TABLES shop.t WRITE").await?;
            m.command(&["diff", TASK, "--detach"]).await?;
            wait_until_it_gives_way(m, "a diff is in progress").await?;
            locker.query_drop("UNLOCK TABLES").await?;
            m.cluster.wait_for_next_pass().await?;

            locker.query_drop("LOCK TABLES shop.t READ").await?;
            m.source.run(&["INSERT INTO shop.t VALUES (2, 2)"]).await?;
            wait_until_it_gives_way(m, "replication lags").await?;
            locker.query_drop("UNLOCK TABLES").await?;
            m.cluster.wait_for_next_pass().await?;

            let healing = m.hold_at("healing_repair").await?;
            m.source.run(&["ALTER TABLE shop.t ADD token CHAR(36) DEFAULT (UUID())"]).await?;
            healing.wait().await?;
            wait_until_it_gives_way(m, "the task is healing a table").await?;
            healing.release()?;
            m.cluster.wait_for_next_pass().await?;

            let switch = m.hold_at("cutover_prepared").await?;
            let observing = async {
                switch.wait().await?;
                wait_until_it_gives_way(m, "a switch is in progress").await?;
                switch.release()
            };
            tokio::try_join!(m.command(&["cutover", TASK, "--stop-writes", "manual", "--yes"]), observing)?;

            // The application now writes to the target, so the task has nothing to compare any more.
            wait_until_it_gives_way(m, "the task is not replicating").await?;
            assert_eq!(m.cluster.background_log()?.alarms, [""; 0]);
            Ok(())
        })
        .await
}

/// Returns how many pairs of connections have read the tables during the same time, according to the general query log.
async fn count_concurrent_readers(server: &Database) -> Result<u64> {
    let readers = "SELECT thread_id, MIN(event_time) AS began, MAX(event_time) AS ended FROM mysql.general_log \
                   WHERE user_host LIKE '%dm\\_%' AND argument LIKE '%FROM `shop`.`%' GROUP BY thread_id";
    ensure!(!server.rows(readers).await?.is_empty(), "no connection has read the tables");
    let pairs = format!(
        "WITH r AS ({readers}) SELECT COUNT(*) FROM r a, r b \
         WHERE a.thread_id < b.thread_id AND a.began < b.ended AND b.began < a.ended"
    );
    server.value(&pairs).await
}

#[tokio::test(flavor = "multi_thread")]
async fn it_reads_over_one_connection_to_each_server_unlike_a_diff() -> Result<()> {
    prepare(with_rest(FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1), "100"))
        .await?
        .run(async |m| {
            for name in ["a", "b", "c", "d"] {
                let create = format!(
                    "CREATE TABLE shop.{name} (PRIMARY KEY (seq)) SELECT seq FROM shop.seq_1_to_60000"
                );
                m.source.run(&[&create]).await?;
            }
            m.task.extra.push("diff: {background: 100%}".to_owned());
            m.start_task().await?;
            for server in [&m.source, &m.target] {
                server.run(&["SET GLOBAL log_output = 'TABLE'", "SET GLOBAL general_log = ON"]).await?;
            }

            m.cluster.wait_for_next_pass().await?;
            for server in [&m.source, &m.target] {
                assert_eq!(count_concurrent_readers(server).await?, 0);
            }

            assert_eq!(m.cluster.dmctl(&["diff", TASK]).await?.code, 0);
            for server in [&m.source, &m.target] {
                assert_ne!(count_concurrent_readers(server).await?, 0);
            }
            Ok(())
        })
        .await
}
