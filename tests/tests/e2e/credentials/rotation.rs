//! Rotates both passwords through a whole migration, with accounts that lock after five failed logins.

use std::time::Duration;

use anyhow::{Result, ensure};
use dm_tests::{Database, Fixture, FixtureOptions, Migration, SOURCE_USER, TARGET_USER, pairs, wait_until};
use mysql_async::Conn;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep_until},
};

use super::account::{Account, add_worker, search_for_passwords, source_yaml, submit, task_yaml};
use crate::cutover::{
    application::{self, Client},
    commands::{ALL_OBJECTS, CutoverCommands as _, SOURCES, TASK, TIMEOUT, between},
};

const MAX_PASSWORD_AGE: Duration = Duration::from_secs(60);
const REVERSE_TASK: &str = "shop_reverse";

/// The accounts on the source and on the target.
struct Accounts {
    both: [Account; 2],
    /// The number of the current passwords, and since when they are valid. A rotation holds the lock.
    current: Mutex<(u32, Instant)>,
}

/// The two steps of a rotation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Servers,
    Files,
}

impl Accounts {
    /// Changes both passwords, beginning with `first`, and runs `in_between` before the other step.
    async fn rotate(&self, first: Step, in_between: impl AsyncFnOnce() -> Result<()>) -> Result<()> {
        let mut current = self.current.lock().await;
        let number = current.0 + 1;
        self.change(first, number).await?;
        in_between().await?;
        self.change(if first == Step::Files { Step::Servers } else { Step::Files }, number).await?;
        *current = (number, Instant::now());
        Ok(())
    }

    async fn change(&self, step: Step, number: u32) -> Result<()> {
        for account in &self.both {
            match step {
                Step::Servers => account.change_server(number).await?,
                Step::Files => account.change_file(number)?,
            }
        }
        Ok(())
    }

    /// Rotates whenever a phase of the test has lasted for a minute. Returns only with an error.
    async fn rotate_every_minute(&self) -> Result<()> {
        loop {
            let (number, since) = *self.current.lock().await;
            sleep_until(since + MAX_PASSWORD_AGE).await;
            if self.current.lock().await.0 == number {
                self.rotate(Step::Servers, async || Ok(())).await?;
            }
        }
    }

    async fn disconnect(&self) -> Result<()> {
        self.both[0].disconnect().await?;
        self.both[1].disconnect().await
    }
}

/// Returns how many logins the workers have seen refused.
fn count_refusals(m: &Migration) -> Result<usize> {
    let count = |name: &String| {
        Ok(m.cluster
            .member(name)?
            .log_text()?
            .matches("asking the credential again after a refused login")
            .count())
    };
    m.cluster.names(false).iter().map(count).sum()
}

/// Makes the workers log in between the two steps of a rotation, and waits until a server has refused them.
async fn provoke_refusal(m: &Migration, accounts: &Accounts) -> Result<()> {
    let before = count_refusals(m)?;
    accounts.disconnect().await?;
    wait_until(TIMEOUT, "a refused login", async || Ok(count_refusals(m)? > before)).await
}

async fn kill_leader(m: &mut Migration) -> Result<()> {
    let leader = m.cluster.leader().await?;
    m.cluster.kill9(&leader)?;
    m.cluster.restart(&leader)?;
    m.cluster.wait_ready().await
}

/// Waits until `task` has replicated orders that the application has placed on `server` from now on. No command in
/// this test resumes a task, so a task that has stopped fails here.
async fn wait_replicating(m: &Migration, client: &Client, server: &Database, task: &str) -> Result<()> {
    client.wait_for_orders_on(server).await?;
    let last_order = "SELECT COALESCE(MAX(token), 0) FROM shop.orders";
    let placed: u32 = server.value(last_order).await?;
    wait_until(TIMEOUT, &format!("task {task} to replicate order {placed}"), async || {
        Ok(m.source.value::<u32>(last_order).await?.min(m.target.value(last_order).await?) >= placed)
    })
    .await?;
    m.wait_task_synced(task).await
}

async fn copy_switch_and_return(m: &mut Migration, accounts: &Accounts) -> Result<()> {
    let client = Client::start(&m.source, &m.target);
    submit(&m.cluster, &["operate-source", "create"], &source_yaml(SOURCES[0], &m.source)).await?;
    submit(&m.cluster, &["start-task"], &task_yaml(&m.task, &m.target)).await?;

    // The copy cannot end before its limit is lifted.
    m.cluster.wait_subtask(TIMEOUT, (TASK, SOURCES[0]), ("Running", "Load")).await?;
    accounts.rotate(Step::Servers, async || provoke_refusal(m, accounts).await).await?;
    kill_leader(m).await?;
    m.command(&["limit-load", TASK, "--rows", "0"]).await?;
    wait_replicating(m, &client, &m.source, TASK).await?;

    // A worker that knows the previous passwords keeps replicating while only the files have changed.
    let replicate_with_previous_passwords = async || {
        provoke_refusal(m, accounts).await?;
        wait_replicating(m, &client, &m.source, TASK).await
    };
    accounts.rotate(Step::Files, replicate_with_previous_passwords).await?;

    // The worker that takes over has no previous passwords.
    let take_over = async || {
        let before = count_refusals(m)?;
        m.kill_worker().await?;
        wait_until(TIMEOUT, "a refused login", async || Ok(count_refusals(m)? > before)).await
    };
    accounts.rotate(Step::Files, take_over).await?;
    wait_replicating(m, &client, &m.source, TASK).await?;

    let rotate = async || accounts.rotate(Step::Servers, async || Ok(())).await;
    m.switch_held_at("before_close", &["--reverse"], rotate).await?.expect("switched", true)?;
    wait_replicating(m, &client, &m.target, REVERSE_TASK).await?;

    accounts.rotate(Step::Servers, async || provoke_refusal(m, accounts).await).await?;
    kill_leader(m).await?;
    m.kill_worker().await?;
    wait_replicating(m, &client, &m.target, REVERSE_TASK).await?;

    m.switch_held_at("before_close", &["--back"], rotate).await?.expect("switched", true)?;
    wait_replicating(m, &client, &m.source, TASK).await?;
    client.stop_and_verify(&m.source).await?;
    m.wait_same_data().await
}

