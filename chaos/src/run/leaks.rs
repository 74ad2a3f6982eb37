//! Checks for leaks: connections and transactions on the databases; file descriptors, threads and deleted
//! files in the members; and processes and mounts after shutdown.
use std::{fs, io, path::Path, time::Duration};

use anyhow::{Context, Result, ensure};
use dm_tests::{Database, wait_until, within};
use mysql_async::prelude::Queryable;

use super::{system::System, timeouts::HEALTHY_TIMEOUT};

/// How many more file descriptors and threads a member may have than a newly started one, because it may be
/// the leader or serve a source.
const RESOURCE_TOLERANCE: usize = 24;
/// How long the kernel may take to reap processes.
const REAP_TIMEOUT: Duration = Duration::from_secs(30);

/// The resources that a process holds.
#[derive(Debug, Default, Clone, Copy)]
struct Held {
    descriptors: usize,
    threads: usize,
    /// Deleted files that are still open, and so still use disk space.
    deleted: usize,
}

impl Held {
    fn for_pid(pid: u32) -> io::Result<Self> {
        let mut held =
            Self { threads: fs::read_dir(format!("/proc/{pid}/task"))?.count(), ..Self::default() };
        for entry in fs::read_dir(format!("/proc/{pid}/fd"))? {
            held.descriptors += 1;
            // The descriptor may have been closed since the listing.
            let file = fs::read_link(entry?.path()).unwrap_or_default();
            held.deleted += usize::from(file.to_string_lossy().ends_with(" (deleted)"));
        }
        Ok(held)
    }
}

/// Returns the leaks in the databases and the members. All tasks must be stopped. Restarts one master and one
/// worker as a baseline.
pub(super) async fn find_after_stop_task(system: &mut System) -> Result<Vec<String>> {
    let mut found = Vec::new();
    // A relay log follows its source with or without tasks.
    for origin in &system.sources {
        system.cluster.dmctl(&["stop-relay", "-s", &origin.id]).await?.success()?;
    }
    let sources = system.sources.iter().map(|origin| (origin.id.as_str(), &origin.database));
    for (name, database) in sources.chain([("the target", &system.target)]) {
        if let Err(error) = wait_no_connections(name, database).await {
            found.push(format!("{error:#}"));
        }
    }

    for masters in [true, false] {
        let names = system.cluster.names(masters);
        let (baseline, others) = names.split_last().context("no members")?;

        // Check this member before restarting it as the baseline, which would hide its own leaks.
        let pid = system.cluster.member(baseline)?.pid()?;
        let other = others.first().context("no other member")?;
        let held = Held::for_pid(system.cluster.member(other)?.pid()?)?;
        if let Err(error) = wait_resources_released(baseline, pid, (other, held)).await {
            found.push(format!("{error:#}"));
        }

        system.cluster.stop(baseline).await?;
        system.cluster.restart(baseline)?;
        within(HEALTHY_TIMEOUT, "every member to be ready", system.cluster.wait_ready()).await?;
        // The leader may still list the previous process, while the new one has yet to open its files.
        let restarted = system.cluster.member(baseline)?;
        wait_until(HEALTHY_TIMEOUT, &format!("{baseline} to serve"), async || {
            Ok(restarted.http_status("/health").await? == 200)
        })
        .await?;

        let fresh = Held::for_pid(restarted.pid()?)?;
        for name in others {
            let pid = system.cluster.member(name)?.pid()?;
            if let Err(error) = wait_resources_released(name, pid, (baseline, fresh)).await {
                found.push(format!("{error:#}"));
            }
        }
    }
    Ok(found)
}

