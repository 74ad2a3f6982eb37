//! The conditions of terabytes, imitated with slow disks, slow connections and rate limits.
mod index_builds;
mod loads;
mod read_ahead;
mod restored;
mod threads;

use std::time::Duration;

use anyhow::{Result, ensure};
use dm_tests::{Database, DatabaseOptions, Fixture, FixtureOptions, Proxy, Server, SourceFile, wait_until};

const TIMEOUT: Duration = Duration::from_secs(150);

/// The task `t` for the database `shop`, whose source `s` is a MariaDB behind a proxy.
struct Shop {
    fixture: Fixture,
    source_proxy: Proxy,
}

impl Shop {
    async fn create(target: (Server, DatabaseOptions), statements: &[&str]) -> Result<Self> {
        let mut options =
            FixtureOptions { target, ..FixtureOptions::between((Server::MariaDb, Server::MariaDb), 1) };
        options.cluster.holds = true;
        let fixture = Fixture::start_with(options).await?;
        fixture
            .source
            .run(
                &[
                    &["CREATE DATABASE shop", "USE shop", "CREATE TABLE marks (id INT PRIMARY KEY)"],
                    statements,
                ]
                .concat(),
            )
            .await?;
        let source_proxy = Proxy::start(fixture.source.port()).await?;
        fixture
            .cluster
            .create_source(&SourceFile { port: source_proxy.port(), ..fixture.source_file("s") })
            .await?;
        Ok(Self { fixture, source_proxy })
    }

    /// Returns a task that has copied its tables into another MariaDB.
    async fn synced(statements: &[&str]) -> Result<Self> {
        let shop = Self::create((Server::MariaDb, DatabaseOptions::default()), statements).await?;
        shop.start().await?;
        shop.wait_equal().await?;
        Ok(shop)
    }

    async fn start(&self) -> Result<()> {
        self.fixture.start_task("t", "s", &["shop"]).await
    }

    async fn write(&self, statements: &[&str]) -> Result<()> {
        self.fixture.source.run(&[&["USE shop"], statements].concat()).await
    }

    async fn command(&self, args: &[&str]) -> Result<()> {
        self.fixture.cluster.dmctl(args).await?.success().map(drop)
    }

    /// Starts a reload at a limited rate, and waits for its first rows.
    async fn reload(&self, tables: &str, rows_per_second: &str) -> Result<()> {
        self.command(&["limit-load", "t", "--rows", rows_per_second]).await?;
        self.command(&["reload", "t", "--tables", tables, "--yes"]).await?;
        self.fixture.target.wait_for_row("SELECT 1 FROM dm_meta.t_load WHERE state = 'loading'").await
    }

    /// Waits until the stream has passed everything that the source has committed.
    async fn pass_mark(&self, id: u32) -> Result<()> {
        self.write(&[&format!("INSERT INTO marks VALUES ({id})")]).await?;
        let passed =
            self.fixture.target.wait_for_row(&format!("SELECT 1 FROM shop.marks WHERE id = {id}")).await;
        self.fixture.cluster.attach_logs(passed)
    }

    async fn wait_equal(&self) -> Result<()> {
        self.fixture.cluster.attach_logs(self.fixture.wait_synced(TIMEOUT, "t", "s").await)?;
        ensure!(!self.log()?.contains("did not match the expected rows"), "{}", self.log()?);
        self.fixture.wait_equal(TIMEOUT, &["shop"]).await
    }

    /// Repeats a statement on the source until the load has ended.
    async fn repeat_during_load(&self, sql: &str, interval: Duration) -> Result<()> {
        let writing = async {
            loop {
                self.write(&[sql]).await?;
                tokio::time::sleep(interval).await;
            }
        };
        tokio::select! {
            failed = writing => failed,
            ended = self.fixture.wait_replicating(TIMEOUT, "t", "s") => self.fixture.cluster.attach_logs(ended),
        }
    }

    /// Waits until the status and the metric report a stall.
    async fn wait_for_stall(&self, cause: &str) -> Result<()> {
        let cluster = &self.fixture.cluster;
        wait_until(TIMEOUT, cause, async || {
            let status = cluster.subtask("t", "s").await?.unwrap_or_default().to_string();
            ensure!(status.contains(&format!("makes no progress, because {cause}")), "{status}");
            Ok(cluster.member("w1")?.metric("dm_worker_task_stalled", "").await? > 0.0)
        })
        .await
    }

    fn log(&self) -> Result<String> {
        self.fixture.cluster.member("w1")?.log_text()
    }

    async fn wait_for_log(&self, text: &str) -> Result<()> {
        self.fixture
            .cluster
            .attach_logs(wait_until(TIMEOUT, text, async || Ok(self.log()?.contains(text))).await)
    }
}

/// Returns the statements for an analysed table whose rows have 500 bytes. `definitions` add to its columns.
fn table(name: &str, definitions: &str, rows: u32) -> String {
    format!(
        "CREATE TABLE {name} (id INT, k INT, body VARBINARY(3000){definitions}); \
         INSERT INTO {name} SELECT seq, seq, RPAD(1000000 + seq, 500, 'x') FROM seq_1_to_{rows}; ANALYZE TABLE {name}"
    )
}

async fn global_status(server: &Database, name: &str) -> Result<u64> {
    let (_, value): (String, u64) = server.value(&format!("SHOW GLOBAL STATUS LIKE '{name}'")).await?;
    Ok(value)
}
