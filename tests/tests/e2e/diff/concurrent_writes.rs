//! Tests that concurrent changes neither cause a false difference nor hide a real one.

use anyhow::{Context as _, Result, ensure};
use dm_tests::{StandIn, Switch, pairs};
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::commands::{DiffCommands as _, any_servers, between, with_migration};
use super::sql::{count, execute, fill, keyed, keyless, logged_requests, start_general_log};
use super::writers::{Script, finish_writers, start_writers};

/// The binlog has no event for the child rows that these statements change.
fn cascade(random: &mut StdRng, _: u64) -> String {
    let (id, moved) = (random.random_range(1..100), random.random_range(1..100));
    format!(
        "BEGIN; DELETE FROM parent WHERE id IN ({id}, -{id}); INSERT INTO parent VALUES ({id}, 0);
         INSERT INTO child VALUES ({id}, {id}, 0); UPDATE parent SET id = -id WHERE id IN ({moved}, -{moved}); COMMIT"
    )
}

/// Leaves a transaction prepared for a while, so that its rows and its commit are apart in the binlog.
fn xa(random: &mut StdRng, serial: u64) -> String {
    let (id, end) =
        (random.random_range(1..100), if random.random_ratio(1, 4) { "ROLLBACK" } else { "COMMIT" });
    format!(
        "XA START 'x{serial}'; UPDATE prepared SET v = v + 1 WHERE id = {id}; XA END 'x{serial}';
         XA PREPARE 'x{serial}'; DO SLEEP(0.02); XA {end} 'x{serial}'"
    )
}

fn minimal_image(random: &mut StdRng, _: u64) -> String {
    let (id, moved) = (random.random_range(1..100), random.random_range(1..100));
    format!(
        "SET binlog_row_image = MINIMAL; UPDATE minimal SET v = v + 1 WHERE id IN ({id}, -{id});
         UPDATE minimal SET id = -id WHERE id IN ({moved}, -{moved})"
    )
}

#[tokio::test]
async fn cascades_xa_and_minimal_images_are_compared_without_locks() -> Result<()> {
    with_migration(between(pairs::MYSQL_80_TO_84), async |m| {
        execute(&m.source, &["parent", "prepared", "minimal"].map(|table| keyed(table, 200)).concat())
            .await?;
        let child = "CREATE TABLE child (id INT PRIMARY KEY, parent INT, v INT,
                     FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE CASCADE ON UPDATE CASCADE);";
        execute(&m.source, &[child, &fill("child", 200, "n, n, n")].concat()).await?;
        m.start_task().await?;
        let writers = start_writers(m, 1, &[cascade, xa, minimal_image]).await?;
        for _ in 0..5 {
            m.diff(&[]).await?.assert_equal()?;
        }
        tokio::try_join!(start_general_log(&m.source), start_general_log(&m.target))?;
        let tables = ["child", "prepared", "minimal"];
        for table in tables {
            execute(
                &m.target,
                &format!("DELETE FROM {table} WHERE id = 150; UPDATE {table} SET v = 0 WHERE id = 160"),
            )
            .await?;
        }
        m.find_and_repair(&tables.map(|table| (table, [1, 0, 1]))).await?;
        finish_writers(m, writers).await?;

        for (server, forbidden) in [
            (&m.source, r"\b(LOCK (TABLE|INSTANCE|IN SHARE)|FLUSH\s|FOR (UPDATE|SHARE))"),
            (&m.target, r"\b(LOCK (TABLE|INSTANCE)|FLUSH\s|REPLACE (INTO )?(TABLE )?`?shop)"),
        ] {
            ensure!(
                !logged_requests(server, "SELECT.*`child`").await?.is_empty(),
                "the log lacks the diff's queries"
            );
            let found = logged_requests(server, forbidden).await?;
            ensure!(found.is_empty(), "forbidden statements on {}: {found:#?}", server.server());
        }
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_row_that_never_stops_changing_is_compared_and_repaired() -> Result<()> {
    with_migration(any_servers(), async |m| {
        for table in ["hot", "hot_minimal"] {
            execute(&m.source, &format!("{} ALTER TABLE {table} ADD label INT DEFAULT 1", keyed(table, 50)))
                .await?;
        }
        m.start_task().await?;
        let scripts: [Script; 2] = [
            |_, _| "UPDATE hot SET v = v + 1 WHERE id = 7".to_owned(),
            |_, _| "SET binlog_row_image = MINIMAL; UPDATE hot_minimal SET v = v + 1 WHERE id = 7".to_owned(),
        ];
        let writers = start_writers(m, 1, &scripts).await?;
        for _ in 0..3 {
            m.diff(&[]).await?.assert_equal()?;
        }

        // Replication may overwrite the damage from a full row image, but not from a minimal one.
        execute(&m.target, "UPDATE hot SET label = 2 WHERE id = 7").await?;
        let report = m.diff(&[]).await?;
        if count(&m.target, "hot WHERE label = 2").await? == 1 {
            report.assert_damage(&[("hot", [0, 0, 1])])?;
        }
        m.repair().await?.assert_equal()?;
        execute(&m.target, "UPDATE hot_minimal SET label = 2 WHERE id = 7").await?;
        m.find_and_repair(&[("hot_minimal", [0, 0, 1])]).await?;

        execute(&m.target, "DELETE FROM hot WHERE id = 7; DELETE FROM hot_minimal WHERE id = 7").await?;
        m.find_and_repair(&[("hot", [1, 0, 0]), ("hot_minimal", [1, 0, 0])]).await?;
        finish_writers(m, writers).await.map(drop)
    })
    .await
}

async fn check_stand_in(switches: &[Switch], method: &str) -> Result<()> {
    with_migration(between(pairs::MYSQL_80_TO_84), async |m| {
        m.target.run(&[&format!("GRANT PROCESS ON *.* TO {}", dm_tests::TARGET_USER)]).await?;
        let stand_in = StandIn::start(m.target.port(), switches).await?;
        m.task.target_port = stand_in.port();
        let texts = "CREATE TABLE texts (id VARCHAR(9) PRIMARY KEY, e ENUM('2', '1'), j JSON, f FLOAT);";
        let rows =
            fill("texts", 3_000, "CONCAT(ELT(1 + n % 3, 'a', 'B', 'é'), n), '1', JSON_ARRAY(n), n / 7");
        execute(&m.source, &[texts, &rows, &keyed("busy", 500), &keyless("heap", 50)].concat()).await?;
        m.start_task_with(&format!("method: {method}")).await?;
        let update: Script =
            |random, _| format!("UPDATE busy SET v = v + 1 WHERE id = {}", random.random_range(2..500));
        let writers = start_writers(m, 1, &[update]).await?;
        m.diff(&[]).await?.assert_equal().context("before the damage")?;
        let script = "UPDATE texts SET e = '2' WHERE id = 'a3'; UPDATE texts SET id = 'b1' WHERE id = 'B1';
                      DELETE FROM busy WHERE id = 1; INSERT INTO heap VALUES (1, 1)";
        execute(&m.target, script).await?;
        m.find_and_repair(&[("texts", [1, 1, 1]), ("busy", [1, 0, 0]), ("heap", [0, 1, 0])]).await?;
        finish_writers(m, writers).await.map(drop)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stand_in_for_tidb_8_is_compared_by_checksums() -> Result<()> {
    check_stand_in(&Switch::tidb_8(), "checksum").await
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_stand_in_for_tidb_6_is_compared_by_rows() -> Result<()> {
        check_stand_in(&Switch::tidb_6(), "rows").await
    }
}
