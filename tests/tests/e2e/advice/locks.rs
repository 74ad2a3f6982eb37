//! Locks on the target that block a task.
use anyhow::{Context, Result, ensure};
use dm_proto::{
    FindingKind::TargetLock,
    pb::{Finding, SubtaskState},
};
use dm_tests::{DatabaseOptions, Migration, Server, wait_until, wait_until_value};
use easy_ext::ext;
use mysql_async::{Conn, prelude::Queryable};

use super::commands::{ACCOUNT, AdviceCommands as _, SOURCE, TABLE, TASK, TIMEOUT, prepare, run};

const UPDATE: &str = "UPDATE $t SET n = n + 1 WHERE id = 1";
const LOCK_ROW: &str = "BEGIN; SELECT * FROM $t WHERE id = 1 FOR UPDATE";

#[ext(LockFindings)]
impl Migration {
    /// Waits until the finding names `holder`, and no other session, as holding the lock.
    async fn wait_blocked_by(&self, holder: &Conn) -> Result<Finding> {
        let finding = self
            .wait_finding(TargetLock, &format!("session {} of root@127.0.0.1 holds", holder.id()))
            .await?;
        println!("{}\n{}", finding.cause, finding.advice);
        ensure!(finding.advice.contains(&format!("\"KILL {};\"", holder.id())), "{finding:?}");
        Ok(finding)
    }

    async fn kill_as_advised(&self, holder: Conn, lock: &str) -> Result<()> {
        let finding = self.wait_blocked_by(&holder).await?;
        ensure!(finding.cause.contains(&lock.replace("$t", TABLE)), "{finding:?}");
        let status = self.cluster.subtask(TASK, SOURCE).await?.context("no subtask")?;
        ensure!(status["findings"].to_string().contains("51108"), "{status}");
        self.follow(&finding.advice).await?;
        self.wait_recovered().await
    }

    /// Takes a lock on the target, changes the source, and returns the session that holds the lock.
    async fn block(&self, lock: &str, change: &str) -> Result<Conn> {
        let holder = run(&self.target, lock).await?;
        run(&self.source, change).await?;
        Ok(holder)
    }
}

/// The account cannot see other sessions until the advised GRANT has run.
async fn blocked_load(m: &Migration) -> Result<()> {
    let lock = "CREATE DATABASE `sh_öp` CHARACTER SET utf8mb4; \
         CREATE TABLE $t (id INT PRIMARY KEY, `resume-task` VARCHAR(40) NOT NULL, n INT); \
         BEGIN; INSERT INTO $t VALUES (1, '', 0)";
    let holder = run(&m.target, lock).await?;
    m.begin().await?;
    let finding = m.wait_finding(TargetLock, &format!("GRANT PROCESS ON *.* TO {ACCOUNT};")).await?;
    ensure!(finding.cause.contains(TABLE) && !finding.advice.contains("KILL"), "{finding:?}");
    m.follow(&finding.advice).await?;
    m.kill_as_advised(holder, "row lock on $t").await
}

/// MySQL 5.7 and MariaDB do not name the holder of a metadata lock by default.
async fn blocked_ddl(m: &Migration) -> Result<()> {
    let holder = m.block("BEGIN; SELECT * FROM $t", "ALTER TABLE $t ADD c INT").await?;
    if m.target.server() == Server::MySql80 {
        return m.kill_as_advised(holder, "table metadata lock on $t").await;
    }
    let finding = m.wait_finding(TargetLock, "may hold").await?;
    ensure!(finding.cause.contains(TABLE) && !finding.cause.contains("dm writer"), "{finding:?}");
    m.follow(&finding.advice).await?;
    m.wait_recovered().await
}

/// The wait keeps its age while the task loses its connections and starts a new attempt.
async fn blocked_across_attempts(m: &Migration) -> Result<()> {
    let mut holder = m.block(LOCK_ROW, UPDATE).await?;
    let first = m.wait_blocked_by(&holder).await?;
    let sql =
        "SELECT ID FROM information_schema.PROCESSLIST WHERE USER = 'dm writer' AND INFO LIKE 'UPDATE `sh%'";
    let waiting_connection =
        || async { anyhow::Ok(m.target.conn().await?.query_first::<u64, _>(sql).await?) };
    let killed = wait_until_value(TIMEOUT, "the waiting connection", waiting_connection).await?;
    holder.query_drop(format!("KILL {killed}")).await?;
    wait_until(TIMEOUT, "the next attempt to wait", async || {
        assert_ne!(m.overview().await?.subtasks[0].state(), SubtaskState::Replicating);
        Ok(waiting_connection().await?.is_some_and(|id| id != killed))
    })
    .await?;
    ensure!(m.wait_blocked_by(&holder).await?.since_ms == first.since_ms, "the age of {first:?} was reset");
    m.kill_as_advised(holder, "row lock on $t").await
}

async fn locks_are_reported(target: Server) -> Result<()> {
    // These are the servers' defaults.
    let schema = if target == Server::MariaDb { "OFF" } else { "ON" };
    let options = DatabaseOptions::default().line(format!("performance-schema={schema}"));
    let m = prepare((Server::MariaDb, target), options).await?;
    let mut bystander = m.target.conn().await?;
    blocked_load(&m).await?;
    blocked_ddl(&m).await?;
    m.kill_as_advised(m.block("LOCK TABLES $t WRITE", UPDATE).await?, "table metadata lock on $t").await?;
    // The servers have several names for this lock, and it has no table.
    m.kill_as_advised(m.block("FLUSH TABLES WITH READ LOCK", UPDATE).await?, " lock\n").await?;
    if target == Server::MariaDb {
        // This slow case does not depend on the version.
        blocked_across_attempts(&m).await?;
    }
    Ok(bystander.ping().await?)
}

#[tokio::test]
async fn locks_are_reported_on_mysql_57() -> Result<()> {
    Box::pin(locks_are_reported(Server::MySql57)).await
}

#[tokio::test]
async fn locks_are_reported_on_mysql_80() -> Result<()> {
    Box::pin(locks_are_reported(Server::MySql80)).await
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn locks_are_reported_on_mariadb() -> Result<()> {
        Box::pin(locks_are_reported(Server::MariaDb)).await
    }
}
