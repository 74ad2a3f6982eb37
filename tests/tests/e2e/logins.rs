//! Servers that refuse a running task's password. The failed logins are counted on the server's side.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    ClusterOptions, Database, Fixture, FixtureOptions, Migration, pairs, wait_until, wait_until_value,
};
use serde_json::Value as Json;

const TIMEOUT: Duration = Duration::from_secs(120);
const LOGINS_REFUSED: u64 = 51240;
const TASKS: [&str; 4] = ["t1", "t2", "t3", "t4"];

async fn set_password(server: &Database, user: &str, password: &str) -> Result<()> {
    server.run(&["SET sql_log_bin = 0", &format!("ALTER USER {user} IDENTIFIED BY '{password}'")]).await
}

/// Waits until every task is paused by a refused login on its current worker.
async fn wait_for_refusals(f: &Fixture) -> Result<()> {
    wait_until(TIMEOUT, "all tasks to be refused", async || {
        for task in TASKS {
            let status = f.cluster.subtask(task, task).await?.context("no worker")?;
            ensure!(
                status["stage"] == "Paused" && status["result"].to_string().contains("Access denied"),
                "{status}"
            );
        }
        Ok(true)
    })
    .await
}

async fn wait_for_searches(f: &Fixture) -> Result<()> {
    wait_until(TIMEOUT, "a search for another worker for each source", async || {
        for task in TASKS {
            let status = f.cluster.dmctl(&["query-status", task]).await?.stdout;
            ensure!(status.contains("the source was not moved"), "{status}");
        }
        Ok(true)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_password_costs_the_whole_cluster_three_failed_logins() -> Result<()> {
    let cluster = ClusterOptions { masters: 3, workers: 5, ..ClusterOptions::default() };
    let mut f =
        Fixture::start_with(FixtureOptions { cluster, ..FixtureOptions::between(pairs::MARIADB_TO_80, 1) })
            .await?;
    let outcome = Box::pin(change_password_of_four_workers(&mut f)).await;
    f.cluster.attach_logs(outcome)
}

/// A login can wait for seconds, for its turn or for a credential's program, and the application would wait as long.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_does_not_log_in_while_it_blocks_all_writes() -> Result<()> {
    let options = FixtureOptions::between(pairs::MYSQL_80_TO_MARIADB, 1);
    let scenario = async |m: &mut Migration| {
        m.source
            .run(&[
                "CREATE DATABASE shop",
                "CREATE TABLE shop.log (line INT) ENGINE = MyISAM",
                "INSERT INTO shop.log VALUES (1)",
                // Without the binlog, the copy needs one snapshot, and locks the MyISAM table along with it.
                "REVOKE REPLICATION SLAVE ON *.* FROM dm_source",
                "GRANT SELECT, LOCK TABLES ON *.* TO dm_source",
                "SET GLOBAL log_output = 'TABLE', GLOBAL general_log = ON",
            ])
            .await?;
        m.task.mode = "full".into();
        m.cluster.start_task(&m.task).await?;
        m.target.wait_for_row("SELECT 1 FROM shop.log").await?;

        // The server numbers its connections in the order of their logins.
        let connection_of = async |statement: &str| {
            let query =
                format!("SELECT MAX(thread_id) FROM mysql.general_log WHERE argument LIKE '{statement}'");
            m.source.value::<u64>(&query).await
        };
        let global_lock = connection_of("FLUSH%TABLES WITH READ LOCK").await?;
        let table_lock = connection_of("LOCK TABLES `shop`.`log` READ").await?;
        ensure!(table_lock < global_lock, "connection {table_lock} has logged in after {global_lock}");
        Ok(())
    };
    Migration::prepare(options, "shop", &["s1"], &["shop"]).await?.run(scenario).await
}

async fn change_password_of_four_workers(f: &mut Fixture) -> Result<()> {
    f.target.run(&["ALTER USER dm_target FAILED_LOGIN_ATTEMPTS 5 PASSWORD_LOCK_TIME 1"]).await?;
    for task in TASKS {
        f.source
            .run(&[
                &format!("CREATE DATABASE {task}"),
                &format!("CREATE TABLE {task}.t (id INT PRIMARY KEY)"),
            ])
            .await?;
        f.create_source(task).await?;
        f.start_task(task, task, &[task]).await?;
    }
    for task in TASKS {
        f.wait_synced(TIMEOUT, task, task).await?;
    }
    ensure!(f.target.failed_logins().await? == 0, "a login with the right password has failed");

    // All workers lose their connections, and notice it with the same transaction.
    set_password(&f.target, "dm_target", "rotated").await?;
    let sessions = "SELECT ID FROM information_schema.PROCESSLIST WHERE USER = 'dm_target'";
    for id in f.target.rows(sessions).await? {
        // A poll's session may have ended by itself.
        if let Err(error) = f.target.run(&[&format!("KILL {}", id.trim_matches('\''))]).await {
            ensure!(format!("{error:#}").contains("Unknown thread id"), error);
        }
    }
    let inserts = TASKS.map(|task| format!("INSERT INTO {task}.t VALUES (1);")).concat();
    f.source.run(&[&format!("BEGIN; {inserts} COMMIT")]).await?;
    wait_for_refusals(f).await?;
    ensure!(f.target.failed_logins().await? == 3);

    // The standby worker takes a source over under a new leader, and neither has seen a refusal itself.
    let leader = f.cluster.leader().await?;
    let owner = f.cluster.bound_worker("t1").await?.context("t1 is not bound")?;
    f.cluster.kill9(&leader)?;
    f.cluster.kill9(&owner)?;
    wait_until(TIMEOUT, "a failover", async || {
        Ok(f.cluster.bound_worker("t1").await?.is_some_and(|w| w != owner))
    })
    .await?;
    wait_for_refusals(f).await?;
    ensure!(f.target.failed_logins().await? == 3);

    let members = [f.cluster.names(true), f.cluster.names(false)].concat();
    for member in members.iter().filter(|member| ![&leader, &owner].contains(member)) {
        f.cluster.kill9(member)?;
    }
    for member in &members {
        f.cluster.restart(member)?;
    }
    f.cluster.wait_ready().await?;
    wait_for_refusals(f).await?;
    ensure!(f.target.failed_logins().await? == 3);

    // A command gets one attempt in the whole cluster, but not the attempt that would lock the account.
    let file = f.cluster.write("t1.yaml", &f.task_file("t1", "t1", &["t1"]).yaml())?.display().to_string();
    for command in [&["doctor"][..], &["resume-task", "t1"], &["check-task", &file], &["doctor"]] {
        let output = f.cluster.dmctl(command).await?;
        ensure!(f.target.failed_logins().await? == 4, "after {command:?}");
        ensure!(output.stdout.contains("it has 4; the next one locks it"), "{output:?}");
    }

    // The leader's search for another worker costs no attempt. It must end here, because the new password resets the
    // server's count, and a probe that is still under way could then try the previous password.
    wait_for_searches(f).await?;
    ensure!(f.target.failed_logins().await? == 4, "after the searches");

    let password = f.cluster.write("password", "rotated\n")?.display().to_string();
    for task in TASKS {
        let output =
            f.cluster.dmctl(&["change-password", "--task", task, "--password-file", &password]).await?;
        ensure!(output.code == 0, "{output:?}");
    }
    for task in TASKS {
        f.cluster.dmctl(&["resume-task", task]).await?.success()?;
    }
    f.wait_equal(TIMEOUT, &TASKS).await?;
    ensure!(f.target.failed_logins().await? == 4);
    Ok(())
}

mod smoke {
    use super::*;

    /// Waits until the running task reports refused logins on exactly as many servers as `count`.
    async fn wait_for_findings(m: &Migration, count: usize) -> Result<String> {
        wait_until_value(TIMEOUT, "the findings about logins", async || {
            let status = m.cluster.subtask("shop", "s1").await?.context("no worker")?;
            let findings = status["findings"].as_array().into_iter().flatten();
            let findings: Vec<Json> = findings.filter(|f| f["ErrCode"] == LOGINS_REFUSED).cloned().collect();
            ensure!(status["stage"] == "Running" && findings.len() == count, "{status}");
            Ok(Some(Json::from(findings).to_string()))
        })
        .await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn refused_logins_are_reported_and_only_a_lockout_policy_ends_the_retries() -> Result<()> {
        let mut options = FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1);
        options.source.1.extra.push("max-password-errors=4".into());
        let migration = Migration::prepare(options, "shop", &["s1"], &["shop"]).await?;
        migration
            .run(async |m| {
                m.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
                m.start_task().await?;
                let before = m.source.failed_logins().await?;

                set_password(&m.source, "dm_source", "rotated").await?;
                set_password(&m.target, "dm_target", "rotated").await?;
                let findings = wait_for_findings(m, 2).await?;
                let log = m.cluster.member("w1")?.log_text()?;
                for selector in ["--source s1", "--task shop"] {
                    let command = format!("dmctl change-password {selector} --password-file FILE");
                    ensure!(findings.contains(&command) && log.contains(&command), "{findings}");
                }

                // Each poll tries both servers, and only the target, which has no policy, receives the logins.
                let polled = m.target.failed_logins().await? + 4;
                wait_until(TIMEOUT, "further polls", async || Ok(m.target.failed_logins().await? >= polled))
                    .await?;
                ensure!(m.source.failed_logins().await? == before + 1);
                m.source.run(&["INSERT INTO shop.t VALUES (1)"]).await?;
                m.target.wait_for_row("SELECT 1 FROM shop.t").await?;

                set_password(&m.source, "dm_source", m.source.password()).await?;
                set_password(&m.target, "dm_target", m.target.password()).await?;
                ensure!(wait_for_findings(m, 1).await?.contains("--source s1"));
                m.cluster.dmctl(&["doctor"]).await?;
                wait_for_findings(m, 0).await?;

                // A resume is a command too.
                set_password(&m.source, "dm_source", "rotated").await?;
                wait_for_findings(m, 1).await?;
                set_password(&m.source, "dm_source", m.source.password()).await?;
                m.command(&["pause-task", "shop"]).await?;
                m.command(&["resume-task", "shop"]).await?;
                m.wait_replicated().await?;
                ensure!(m.source.failed_logins().await? == before + 2);
                Ok(())
            })
            .await
    }
}