/// Waits until a member holds no more resources than `baseline`, within the tolerance.
async fn wait_resources_released(name: &str, pid: u32, (other, baseline): (&str, Held)) -> Result<()> {
    wait_until(HEALTHY_TIMEOUT, &format!("{name} to hold no more than it needs"), async || {
        let held = Held::for_pid(pid)?;
        let fine = held.descriptors <= baseline.descriptors + RESOURCE_TOLERANCE
            && held.threads <= baseline.threads + RESOURCE_TOLERANCE
            && held.deleted <= baseline.deleted;
        ensure!(fine, "{name} holds {held:?}, while {other} holds {baseline:?}");
        Ok(true)
    })
    .await
}

/// Waits until the database has no other client connection and no open transaction.
async fn wait_no_connections(name: &str, database: &Database) -> Result<()> {
    // Do not select the statement texts, which may contain binary data.
    const OTHERS: &str = "SELECT COUNT(*) FROM information_schema.processlist WHERE id <> CONNECTION_ID() \
                          AND command <> 'Daemon' AND user NOT IN ('system user', 'event_scheduler')";
    const OPEN: &str =
        "SELECT COUNT(*) FROM information_schema.innodb_trx WHERE trx_mysql_thread_id <> CONNECTION_ID()";
    let conn = tokio::sync::Mutex::new(database.conn().await?);

    wait_until(HEALTHY_TIMEOUT, &format!("no connection to be left at {name} after stop-task"), async || {
        let mut conn = conn.lock().await;
        let others: Option<u64> = conn.query_first(OTHERS).await?;
        let open: Option<u64> = conn.query_first(OPEN).await?;
        ensure!((others, open) == (Some(0), Some(0)), "connections: {others:?}, transactions: {open:?}");
        Ok(true)
    })
    .await?;
    within(HEALTHY_TIMEOUT, "close a connection", conn.into_inner().disconnect()).await
}

/// Returns a finding if child processes, or mounts below `dir`, remain after shutdown.
pub(super) async fn find_after_shutdown(dir: &Path) -> Vec<String> {
    let all_gone = wait_until(REAP_TIMEOUT, "every process and mount to be gone", async || {
        let left = [child_processes()?, mounts_below(dir)?].concat();
        ensure!(left.is_empty(), "still present: {}", left.join(", "));
        Ok(true)
    });
    match all_gone.await {
        Ok(()) => Vec::new(),
        Err(error) => vec![format!("{error:#}")],
    }
}

fn child_processes() -> io::Result<Vec<String>> {
    let mut children = Vec::new();
    for entry in fs::read_dir("/proc")? {
        // The format is `pid (name) state parent ...`. A process may exit during the scan.
        let Ok(stat) = fs::read_to_string(entry?.path().join("stat")) else { continue };
        let parent = stat.rsplit_once(") ").and_then(|(_, rest)| rest.split(' ').nth(1));
        if parent == Some(std::process::id().to_string().as_str()) {
            children.push(stat.split(") ").next().unwrap_or_default().to_owned() + ")");
        }
    }
    Ok(children)
}

fn mounts_below(dir: &Path) -> io::Result<Vec<String>> {
    let dir = dir.to_string_lossy();
    let mounts = fs::read_to_string("/proc/self/mounts")?;
    let below = mounts.lines().filter_map(|line| line.split(' ').nth(1)).filter(|at| at.starts_with(&*dir));
    Ok(below.map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn leaks_are_detected() {
        let scratch = dm_tests::Scratch::new("leaks").unwrap();
        let path = scratch.path().join("file");
        let before = Held::for_pid(std::process::id()).unwrap();
        let file = fs::File::create(&path).unwrap();
        fs::remove_file(&path).unwrap();
        let held = Held::for_pid(std::process::id()).unwrap();
        assert!(held.deleted > before.deleted && held.threads > 0, "{before:?} {held:?}");
        drop(file);
        let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        assert!(child_processes().unwrap().iter().any(|c| c.starts_with(&child.id().to_string())));
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(
            !mounts_below(Path::new("/")).unwrap().is_empty()
                && mounts_below(scratch.path()).unwrap().is_empty()
        );
    }
}
