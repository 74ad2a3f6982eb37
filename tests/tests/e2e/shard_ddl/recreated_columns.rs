//! Each shard in turn drops a column and adds it again.

use anyhow::{Context as _, Result, ensure};
use dm_tests::Server::{self, MariaDb, MySql57, MySql80, MySql84};

use super::merge::{Merge, Table, text};

const PAIR: Table = ("pair", &[1, 2]);
const MANY: Table = ("many", &[1, 11, 2, 3, 12]);
const UNEVEN: Table = ("uneven", &[11, 1, 2]);
const SPLIT: Table = ("split", &[1, 11]);

const DROP: &str = "ALTER TABLE $t DROP x";
const ADD: &str = "ALTER TABLE $t ADD x INT";
const BOTH: &str = "ALTER TABLE $t DROP x, ADD x INT";
/// A column that returns with another type cannot share the old one, so it needs a staging column.
const AS_BIGINT: &str = "ALTER TABLE $t DROP x, ADD x BIGINT NOT NULL DEFAULT 1";
/// Adds a row with a value in the new column. The shard's other rows must have the default.
const INSERT: &str = "INSERT INTO $t (id, x) SELECT MAX(id) + 1, MAX(id) FROM $t";

async fn run(servers: [Server; 3], mode: &str) -> Result<()> {
    let mut merge = Merge::start(servers, mode, &[PAIR, MANY, UNEVEN, SPLIT]).await?;
    let outcome = async {
        scripts_finish_with_equal_data(&merge).await?;
        killed_workers_lose_nothing(&mut merge).await?;
        a_shard_that_no_other_follows_is_not_synced(&merge).await?;
        unlock_cannot_restore_old_values(&merge).await
    };
    let outcome = Box::pin(outcome).await;
    merge.f.cluster.attach_logs(outcome)
}

async fn scripts_finish_with_equal_data(merge: &Merge) -> Result<()> {
    let scripts: [&[&str]; 4] = [
        &[DROP, ADD, INSERT],
        &["UPDATE $t SET x = 5", BOTH, INSERT, "DELETE FROM $t WHERE id = $n01"],
        &[
            DROP,
            "ALTER TABLE $t ADD x INT NOT NULL AFTER id, ADD INDEX ix (x)",
            INSERT,
            "ALTER TABLE $t MODIFY x BIGINT NOT NULL",
        ],
        &[DROP, "ALTER TABLE $t ADD x CHAR(9) DEFAULT 'a;b'", INSERT, DROP, ADD, INSERT],
    ];
    for script in scripts {
        for table in [PAIR, MANY, UNEVEN] {
            merge.run(table, script).await?;
            merge.check_equal(table).await.with_context(|| format!("{script:?} on {table:?}"))?;
        }
    }
    let longest = format!("`Größe ``{}`", "x".repeat(57));
    merge.run(PAIR, &["SET NAMES utf8mb4", &format!("ALTER TABLE $t ADD {longest} INT DEFAULT 1")]).await?;
    let recreate = format!("ALTER TABLE $t DROP {longest}, ADD {longest} INT");
    merge
        .run(PAIR, &["SET NAMES utf8mb4", &recreate, &format!("UPDATE $t SET {longest} = $n WHERE v = 2")])
        .await?;
    merge.check_equal(PAIR).await
}

/// Kills the worker after it has created the staging column and after it has renamed it, before either is recorded.
async fn killed_workers_lose_nothing(merge: &mut Merge) -> Result<()> {
    for (table, between) in [(PAIR, &[][..]), (MANY, &[11, 3, 12])] {
        let (first, last): (Table, Table) = ((table.0, &[1]), (table.0, &[2]));
        merge.run_and_kill(first, AS_BIGINT, "after_statement").await?;
        merge.run(first, &[INSERT]).await?;
        merge.run((table.0, between), &[AS_BIGINT, INSERT]).await?;
        merge.run(last, &["INSERT INTO $t (id, x) VALUES (250, 1)"]).await?;
        merge.wait_for_row(table.0, 250).await?;
        merge.run_and_kill(last, AS_BIGINT, "after_statement").await?;
        merge.run(table, &[INSERT]).await?;
        merge.check_equal(table).await.context("after the kills")?;
    }
    Ok(())
}

