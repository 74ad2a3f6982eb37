//! Conflicts that only the operator can resolve, and the commands that resolve them.

use anyhow::{Result, ensure};
use dm_tests::Server::{self, MariaDb, MySql57, MySql80};

use super::merge::{Merge, SOURCES, TASK, Table, rows, text};

const ALL: Table = ("t", &[1, 11]);
const FIRST: Table = ("t", &[1]);
const SECOND: Table = ("t", &[11]);
const UPDATE: &str = "UPDATE $t SET v = v + 1";

async fn run(servers: [Server; 3], mode: &str, unlock_flags: &[&str]) -> Result<()> {
    let merge = Merge::start(servers, mode, &[ALL]).await?;
    let outcome = async {
        the_printed_commands_resolve_a_conflict(&merge).await?;
        unlock_runs_only_what_is_missing(&merge, unlock_flags).await?;
        all_sources_get_the_same_statements(&merge).await?;
        sources_that_wait_for_each_other_conflict(&merge).await
    };
    merge.f.cluster.attach_logs(Box::pin(outcome).await)
}

/// Waits until the second shard reports a conflict that quotes both clauses, and returns the advice.
async fn wait_for_conflict(merge: &Merge, clauses: [&str; 2]) -> Result<String> {
    let status = merge.wait_status("s1", |status| status["result"]["errors"][0]["ErrCode"] == 36062).await?;
    ensure!(status["stage"] == "Paused" && status["sync"]["blockDDLOwner"] == "s1-`shop`.`t_11`", "{status}");
    let error = &status["result"]["errors"][0];
    ensure!(
        clauses.iter().all(|clause| text(&error["Message"]).replace('`', "").contains(clause)),
        "{error}"
    );
    Ok(text(&error["Workaround"]).to_owned())
}

async fn provoke(merge: &Merge, [first, second]: [&str; 2]) -> Result<String> {
    merge.run(FIRST, &[&format!("ALTER TABLE $t {first}")]).await?;
    merge.wait_synced().await?;
    merge.run(SECOND, &[&format!("ALTER TABLE $t {second}"), UPDATE]).await?;
    wait_for_conflict(merge, [first, second]).await
}

async fn the_printed_commands_resolve_a_conflict(merge: &Merge) -> Result<()> {
    let advice = provoke(merge, ["ADD a INT DEFAULT 1", "ADD a INT DEFAULT 2"]).await?;
    ensure!(merge.follow(&advice, "binlog show").await?.contains("ADD a INT DEFAULT 2"));
    ensure!(merge.follow(&advice, "shard-ddl-lock").await?.contains("different default"));
    merge.follow(&advice, "binlog skip").await?;
    merge.check_equal(ALL).await?;

    let advice = provoke(merge, ["ADD b INT DEFAULT 1", "ADD b INT DEFAULT 2"]).await?;
    merge
        .follow(&advice.replace("SQL;", "ALTER TABLE shop.t_11 ADD b INT DEFAULT 1;"), "binlog replace")
        .await?;
    merge.check_equal(ALL).await?;

    provoke(merge, ["ADD c INT", "ADD c CHAR(2)"]).await?;
    merge.f.target.run(&["ALTER TABLE shop.t MODIFY c VARCHAR(20)"]).await?;
    merge.check_equal(ALL).await?;

    // DM's remedy: correct the shard, and skip the wrong statement without naming its position.
    merge.run(FIRST, &["ALTER TABLE $t ADD d INT"]).await?;
    merge.wait_synced().await?;
    merge.run(SECOND, &["ALTER TABLE $t ADD d DATE"]).await?;
    wait_for_conflict(merge, ["ADD d INT", "ADD d DATE"]).await?;
    merge.run(SECOND, &["ALTER TABLE $t MODIFY d INT", "UPDATE $t SET d = 3"]).await?;
    merge.f.cluster.dmctl(&["binlog", "skip", TASK, "-s", "s1"]).await?.success()?;
    merge.check_equal(ALL).await
}

