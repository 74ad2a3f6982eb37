//! What must not be left: connections and transactions at the databases, descriptors, threads and deleted files that members
//! hold, and, once everything has ended, processes and mounts.
use std::{fs, io, path::Path, time::Duration};

use anyhow::{Context, Result, ensure};
use dm_tests::{Database, wait_until, within};
use mysql_async::prelude::Queryable;

use super::{patience::CALM, system::System};

/// Descriptors, and threads, that a member may have above one that has just been started: one leads or serves a source,
/// another doesn't.
const MORE: usize = 24;
/// How long the kernel may take to reap processes.
const REAPED: Duration = Duration::from_secs(30);

/// What a process holds.
#[derive(Debug, Default, Clone, Copy)]
struct Held {
    descriptors: usize,
    threads: usize,
    /// Files without a name: their room comes back only when the process ends.
    deleted: usize,
}

impl Held {
    fn by(pid: u32) -> io::Result<Self> {
        let mut held =
            Self { threads: fs::read_dir(format!("/proc/{pid}/task"))?.count(), ..Self::default() };
        for entry in fs::read_dir(format!("/proc/{pid}/fd"))? {
            held.descriptors += 1;
            // It may be closed meanwhile.
            let file = fs::read_link(entry?.path()).unwrap_or_default();
            held.deleted += usize::from(file.to_string_lossy().ends_with(" (deleted)"));
        }
        Ok(held)
    }
}

/// Looks for what is left after all tasks were stopped.
pub async fn after_the_tasks(system: &mut System) -> Result<Vec<String>> {
    let mut found = Vec::new();
    // A relay log follows its source with or without tasks.
    for origin in &system.origins {
        system.cluster.dmctl(&["stop-relay", "-s", &origin.id]).await?.success()?;
    }
    let sources = system.origins.iter().map(|origin| (origin.id.as_str(), &origin.database));
    for (name, database) in sources.chain([("the target", &system.target)]) {
        if let Err(error) = unused(name, database).await {
            found.push(format!("{error:#}"));
        }
    }
    for masters in [true, false] {
        let names = system.cluster.names(masters);
        let (new, others) = names.split_last().context("no members")?;
        // It is started anew to be the measure of the others, and would hide what it held itself.
        let pid = system.cluster.member(new)?.pid()?;
        let other = others.first().context("no other member")?;
        let held = Held::by(system.cluster.member(other)?.pid()?)?;
        found.extend(settled(new, pid, (other, held)).await.err().map(|error| format!("{error:#}")));
        system.cluster.stop(new).await?;
        system.cluster.restart(new)?;
        within(CALM, "every member to take part", system.cluster.wait_ready()).await?;
        let fresh = Held::by(system.cluster.member(new)?.pid()?)?;
        for name in others {
            let pid = system.cluster.member(name)?.pid()?;
            found.extend(settled(name, pid, (new, fresh)).await.err().map(|error| format!("{error:#}")));
        }
    }
    Ok(found)
}

/// Waits until a member holds about as much as another one.
async fn settled(name: &str, pid: u32, (other, most): (&str, Held)) -> Result<()> {
    wait_until(CALM, &format!("{name} to hold no more than it needs"), async || {
        let held = Held::by(pid)?;
        let fine = held.descriptors <= most.descriptors + MORE
            && held.threads <= most.threads + MORE
            && held.deleted <= most.deleted;
        ensure!(fine, "it holds {held:?}, and {other} {most:?}");
        Ok(true)
    })
    .await
}

/// Nobody is connected any more, and no transaction is open.
async fn unused(name: &str, database: &Database) -> Result<()> {
    // Without the statements' texts, which may be no text.
    const OTHERS: &str = "SELECT COUNT(*) FROM information_schema.processlist WHERE id <> CONNECTION_ID() \
                          AND command <> 'Daemon' AND user NOT IN ('system user', 'event_scheduler')";
    const OPEN: &str =
        "SELECT COUNT(*) FROM information_schema.innodb_trx WHERE trx_mysql_thread_id <> CONNECTION_ID()";
    let conn = tokio::sync::Mutex::new(database.conn().await?);
    wait_until(CALM, &format!("no connection to be left at {name} after stop-task"), async || {
        let mut conn = conn.lock().await;
        let others: Option<u64> = conn.query_first(OTHERS).await?;
        let open: Option<u64> = conn.query_first(OPEN).await?;
        ensure!((others, open) == (Some(0), Some(0)), "connections: {others:?}, transactions: {open:?}");
        Ok(true)
    })
    .await?;
    within(CALM, "close a connection", conn.into_inner().disconnect()).await
}

/// Looks for what is left after everything has ended: children of this process, and what is mounted below a folder.
pub async fn after_the_end(folder: &Path) -> Vec<String> {
    let none = wait_until(REAPED, "every process and mount to be gone", async || {
        let left = [children()?, mounts(folder)?].concat();
        ensure!(left.is_empty(), "left are: {}", left.join(", "));
        Ok(true)
    });
    none.await.err().map(|error| format!("{error:#}")).into_iter().collect()
}

fn children() -> io::Result<Vec<String>> {
    let mut children = Vec::new();
    for entry in fs::read_dir("/proc")? {
        // `pid (name) state parent ...`; others end all the time.
        let Ok(stat) = fs::read_to_string(entry?.path().join("stat")) else { continue };
        let parent = stat.rsplit_once(") ").and_then(|(_, rest)| rest.split(' ').nth(1));
        if parent == Some(std::process::id().to_string().as_str()) {
            children.push(stat.split(") ").next().unwrap_or_default().to_owned() + ")");
        }
    }
    Ok(children)
}

fn mounts(folder: &Path) -> io::Result<Vec<String>> {
    let folder = folder.to_string_lossy();
    let mounts = fs::read_to_string("/proc/self/mounts")?;
    let below =
        mounts.lines().filter_map(|line| line.split(' ').nth(1)).filter(|at| at.starts_with(&*folder));
    Ok(below.map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_is_left_is_seen() {
        let scratch = dm_tests::Scratch::new("leaks").unwrap();
        let path = scratch.path().join("file");
        let before = Held::by(std::process::id()).unwrap();
        let file = fs::File::create(&path).unwrap();
        fs::remove_file(&path).unwrap();
        let held = Held::by(std::process::id()).unwrap();
        assert!(held.deleted > before.deleted && held.threads > 0, "{before:?} {held:?}");
        drop(file);
        let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        assert!(children().unwrap().iter().any(|c| c.starts_with(&child.id().to_string())));
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(!mounts(Path::new("/")).unwrap().is_empty() && mounts(scratch.path()).unwrap().is_empty());
    }
}
