//! Serves one client connection, executing each request statement by statement.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::cascades;
use super::rewrite::{self, Rewriter};
use super::state::{Job, Shared};
use super::statement::{Statement, hex_literal, split_statements};
use super::switch::Switch;
use super::wire::{PING, PacketStream, QUERY, Response, log_in};

/// Stands in for the hour after which TiDB loses a user-level lock.
const USER_LOCK_LIFETIME: Duration = Duration::from_secs(1);
/// This delay is longer than a new takeover needs to reach the same row.
const LATE_COMMIT_DELAY: Duration = Duration::from_secs(1);
/// A held job counts as running, so MySQL must not close its session after `wait_timeout`.
const HELD_PING_INTERVAL: Duration = Duration::from_millis(250);
/// One in this many commits fails with a conflict.
const COMMITS_PER_CONFLICT: u64 = 11;
const COMMITS_PER_UNKNOWN_OUTCOME: u64 = 53;
const SYNTAX_ERROR: u16 = 1064;

struct Session {
    client: PacketStream,
    mysql: PacketStream,
    shared: Arc<Shared>,
    rewriter: Rewriter,
    killed: watch::Receiver<bool>,
}

/// Logs a client in to the MySQL server on `port`, and serves the client until it disconnects or is killed.
pub(super) async fn serve(client: TcpStream, port: u16, shared: Arc<Shared>) -> Result<()> {
    let mut client = PacketStream::new(client)?;
    let mut mysql = PacketStream::new(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?)?;
    let refusal = {
        let mut state = shared.lock();
        state.refused_logins += u64::from(state.refuses_logins);
        state.refuses_logins.then(|| (1105, "No available TiDB instances".to_owned()))
    };
    let id = log_in(&mut client, &mut mysql, refusal).await?;
    let (kill, killed) = watch::channel(false);
    shared.lock().sessions.insert(id, kill);
    let mut session = Session { client, mysql, shared, rewriter: Rewriter::new(id), killed };
    let ended = session.serve_commands().await;
    session.shared.lock().sessions.remove(&id);
    ended
}

impl Session {
    /// Executes a statement on the MySQL server without rewriting it.
    async fn query(&mut self, sql: impl AsRef<[u8]>) -> Result<Response> {
        self.mysql.command(QUERY, sql.as_ref(), &mut self.client).await
    }

    async fn ping(&mut self) -> Result<Response> {
        self.mysql.command(PING, &[], &mut self.client).await
    }

    /// Initialises the session, then handles the client's commands until the connection is closed or killed.
    async fn serve_commands(&mut self) -> Result<()> {
        for (switch, set) in [
            (Switch::NoGapLocks, "SET transaction_isolation = 'READ-COMMITTED'"),
            (Switch::BinaryDefaults, "SET collation_server = utf8mb4_bin"),
        ] {
            if self.shared.lock().has(switch) {
                self.query(set).await?;
            }
        }
        loop {
            tokio::select! {
                biased;
                _ = self.killed.changed() => return Ok(()),
                // MySQL sends unsolicited data only when it closes the connection.
                _ = self.mysql.readable() => return Ok(()),
                _ = self.client.readable() => {}
                () = tokio::time::sleep(USER_LOCK_LIFETIME), if self.rewriter.has_locks => {
                    self.rewriter.has_locks = false;
                    self.query("DO RELEASE_ALL_LOCKS()").await?;
                    continue;
                }
            }
            let command = self.client.read().await?;
            let delay = self.shared.lock().delay;
            if !delay.is_zero() {
                // The runtime's timer would round a millisecond up to two.
                tokio::task::spawn_blocking(move || std::thread::sleep(delay)).await?;
            }
            let last = match command.split_first() {
                Some((&QUERY, text)) => self.execute_request(text).await?,
                Some((&PING, _)) => self.ping().await?,
                _ => return Ok(()),
            };
            last.0.iter().for_each(|packet| self.client.queue(packet));
            self.client.flush().await?;
        }
    }

