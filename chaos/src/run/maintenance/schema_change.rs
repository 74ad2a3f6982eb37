//! Interrupts the real pt-online-schema-change, and runs it again while its previous shadow tables still exist.
//!
//! The task lists the table in `do-tables`, so its rules match none of the tool's own tables.
use std::fs;

use anyhow::{Context, Result, bail, ensure};
use dm_tests::{ChildProcess, Database, Program, Progress, Scratch, poll};
use mysql_async::prelude::Queryable;
use rand::{RngExt as _, SeedableRng, rngs::StdRng};

use super::Maintenance;
use crate::run::{
    altered_table::{ROWS, TABLE, TOOL},
    source_server::SourceServer,
    timeouts::HEALTHY_TIMEOUT,
};

const OUTPUT_FILE: &str = "output";
const MAX_INTERRUPTIONS: usize = 2;
/// MySQL's `ER_LOCK_DEADLOCK`.
const DEADLOCK: u16 = 1213;

impl Maintenance<'_> {
    pub(super) async fn change_schema(&mut self) -> Result<()> {
        let index = self.random_source();
        let interruptions = self.random.random_range(1..=MAX_INTERRUPTIONS);
        // The number of writes depends on the tool's speed, and must not influence the seed's later choices.
        let random = StdRng::seed_from_u64(self.random.random());
        let source = &self.system.sources[index];
        let mut change = SchemaChange { source, scratch: Scratch::new("schema-change")?, random };

        let shadows =
            Vec::from_iter((1..=interruptions).map(|count| format!("{}{TABLE}_new", "_".repeat(count))));
        for shadow in &shadows {
            change.run_and_interrupt(shadow).await?;
            self.timeline.record(format!("{TOOL} is killed on {}, and leaves {shadow}", source.id));
        }
        change.run_to_end().await?;
        self.timeline.record(format!("{TOOL} has altered {}.{TABLE}", source.altered_schema));

        for shadow in &shadows {
            source.database.run(&[&format!("DROP TABLE {}.{shadow}", source.altered_schema)]).await?;
        }
        Ok(())
    }
}

struct SchemaChange<'a> {
    source: &'a SourceServer,
    scratch: Scratch,
    random: StdRng,
}

impl SchemaChange<'_> {
    /// Kills the tool after its first chunk. Then drops its triggers, as a user must before the next run.
    async fn run_and_interrupt(&mut self, shadow: &str) -> Result<()> {
        let source = self.source;
        let schema = &source.altered_schema;
        // The checker would find this column if the task replayed the statement of an abandoned run.
        let mut tool = self.start_tool("ADD COLUMN abandoned INT", &["--sleep=86400"])?;

        let first_chunk = format!("SELECT 1 FROM {schema}.{shadow} LIMIT 1");
        poll(HEALTHY_TIMEOUT, format!("{TOOL} to copy a chunk into {shadow}"), async || {
            if let Some(status) = tool.try_wait()? {
                bail!("{TOOL} has ended with {status}: {}", self.output()?);
            }
            Ok(match source.database.value::<u8>(&first_chunk).await {
                Ok(_) => Progress::Done(()),
                Err(error) => Progress::PendingBecause(error),
            })
        })
        .await?;
        self.write_rows().await?;
        tool.kill9()?;
        self.write_rows().await?;

        for event in ["ins", "upd", "del"] {
            source.database.run(&[&format!("DROP TRIGGER {schema}.pt_osc_{schema}_{TABLE}_{event}")]).await?;
        }
        Ok(())
    }

    /// Replaces the column that the previous change has added, under writes.
    async fn run_to_end(&mut self) -> Result<()> {
        let source = self.source;
        let schema = &source.altered_schema;
        let previous = last_added_column(&source.database, schema).await?;
        let next = previous + 1;
        let alter = format!(
            "ADD COLUMN added_{next} INT NOT NULL DEFAULT {next} AFTER id, DROP COLUMN added_{previous}"
        );
        let mut tool = self.start_tool(&alter, &[])?;

        let status = poll(HEALTHY_TIMEOUT, format!("{TOOL} to end"), async || {
            self.write_rows().await?;
            Ok(tool.try_wait()?.map_or(Progress::Pending, Progress::Done))
        })
        .await?;
        let is_altered = last_added_column(&source.database, schema).await? == next;
        ensure!(status.success() && is_altered, "{TOOL} has ended with {status}: {}", self.output()?);

        source
            .database
            .run(&[&format!("UPDATE {schema}.{TABLE} SET added_{next} = id WHERE id % 7 = 0")])
            .await
    }

    fn start_tool(&self, alter: &str, flags: &[&str]) -> Result<ChildProcess> {
        let server = &self.source.database;
        let schema = &self.source.altered_schema;
        let dsn =
            format!("h=127.0.0.1,P={},u=root,p={},D={schema},t={TABLE}", server.port(), server.password());
        Program::new(TOOL)
            .args(["--execute", "--no-version-check", "--recursion-method=none", "--charset=utf8mb4"])
            .args(["--chunk-size=100", "--chunk-time=0", "--max-load", "", "--critical-load", ""])
            .args(flags)
            .args(["--alter", alter, &dsn])
            .output_to(self.scratch.path().join(OUTPUT_FILE))
            .start()
    }

    fn output(&self) -> Result<String> {
        Ok(fs::read_to_string(self.scratch.path().join(OUTPUT_FILE))?)
    }

    /// Fires each of the tool's triggers.
    async fn write_rows(&mut self) -> Result<()> {
        let table = format!("{}.{TABLE}", self.source.altered_schema);
        let updated = self.random.random_range(0..ROWS);
        let replaced = self.random.random_range(0..ROWS);
        let statements = [
            format!("UPDATE {table} SET stock = stock + 1 WHERE id = {updated}"),
            format!("DELETE FROM {table} WHERE id = {replaced}"),
            format!("INSERT INTO {table} (id, stock) VALUES ({replaced}, {updated})"),
        ];

        let mut conn = self.source.database.conn().await?;
        for statement in &statements {
            match conn.query_drop(statement).await {
                // The tool locks the rows that it copies, and the server may choose either side as the victim.
                Err(mysql_async::Error::Server(error)) if error.code == DEADLOCK => break,
                outcome => outcome.with_context(|| statement.clone())?,
            }
        }
        Ok(conn.disconnect().await?)
    }
}

/// Returns the number in the name of the table's column `added_N`.
async fn last_added_column(source: &Database, schema: &str) -> Result<u32> {
    let query = format!(
        "SELECT SUBSTRING_INDEX(column_name, '_', -1) FROM information_schema.columns \
         WHERE table_schema = '{schema}' AND table_name = '{TABLE}' AND column_name LIKE 'added%'"
    );
    source.value(&query).await
}
