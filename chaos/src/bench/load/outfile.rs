//! The baseline of the copy: `SELECT ... INTO OUTFILE`, then `LOAD DATA`, and then the secondary indexes.
//!
//! The fastest dump tools give the servers this work. The baseline has none of their own costs, and takes no snapshot.
use anyhow::Result;
use dm_tests::Database;
use futures::future::try_join_all;

use super::{
    rivals::{RivalCopy, run_script},
    shape::{Table, schemas},
};

const DIR_NAME: &str = "outfiles";
/// A smaller table is not split, and is created with its indexes, because that is faster.
const MIN_LARGE_TABLE_ROWS: u32 = 2000;

/// The statements of one phase. They are distributed among the connections, and the next phase waits for all of them.
type Phase = Vec<String>;

impl RivalCopy<'_> {
    /// Copies all tables through files in the source's directory.
    pub(super) async fn copy_through_outfiles(&self) -> Result<()> {
        let dir = self.source.dir().join(DIR_NAME);
        let dir_on_source = self.source.inner_dir()?.join(DIR_NAME);
        std::fs::create_dir(&dir)?;

        let mut creations = Phase::new();
        let mut descriptions = Phase::new();
        let mut exports = Phase::new();
        let mut imports = Phase::new();
        let mut index_builds = Phase::new();
        for table in self.tables {
            let name = table.qualified_name();
            // A tool has to read the definitions, although this one knows them.
            descriptions.push(format!("SHOW CREATE TABLE {name}"));
            let is_large = table.rows >= MIN_LARGE_TABLE_ROWS;
            if is_large {
                creations.push(table.definition_without_indexes());
                index_builds.extend(table.index_build());
            } else {
                creations.push(table.definition());
            }

            for (part, range) in self.ranges(table, is_large).iter().enumerate() {
                let file = format!("{name}.{part}");
                exports.push(format!(
                    "SELECT * FROM {name} WHERE {range} INTO OUTFILE '{}'",
                    dir_on_source.join(&file).display()
                ));
                imports.push(format!(
                    "LOAD DATA LOCAL INFILE '{}' INTO TABLE {name} CHARACTER SET utf8mb4",
                    dir.join(&file).display()
                ));
            }
        }

        let databases = schemas(self.tables).into_iter().map(|name| format!("CREATE DATABASE {name}"));
        for phase in [descriptions, exports] {
            self.run_phase(self.source, self.source.port(), &phase).await?;
        }
        for phase in [databases.collect(), creations, imports, index_builds] {
            self.run_phase(self.target, self.port, &phase).await?;
        }
        Ok(())
    }

    /// Deletes the files, because the source would refuse to overwrite them in the next run.
    pub(super) fn delete_outfiles(&self) -> Result<()> {
        Ok(std::fs::remove_dir_all(self.source.dir().join(DIR_NAME))?)
    }

    /// Returns the conditions of the files of a table, so that all connections have work.
    fn ranges(&self, table: &Table, is_large: bool) -> Vec<String> {
        let has_table_for_each_connection = self.tables.len() >= self.connections as usize;
        if is_large && !has_table_for_each_connection {
            table.key_ranges(self.connections)
        } else {
            vec!["TRUE".to_owned()]
        }
    }

    async fn run_phase(&self, server: &Database, port: u16, phase: &Phase) -> Result<()> {
        let connections = (self.connections as usize).min(phase.len());
        let clients = (0..connections).map(async |connection| {
            let statements = phase.iter().skip(connection).step_by(connections);
            let script = self.dir.join(format!("connection-{connection}.sql"));
            std::fs::write(&script, statements.map(|sql| format!("{sql};\n")).collect::<String>())?;
            run_script(server, port, &script).await
        });
        try_join_all(clients).await.map(drop)
    }
}
