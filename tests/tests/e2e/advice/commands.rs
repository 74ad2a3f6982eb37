//! A task whose names need quoting, and an operator who follows its advice.
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dm_proto::{
    FindingKind,
    pb::{Finding, GetOverviewRequest, GetOverviewResponse, SubtaskState, master_client::MasterClient},
};
use dm_tests::{
    Database, DatabaseOptions, FixtureOptions, Migration, Pair, TARGET_PRIVILEGES, bin_dir, wait_until,
    wait_until_value, within,
};
use easy_ext::ext;
use mysql_async::{Conn, prelude::Queryable};
use regex::Regex;
use tokio::process::Command;

pub(super) const TIMEOUT: Duration = Duration::from_secs(120);
pub(super) const TASK: &str = "my shop";
pub(super) const SOURCE: &str = "old $host";
pub(super) const DATABASE: &str = "sh_öp";
pub(super) const TABLE: &str = "`sh_öp`.`or``der's`";
/// The target account, which has privileges only on the migrated database and the meta schema.
pub(super) const ACCOUNT: &str = "'dm writer'@'127.0.0.%'";

/// Runs statements in a new session, and returns the session. `$t` is replaced with [`TABLE`].
pub(super) async fn run(server: &Database, sql: &str) -> Result<Conn> {
    let mut conn = server.conn().await?;
    for statement in sql.replace("$t", TABLE).split(';').filter(|statement| !statement.trim().is_empty()) {
        within(TIMEOUT, statement, conn.query_drop(statement)).await?;
    }
    Ok(conn)
}

/// Starts the servers and the cluster, and creates the source with its table.
pub(super) async fn prepare(pair: Pair, target_options: DatabaseOptions) -> Result<Migration> {
    let mut options = FixtureOptions::between(pair, 1);
    options.target.1 = target_options;
    let migration = Migration::prepare(options, TASK, &[SOURCE], &[DATABASE]).await?;
    let table = "CREATE DATABASE `sh_öp` CHARACTER SET utf8mb4; \
         CREATE TABLE $t (id INT PRIMARY KEY, `resume-task` VARCHAR(40) NOT NULL DEFAULT 'a, b' COMMENT 'it''s `', n INT); \
         INSERT INTO $t VALUES (1, 'eins', 1), (2, 'zwölf', 2)";
    run(&migration.source, table).await?;
    let account = format!(
        "CREATE USER {ACCOUNT} IDENTIFIED BY '{}'; GRANT {TARGET_PRIVILEGES} ON `sh\\_öp`.* TO {ACCOUNT}; \
         GRANT {TARGET_PRIVILEGES} ON `dm\\_meta`.* TO {ACCOUNT}",
        migration.target.password()
    );
    run(&migration.target, &account).await?;
    Ok(migration)
}

/// Starts the task, and waits until it replicates.
pub(super) async fn start(pair: Pair) -> Result<Migration> {
    let migration = prepare(pair, DatabaseOptions::default()).await?;
    migration.begin().await?;
    migration.wait_recovered().await?;
    Ok(migration)
}

#[ext(AdviceCommands)]
pub(super) impl Migration {
    async fn begin(&self) -> Result<()> {
        let mut task = self.task.clone();
        task.target_user.0 = "dm writer".to_owned();
        self.cluster.start_task(&task).await
    }

    /// Runs a dmctl command on the task. The task may fail at once after a resume, so the result is not checked.
    async fn operate(&self, command: &str) -> Result<()> {
        self.cluster.dmctl(&[command, TASK]).await?.json().map(drop)
    }

    async fn overview(&self) -> Result<GetOverviewResponse> {
        let mut client = MasterClient::connect(format!("http://{}", self.cluster.master_addrs())).await?;
        let overview =
            within(TIMEOUT, "the overview", client.get_overview(GetOverviewRequest::default())).await?;
        Ok(overview.into_inner())
    }

    /// Waits for a finding whose cause or advice contains `text`.
    async fn wait_finding(&self, kind: FindingKind, text: &str) -> Result<Finding> {
        let found = wait_until_value(TIMEOUT, format!("{kind:?} with {text}"), async || {
            let findings = self.overview().await?.findings;
            let matches =
                |f: &&Finding| f.kind() == Some(kind) && (f.cause.contains(text) || f.advice.contains(text));
            findings.iter().find(matches).cloned().map(Some).with_context(|| format!("{findings:#?}"))
        });
        self.cluster.attach_logs(found.await)
    }

    /// Waits until the task has failed, and returns the workaround that `dmctl query-status` prints.
    async fn wait_workaround(&self) -> Result<String> {
        self.wait_finding(FindingKind::TaskError, "").await?;
        let status = self.cluster.subtask(TASK, SOURCE).await?.context("no subtask")?;
        let error = &status["result"]["errors"][0];
        println!("{error:#}");
        Ok(error["Workaround"].as_str().with_context(|| status.to_string())?.to_owned())
    }

    /// Runs the SQL and the commands of `advice` in their order, except for alternatives.
    async fn follow(&self, advice: &str) -> Result<()> {
        let steps = Regex::new(
            r#""([A-Z]{3}.*?;)"( on the source)?|`(dmctl [^`]*)`|To skip it|If you have verified|A repair is cheaper"#,
        )?;
        ensure!(steps.is_match(advice), "nothing to run in: {advice}");
        for step in steps.captures_iter(advice) {
            let server = if step.get(2).is_some() { &self.source } else { &self.target };
            match (step.get(1), step.get(3)) {
                (Some(sql), _) => drop(run(server, sql.as_str()).await?),
                (_, Some(command)) => self.run_in_shell(command.as_str()).await?,
                _ => break,
            }
        }
        Ok(())
    }

    /// Runs a command line in the directory of the task file, and confirms its question.
    async fn run_in_shell(&self, command: &str) -> Result<()> {
        let mut shell = Command::new("/bin/sh");
        shell
            .args(["-c", &format!("echo yes | {command}")])
            .current_dir(self.cluster.dir())
            .kill_on_drop(true);
        shell.env("PATH", bin_dir()?).env("DM_MASTER_ADDR", self.cluster.master_addrs());
        let output = within(TIMEOUT, command, shell.output()).await?;
        let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success() && !text.contains("\"result\": false"), "{command}: {text}");
        Ok(())
    }

    /// Waits until the task replicates without an error or a lock, and the data is equal.
    async fn wait_recovered(&self) -> Result<()> {
        let replicating = wait_until(TIMEOUT, "the task to replicate", async || {
            let overview = self.overview().await?;
            ensure!(
                overview.subtasks.iter().any(|s| s.state() == SubtaskState::Replicating),
                "{:#?}",
                overview.findings
            );
            Ok(true)
        });
        self.cluster.attach_logs(replicating.await)?;
        self.wait_synced().await?;
        self.wait_same_data().await
    }
}
