//! Saves and restores the files of a fixture: the target as SQL, the source's binlog and the worker's data
//! directory.
use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use dm_tests::{Database, copy_tree};
use mysql_async::{Row, Value, prelude::Queryable};

/// A longer run of the letter `x` is saved as a call of REPEAT.
const MAX_LITERAL_RUN: usize = 100;

pub(crate) struct SavedFiles(PathBuf);

impl SavedFiles {
    pub(crate) fn named(release: &str, name: &str) -> Result<Self> {
        let fixtures = Path::new(&std::env::var("CARGO_MANIFEST_DIR")?).join("tests/sync/fixtures");
        Ok(Self(fixtures.join(release).join(name)))
    }

    pub(crate) fn clear(&self) -> Result<()> {
        if self.0.exists() {
            fs::remove_dir_all(&self.0)?;
        }
        Ok(fs::create_dir_all(&self.0)?)
    }

    /// Saves all tables of these databases with their rows, one statement per line.
    pub(crate) async fn save_target(&self, target: &Database, schemas: &[&str]) -> Result<()> {
        let mut conn = target.conn().await?;
        let mut lines = Vec::new();
        for schema in schemas {
            let create: (String, String) =
                conn.query_first(format!("SHOW CREATE DATABASE {schema}")).await?.context("no database")?;
            lines.extend([create.1, format!("USE {schema}")]);
            for table in conn.query::<String, _>(format!("SHOW TABLES FROM {schema}")).await? {
                let show = format!("SHOW CREATE TABLE {schema}.{table}");
                let create: (String, String) = conn.query_first(show).await?.context("no table")?;
                lines.push(create.1.lines().map(str::trim).collect::<Vec<_>>().join(" "));
                let rows: Vec<Row> = conn.query(format!("SELECT * FROM {schema}.{table}")).await?;
                let tuple = |row: Row| row.unwrap().iter().map(sql_literal).collect::<Vec<_>>().join(",");
                let tuples: Vec<String> = rows.into_iter().map(|row| format!("({})", tuple(row))).collect();
                // One row per line keeps the meta tables readable.
                for batch in tuples.chunks(if *schema == "dm_meta" { 1 } else { 500 }) {
                    lines.push(format!("INSERT INTO {table} VALUES {}", batch.join(",")));
                }
            }
        }
        conn.disconnect().await?;
        Ok(fs::write(self.0.join("target.sql"), lines.join(";\n") + ";\n")?)
    }

    pub(crate) async fn restore_target(&self, target: &Database) -> Result<()> {
        let sql = fs::read_to_string(self.0.join("target.sql"))?;
        target.run(&sql.lines().collect::<Vec<_>>()).await
    }

    /// Returns the directory of the source's binlog.
    pub(crate) fn binlog_dir(&self) -> PathBuf {
        self.0.join("source")
    }

    /// Saves a directory that the worker has written.
    pub(crate) fn save_worker(&self, dir: &Path) -> Result<()> {
        copy_tree(dir, &self.0.join("worker"))
    }

    pub(crate) fn restore_worker(&self, dir: &Path) -> Result<()> {
        copy_tree(&self.0.join("worker"), dir)
    }
}

fn sql_literal(value: &Value) -> String {
    match value {
        Value::Bytes(bytes) if bytes.len() > MAX_LITERAL_RUN && bytes.iter().all(|b| *b == b'x') => {
            format!("REPEAT('x',{})", bytes.len())
        }
        other => other.as_sql(false),
    }
}