#[tokio::test(flavor = "multi_thread")]
async fn both_passwords_rotate_through_a_copy_a_switch_and_the_way_back() -> Result<()> {
    let mut options = between(pairs::MYSQL_80_TO_84);
    options.cluster.masters = 3;
    options.cluster.workers = 0;
    options.cluster.holds = true;
    let fixture = Fixture::start_with(options).await?;
    let mut task = fixture.task_file(TASK, SOURCES[0], &["shop"]);
    task.extra.push(ALL_OBJECTS.to_owned());
    task.instance.push("loader: {max-rows-per-second: 1}".to_owned());
    let Fixture { cluster, source, extra_sources, target } = fixture;

    let scenario = async |m: &mut Migration| {
        m.grant_everything().await?;
        application::install(&m.source).await?;
        let fill = "INSERT INTO shop.invoices WITH RECURSIVE n (id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM n \
                    WHERE id < 1000) SELECT id FROM n";
        m.source.run(&[fill]).await?;
        for (server, user) in [(&m.source, SOURCE_USER), (&m.target, TARGET_USER)] {
            server
                .run(&[&format!("ALTER USER {user} FAILED_LOGIN_ATTEMPTS 5 PASSWORD_LOCK_TIME UNBOUNDED")])
                .await?;
        }

        let source = Account::new("source", SOURCE_USER, &m.source, m.cluster.dir()).await?;
        let target = Account::new("target", TARGET_USER, &m.target, m.cluster.dir()).await?;
        for worker in ["w1", "w2"] {
            add_worker(&mut m.cluster, worker, &(source.with_file() + &target.with_program())).await?;
        }
        let accounts = Accounts { both: [source, target], current: Mutex::new((0, Instant::now())) };
        tokio::select! {
            outcome = Box::pin(copy_switch_and_return(m, &accounts)) => outcome?,
            failure = accounts.rotate_every_minute() => failure?,
        }

        // The timer may have been interrupted in a rotation. A new password does not unlock an account.
        accounts.change(Step::Servers, 0).await?;
        Conn::new(m.source.opts_for(SOURCE_USER, &accounts.both[0].password(0))).await?;
        Conn::new(m.target.opts_for(TARGET_USER, &accounts.both[1].password(0))).await?;

        for name in [m.cluster.names(true), m.cluster.names(false)].concat() {
            m.cluster.kill9(&name)?;
            let member = m.cluster.member(&name)?;
            search_for_passwords(&member.log(), "")?;
            let stored_files = search_for_passwords(member.data_dir(), "credential: target")?;
            ensure!(stored_files > 0 || !member.is_master(), "the search cannot read the files of {name}");
        }
        Ok(())
    };
    Migration { cluster, source, extra_sources, target, task }.run(scenario).await
}

/// Waits until the relay log has every transaction of the source, which must be a MariaDB server.
async fn wait_for_relay_log(m: &Migration) -> Result<()> {
    let executed: String = m.source.value("SELECT @@gtid_binlog_pos").await?;
    wait_until(TIMEOUT, &format!("the relay log to reach {executed}"), async || {
        let status = m.cluster.dmctl(&["query-status", "-s", SOURCES[0]]).await?.json()?;
        let relay = &status["sources"][0]["sourceStatus"]["relayStatus"];
        ensure!(relay["stage"] == "Running" && relay["relayBinlogGtid"] == executed.as_str(), "{status}");
        Ok(true)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_relay_log_reconnects_with_the_rotated_password() -> Result<()> {
    let fixture = Fixture::start_with(FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 0)).await?;
    let task = fixture.task_file(TASK, SOURCES[0], &["shop"]);
    let Fixture { cluster, source, extra_sources, target } = fixture;

    let scenario = async |m: &mut Migration| {
        m.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
        let account = Account::new("source", SOURCE_USER, &m.source, m.cluster.dir()).await?;
        add_worker(&mut m.cluster, "w1", &account.with_file()).await?;
        submit(&m.cluster, &["operate-source", "create"], &source_yaml(SOURCES[0], &m.source)).await?;
        m.start_task().await?;
        m.command(&["start-relay", "-s", SOURCES[0]]).await?;
        m.source.run(&["INSERT INTO shop.t VALUES (1)"]).await?;
        wait_for_relay_log(m).await?;

        // The server changes first, so the worker is refused before it can know the new password.
        account.change_server(1).await?;
        account.disconnect().await?;
        wait_until(TIMEOUT, "a refused login", async || Ok(count_refusals(m)? > 0)).await?;
        m.source.run(&["INSERT INTO shop.t VALUES (2)"]).await?;
        account.change_file(1)?;

        wait_for_relay_log(m).await?;
        m.wait_same_data().await
    };
    Migration { cluster, source, extra_sources, target, task }.run(scenario).await
}