async fn unlock_runs_only_what_is_missing(merge: &Merge, flags: &[&str]) -> Result<()> {
    provoke(merge, ["ADD e INT DEFAULT 1", "ADD e INT DEFAULT 2, ADD f INT"]).await?;
    merge.unlock("t", flags).await?;
    merge.wait_synced().await?;
    rows(&merge.f.target, "SELECT f FROM shop.t").await?;
    merge.run(FIRST, &["ALTER TABLE $t ADD f INT"]).await?;
    merge.check_equal(ALL).await
}

/// Both sources stop at a default that differs from the target's. One command then resolves both.
async fn all_sources_get_the_same_statements(merge: &Merge) -> Result<()> {
    for (verb, column, sql) in [
        (
            "replace",
            "g",
            "ALTER TABLE shop.t_1 ADD g INT, ADD g2 INT DEFAULT 7; ALTER TABLE shop.t_1 ADD UNIQUE (g2, id)",
        ),
        ("inject", "h", "ALTER TABLE shop.t_1 ALTER h SET DEFAULT 2, ADD h2 INT, ADD INDEX i (h2)"),
    ] {
        merge.f.target.run(&[&format!("ALTER TABLE shop.t ADD {column} INT")]).await?;
        merge
            .run(ALL, &[&format!("ALTER TABLE $t ADD {column} INT DEFAULT 2, ADD {column}2 INT"), UPDATE])
            .await?;
        for source in SOURCES {
            merge.wait_status(source, |status| status["stage"] == "Paused").await?;
        }
        merge.f.cluster.dmctl(&["binlog", verb, TASK, sql]).await?.success()?;
        merge.check_equal(ALL).await?;
        let indexes =
            rows(&merge.f.target, &format!("SHOW INDEX FROM shop.t WHERE Column_name = '{column}2'")).await?;
        ensure!(indexes.len() == 1, "{indexes:?}");
    }
    Ok(())
}

async fn sources_that_wait_for_each_other_conflict(merge: &Merge) -> Result<()> {
    merge.run(FIRST, &["ALTER TABLE $t CHANGE v w INT"]).await?;
    merge.run(SECOND, &["ALTER TABLE $t CHANGE v typo INT", "ALTER TABLE $t CHANGE typo w INT"]).await?;
    let advice = wait_for_conflict(merge, ["CHANGE v w INT", "CHANGE v typo INT"]).await?;
    merge.follow(&advice, "binlog replace").await?;
    merge.run(ALL, &["UPDATE $t SET w = w + 1"]).await?;
    merge.check_equal(ALL).await
}

/// Without a source, a row on the target may be one of its own, so a repair must not overwrite it.
#[tokio::test]
async fn a_repair_advises_starting_the_source_that_it_lacks() -> Result<()> {
    let merge = Merge::start([MariaDb; 3], "optimistic", &[ALL]).await?;
    let cluster = &merge.f.cluster;
    cluster.dmctl(&["stop-task", TASK, "-s", "s1"]).await?.success()?;
    merge.f.target.run(&["UPDATE shop.t SET v = 9 WHERE id = 101"]).await?;

    let repair = ["diff", TASK, "--repair", "--yes"];
    let shown = cluster.dmctl(&[&repair[..], &["--output", "table"]].concat()).await?.stdout;
    ensure!(shown.contains("start-task") && !shown.contains("repair the rows"), "{shown}");

    let report = cluster.dmctl(&repair).await?.json()?;
    let file = cluster.write("task.yaml", &merge.task.yaml())?.display().to_string();
    merge.follow(&text(&report["tables"][0]["reason"]).replace("shop.yaml", &file), "start-task").await?;
    merge.wait_synced().await?;
    cluster.dmctl(&repair).await?.success()?;
    merge.check_equal(ALL).await
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn the_operator_resolves_pessimistic_conflicts() -> Result<()> {
        run([MySql57, MySql80, MySql80], "pessimistic", &[]).await
    }
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn the_operator_resolves_optimistic_conflicts() -> Result<()> {
        run([MariaDb; 3], "optimistic", &["-s", "s1", "-d", "shop", "-t", "t_11", "--action", "exec"]).await
    }
}