async fn a_shard_that_no_other_follows_is_not_synced(merge: &Merge) -> Result<()> {
    let add = "ALTER TABLE $t ADD x INT NOT NULL DEFAULT 2";
    merge.run((PAIR.0, &[1]), &[DROP, add, "INSERT INTO $t (id, x) VALUES (170, 1)"]).await?;
    merge.wait_for_row(PAIR.0, 170).await?;
    let status = merge.wait_status("s0", |s| s["sync"]["syncerBinlog"] == s["sync"]["masterBinlog"]).await?;
    ensure!(status["sync"]["synced"] == false, "{status}");
    let mut findings = status["findings"].as_array().into_iter().flatten();
    let advice =
        text(&findings.find(|f| f["ErrCode"] == 51140).with_context(|| status.to_string())?["Workaround"]);
    ensure!(merge.follow(advice, "shard-ddl-lock").await?.contains("`pair`"));
    merge.follow(advice, "pause-task").await?;
    merge.f.target.run(&[advice.split('"').nth(1).context("no statement")?]).await?;
    merge.follow(advice, "resume-task").await?;
    merge.wait_status("s0", |status| status["verification"].to_string().contains("removed manually")).await?;
    merge.follow(advice, "diff").await?;
    merge.run(PAIR, &[INSERT]).await?;
    merge.check_equal(PAIR).await
}

/// A reset of many rows takes several statements. The kill comes after the first, whose record then remains.
#[tokio::test]
async fn an_interrupted_reset_continues() -> Result<()> {
    let mut merge = Merge::start([MariaDb; 3], "optimistic", &[PAIR]).await?;
    let outcome = async {
        let shard: Table = (PAIR.0, &[2]);
        merge
            .run(shard, &["INSERT INTO $t (id, x) SELECT seq, 'old' FROM shop.seq_1000_to_8000", DROP])
            .await?;
        merge.wait_synced().await?;

        merge.run_and_kill(shard, "ALTER TABLE $t ADD x VARCHAR(9)", "after_done").await?;
        merge.check_equal(PAIR).await
    };
    let outcome = Box::pin(outcome).await;
    merge.f.cluster.attach_logs(outcome)
}

async fn unlock_cannot_restore_old_values(merge: &Merge) -> Result<()> {
    merge.run((SPLIT.0, &[1]), &[DROP, "ALTER TABLE $t ADD x VARCHAR(5)", INSERT]).await?;
    let status =
        merge.wait_status("s0", |status| text(&status["sync"]["conflictMsg"]).contains("old values")).await?;
    ensure!(status["stage"] == "Running" && status["sync"]["blockDDLOwner"] == "", "{status}");
    for flags in [&[][..], &["-s", "s0", "--action", "skip"], &["-s", "s0", "--action", "exec"]] {
        let message = merge.unlock(SPLIT.0, flags).await?;
        ensure!(message.contains("code=51140"), "{message}");
    }
    merge.unlock(SPLIT.0, &["--force-remove"]).await?;
    ensure!(merge.wait_status("s0", |_| true).await?["sync"]["synced"] == false);
    let advice = text(&status["sync"]["conflictMsg"]);
    merge.follow(advice, "binlog skip").await?;
    merge.wait_synced().await?;
    merge.follow(advice, "diff").await?;
    merge.check_equal(SPLIT).await
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn pessimistic_shards_recreate_a_column() -> Result<()> {
        run([MySql57, MySql80, MySql84], "pessimistic").await
    }

    #[tokio::test]
    async fn optimistic_shards_recreate_a_column() -> Result<()> {
        run([MariaDb, MySql57, MySql57], "optimistic").await
    }
}
