//! Sessions that MySQL 5.7 has killed, but does not end.

use anyhow::{Context as _, Result, bail, ensure};
use dm_tests::{Database, Program, pairs, wait_until_value};
use mysql_async::{Conn, prelude::Queryable as _};

use super::application::{is_writable, login};
use super::commands::{CutoverCommands as _, SOURCES, TASK, TIMEOUT, between, with_migration};

/// The server reuses its lowest free file descriptor, which need not be that of the killed session.
const CONNECTIONS_AFTER_KILL: usize = 4;
const MAX_ATTEMPTS: usize = 50;

struct StuckSession {
    id: u32,
    /// The session's own connection, and the one that has its file descriptor now. Closing them would end the session.
    _connections: Vec<Conn>,
}

#[tokio::test]
async fn a_stuck_writer_and_a_stuck_coordinator_do_not_block_the_switch() -> Result<()> {
    let mut options = between(pairs::MYSQL_57_TO_80);
    options.source.1 = options.source.1.line("performance-schema=ON").line("thread-cache-size=0");
    with_migration(options, async |m| {
        m.grant_everything().await?;
        let hash = xxhash_rust::xxh3::xxh3_128(format!("{TASK}\0{}", SOURCES[0]).as_bytes());
        let gate_lock = format!("raft-dm.cutover.{hash:032x}.0");
        let writer = open_stuck_session(&m.source, "DO 0").await?;
        let coordinator = open_stuck_session(&m.source, &format!("DO GET_LOCK('{gate_lock}', 60)")).await?;
        m.start_task().await?;

        // A successor must be able to find and kill the coordinator that has replaced the stuck one.
        let hold = m.switch_up_to("closed", &[]).await?;
        m.source.value::<u64>(&format!("SELECT IS_USED_LOCK('{gate_lock}.spare1')")).await?;
        m.cluster.freeze(&hold.worker)?;
        m.wait_status("the undo", |status| status["stage"] == "undone").await?;
        ensure!(is_writable(&m.source).await);
        m.cluster.kill9(&hold.worker)?;
        hold.release()?;

        m.wait_task_synced(TASK).await?;
        m.switch(&[]).await?;
        ensure!(is_writable(&m.target).await && !is_writable(&m.source).await);
        for session in [writer, coordinator] {
            ensure!(is_listed(&m.source, session.id).await?, "session {} was not stuck", session.id);
        }
        Ok(())
    })
    .await
}

/// Returns a killed session that has run `statement`.
async fn open_stuck_session(server: &Database, statement: &str) -> Result<StuckSession> {
    for _ in 0..MAX_ATTEMPTS {
        let mut session = login(server, "app").await?;
        session.query_drop(statement).await?;
        let id = session.id();
        let mut connections = kill_and_reuse_descriptor(server, id).await?;
        if is_stuck(server, id).await? {
            connections.push(session);
            return Ok(StuckSession { id, _connections: connections });
        }
    }
    bail!("the server has ended all {MAX_ATTEMPTS} sessions")
}

/// Kills a session, and returns connections that were opened before its thread could run.
async fn kill_and_reuse_descriptor(server: &Database, id: u32) -> Result<Vec<Conn>> {
    let thread = thread_of(server, id).await?;

    // The thread gets the lowest priority, on a core that a busy loop occupies.
    let core = first_allowed_core()?;
    let busy_loop = Program::new("taskset").args(["-c", &core, "sh", "-c", "while :; do :; done"]).start()?;
    run("taskset", &["-pc", &core, &thread]).await?;
    run("chrt", &["--idle", "-p", "0", &thread]).await?;

    let mut connections = vec![server.conn().await?];
    connections[0].query_drop(format!("KILL {id}")).await?;
    for _ in 0..CONNECTIONS_AFTER_KILL {
        connections.push(server.conn().await?);
    }
    drop(busy_loop);
    Ok(connections)
}

/// Waits until a killed session has ended, or until its thread sleeps again.
async fn is_stuck(server: &Database, id: u32) -> Result<bool> {
    wait_until_value(TIMEOUT, "the thread to run", async || {
        if !is_listed(server, id).await? {
            return Ok(Some(false));
        }

        // A thread that is ending can sleep too, but its session then has a state.
        let status = std::fs::read_to_string(format!("/proc/{}/status", thread_of(server, id).await?))?;
        let idle =
            format!("SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE ID = {id} AND STATE = ''");
        Ok((status.contains("S (sleeping)") && server.value(&idle).await?).then_some(true))
    })
    .await
}

async fn is_listed(server: &Database, id: u32) -> Result<bool> {
    server.value(&format!("SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE ID = {id}")).await
}

/// Returns the operating system's id of a session's thread.
async fn thread_of(server: &Database, id: u32) -> Result<String> {
    let query = format!("SELECT THREAD_OS_ID FROM performance_schema.threads WHERE PROCESSLIST_ID = {id}");
    Ok(server.value::<u32>(&query).await?.to_string())
}

fn first_allowed_core() -> Result<String> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let (_, cores) = status.split_once("Cpus_allowed_list:").context("no list of cores")?;
    Ok(cores.trim_start().chars().take_while(char::is_ascii_digit).collect())
}

async fn run(program: &str, args: &[&str]) -> Result<()> {
    let output = tokio::process::Command::new(program).args(args).output().await?;
    ensure!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