    /// Executes the statements of a request up to the first error. Returns the last response, after queueing
    /// the earlier responses for the client.
    async fn execute_request(&mut self, text: &[u8]) -> Result<Response> {
        let mut all = split_statements(text);
        let count = all.len();
        if count > 1 && self.shared.applies(Switch::ParseFirst) {
            // Skip the syntax check for DML, because MySQL would parse the row data twice.
            for sql in all
                .iter()
                .filter(|sql| !sql.writes_rows() && !sql.is_any(0, &["BEGIN", "COMMIT", "ROLLBACK"]))
            {
                self.query(format!("SET @parsed = {}", hex_literal(sql.text))).await?;
                let parsed = self.query("PREPARE parsed FROM @parsed").await?;
                if parsed.error_code() == Some(SYNTAX_ERROR) {
                    return Ok(parsed);
                }
            }
        }
        for (number, sql) in (1..).zip(&mut all) {
            let mut answer = self.execute_statement(sql).await?;
            if number == count || answer.error_code().is_some() {
                return Ok(answer);
            }
            answer.set_more_results();
            answer.0.iter().for_each(|packet| self.client.queue(packet));
        }
        Ok((1065, "Query was empty".to_owned()).into())
    }

    /// Executes one statement with the enabled TiDB behaviours. An SQL error is returned as a response,
    /// whereas `Err` closes the connection.
    async fn execute_statement(&mut self, sql: &mut Statement<'_>) -> Result<Response> {
        let is_named = |sql: &Statement<'_>, words: &str| !sql.positions(words).is_empty();
        if self.shared.lock().hold_statement.take_if(|words| is_named(sql, words)).is_some() {
            let mut released = self.shared.released.subscribe();
            tokio::select! { _ = released.changed() => {}, _ = self.killed.changed() => {} }
        }
        ensure!(!*self.killed.borrow(), "killed");
        ensure!(
            !self.client.is_disconnected() || self.shared.applies(Switch::OrphanedPackets),
            "the client has disconnected"
        );
        if let Err(refusal) = self.rewriter.rewrite_statement(sql, &mut self.shared.lock()) {
            return Ok(refusal.into());
        }
        let failing = self.shared.lock().failing_statement.take_if(|(words, _)| is_named(sql, words));
        let always_fails =
            self.shared.lock().lasting_failure.as_ref().is_some_and(|words| is_named(sql, words));
        if always_fails || failing.is_some() {
            if failing.is_some_and(|(_, executes)| executes) {
                self.query(sql.rewritten()).await?;
            }
            return Ok((1105, "rpc error: code = Unknown desc = not leader".to_owned()).into());
        }
        if sql.is_ddl() {
            self.keep_constraints(sql).await?;
            return self.run_ddl_job(sql).await;
        }
        self.update_child_timestamps(sql).await?;
        if sql.is(0, "COMMIT") {
            return self.commit().await;
        }
        let mut answer = self.query(sql.rewritten()).await?;
        if answer.error_code().is_none() {
            rewrite::rewrite_response(sql, &mut answer, &self.shared.lock());
            for (switch, then) in [(Switch::UncountedLoad, "DO 0"), (Switch::CommittingLoad, "COMMIT")] {
                if sql.is(0, "LOAD DATA") && self.shared.applies(switch) {
                    self.query(then).await?;
                }
            }
        }
        Ok(answer)
    }

    /// Removes each `DROP CONSTRAINT` that does not name a CHECK constraint from an ALTER TABLE.
    async fn keep_constraints(&mut self, sql: &mut Statement<'_>) -> Result<()> {
        for at in sql.positions("DROP CONSTRAINT") {
            let checks = format!(
                "SELECT 1 FROM information_schema.CHECK_CONSTRAINTS WHERE CONSTRAINT_NAME = {}",
                hex_literal(sql.unquoted(at + 2).as_bytes())
            );
            if self.query(checks).await?.into_rows()?.is_empty()
                && self.shared.applies(Switch::KeptConstraints)
            {
                sql.replace(at, at + 2, "LOCK = DEFAULT");
            }
        }
        Ok(())
    }

