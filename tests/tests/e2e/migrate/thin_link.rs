//! `--compress`, and the hint that names it.

use anyhow::{Result, ensure};
use dm_tests::{DatabaseOptions, Proxy, Server};

use super::user::{Run, User, url_at};

/// A user who reaches each server through a link of its own.
struct RemoteUser {
    user: User,
    links: [Proxy; 2],
}

impl RemoteUser {
    /// Starts the servers with 32 rows of 200 bytes, which are doubled `doublings` times.
    async fn start(servers: [Server; 2], doublings: usize) -> Result<Self> {
        let user = User::privileged(servers, DatabaseOptions::default().line("local-infile=ON")).await?;
        let double =
            "INSERT INTO shop.orders (note) SELECT RPAD(id, 200, ' shipped in time') FROM shop.orders";
        user.source.run(&["INSERT INTO shop.orders VALUES ()"]).await?;
        user.source.run(&vec![double; 3 + doublings]).await?;
        user.source.run(&["ANALYZE TABLE shop.orders"]).await?;

        let links = [Proxy::start(user.source.port()).await?, Proxy::start(user.target.port()).await?];
        Ok(Self { user, links })
    }

    fn migrate(&self, flags: &[&str]) -> Result<Run> {
        let urls = [url_at(self.links[0].port(), "shop"), url_at(self.links[1].port(), "")];
        self.user.dmctl(&[], &[&["migrate", &urls[0], &urls[1], "--once"], flags].concat())
    }

    /// Migrates, and returns the bytes that have crossed the links to the source and to the target.
    async fn measure(&self, flags: &[&str]) -> Result<[u64; 2]> {
        let forwarded = || self.links.each_ref().map(|link| link.forwarded_bytes().iter().sum::<u64>());
        let before = forwarded();
        self.migrate(flags)?.expect(0, &["all equal"]).await?;
        self.user.assert_equal(&["shop"]).await?;

        let after = forwarded();
        Ok([after[0] - before[0], after[1] - before[1]])
    }
}

async fn compress_the_copy_and_the_binlog(servers: [Server; 2]) -> Result<()> {
    const NOTE_BYTES: u64 = 200 * (32 << 10);
    let remote = RemoteUser::start(servers, 10).await?;
    let is_compressed = |bytes: u64| bytes < NOTE_BYTES / 2;
    let change_all_rows =
        async || remote.user.source.run(&["UPDATE shop.orders SET note = REVERSE(note)"]).await;

    let bytes = remote.measure(&["--compress"]).await?;
    assert_eq!(bytes.map(is_compressed), [true, true], "{bytes:?}");

    // The task resumes before a run has changed its settings, so the rows change only after one run with the flag.
    for (flag, expected) in [("--compress=source", [true, false]), ("--compress=target", [false, true])] {
        remote.measure(&[flag]).await?;
        change_all_rows().await?;
        let bytes = remote.measure(&[flag]).await?;
        assert_eq!(bytes.map(is_compressed), expected, "{flag}: {bytes:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_and_the_binlog_are_compressed_from_57_to_80() -> Result<()> {
    compress_the_copy_and_the_binlog([Server::MySql57, Server::MySql80]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_and_the_binlog_are_compressed_on_mariadb() -> Result<()> {
    compress_the_copy_and_the_binlog([Server::MariaDb; 2]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_waits_for_its_link_names_the_flag_and_resumes_with_it() -> Result<()> {
    let remote = RemoteUser::start([Server::MariaDb; 2], 13).await?;
    remote.links[1].limit_bandwidth(10);

    let mut run = remote.migrate(&[])?;
    run.wait_for(&["Slow link", "--compress"]).await?;
    let mut status = remote.user.beside(&run, "query-status shop")?;
    status.expect(0, &["waiting for the network link to the target", "compress: true"]).await?;
    run.interrupt(2).await?;

    let output = remote.migrate(&["--compress"])?.expect(0, &["Resumed", "all equal"]).await?;
    ensure!(!output.contains("Slow link"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_is_slow_for_another_reason_does_not_blame_its_link() -> Result<()> {
    let remote = RemoteUser::start([Server::MariaDb; 2], 12).await?;
    let output = remote.migrate(&["--max-bytes-per-second", "2m"])?.expect(0, &["all equal"]).await?;
    ensure!(!output.contains("Slow link"));
    Ok(())
}