    /// Sets the `ON UPDATE CURRENT_TIMESTAMP` columns of the child rows that the statement's referential
    /// actions will change, as TiDB does.
    async fn update_child_timestamps(&mut self, sql: &Statement<'_>) -> Result<()> {
        let cascades = {
            let state = self.shared.lock();
            state.has_foreign_keys
                && state.has(Switch::CascadeTimestamps)
                && !self.rewriter.skips_foreign_keys
        };
        let Some(children) = cascades::children_query(sql).filter(|_| cascades) else { return Ok(()) };
        for child in self.query(children).await?.into_rows()? {
            let Some(touch) = cascades::timestamp_update(sql, &child) else { continue };
            let answer = self.query(touch).await?;
            if let Some(code) = answer.error_code() {
                bail!("error {code} while setting the timestamps of {child:?}");
            }
            self.shared.applies(Switch::CascadeTimestamps);
        }
        Ok(())
    }

    /// Commits the transaction. If the switches are on, periodically injects a conflict or a disconnect with
    /// an unknown outcome.
    async fn commit(&mut self) -> Result<Response> {
        let number = {
            let mut state = self.shared.lock();
            state.commits += 1;
            state.commits
        };
        if number.is_multiple_of(COMMITS_PER_UNKNOWN_OUTCOME) && self.shared.applies(Switch::UnknownCommits) {
            self.client.close().await?;
            if let Some(after) = [None, Some(Duration::ZERO), Some(LATE_COMMIT_DELAY)][(number % 3) as usize]
            {
                tokio::time::sleep(after).await;
                self.query("COMMIT").await?;
            }
            bail!("closed the connection to simulate a commit with an unknown outcome");
        }
        if number.is_multiple_of(COMMITS_PER_CONFLICT) && self.shared.applies(Switch::CommitConflicts) {
            self.query("ROLLBACK").await?;
            return Ok(([9007, 8022, 8028][(number % 3) as usize], "[try again later]".to_owned()).into());
        }
        self.query("COMMIT").await
    }

    /// Executes a DDL statement as a job that a test can hold, and records its state in the job list.
    async fn run_ddl_job(&mut self, sql: &mut Statement<'_>) -> Result<Response> {
        let text = String::from_utf8_lossy(sql.text).into_owned();
        let (id, held) = {
            let mut state = self.shared.lock();
            let held = state.hold_job.take_if(|part| text.contains(&*part)).is_some();
            state.jobs.push(Job { text, state: "running" });
            (state.jobs.len() - 1, held)
        };
        let (state, answer) = if held && !self.wait_for_job_release().await {
            ("cancelled", Ok((8214, "Cancelled DDL job".to_owned()).into()))
        } else {
            match self.query(sql.rewritten()).await {
                Ok(answer) if answer.error_code().is_none() => ("synced", Ok(answer)),
                Ok(answer) => ("rollback done", Ok(answer)),
                // MySQL has died, so the outcome is unknown. A real TiDB would know it.
                lost => ("unknown to the stand-in", lost),
            }
        };
        self.shared.lock().jobs[id].state = state;
        ensure!(!*self.killed.borrow(), "killed");
        answer
    }

    /// Waits while a DDL job is held. Returns true when the job is released, or false if a KILL or a
    /// disconnect cancels it.
    async fn wait_for_job_release(&mut self) -> bool {
        let mut released = self.shared.released.subscribe();
        let mut has_client = true;
        loop {
            tokio::select! {
                _ = released.changed() => return true,
                () = tokio::time::sleep(HELD_PING_INTERVAL) => {
                    if self.ping().await.is_err() {
                        // The job now fails on the same connection, which records its state.
                        return true;
                    }
                }
                Ok(()) = self.killed.changed() => {
                    if self.shared.applies(Switch::KillCancelsJob) {
                        return false;
                    }
                    self.shared.lock().sessions.remove(&self.rewriter.id);
                    has_client &= self.client.close().await.is_ok();
                }
                _ = self.client.readable(), if has_client => {
                    has_client = false;
                    if !self.shared.applies(Switch::DetachedDdl) {
                        return false;
                    }
                }
            }
        }
    }
}
