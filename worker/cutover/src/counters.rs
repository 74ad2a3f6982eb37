//! Raises the new side's AUTO_INCREMENT counters and sequences, so that it reissues no value of the old side.
//!
//! Replicated rows raise most counters. A counter stays behind only after a rollback, an ignored insert or the
//! deletion of the last rows, so the pause alters few tables.
use std::collections::{BTreeMap, BTreeSet};

use dm_binlog::Flavor;
use dm_dial::error_number::TIDB_INVALID_AUTO_RANDOM;
use dm_schema::{TableName, quote_string};
use dm_worker_db::failure::Failure;
use dm_worker_objects::DdlScript;

use super::{
    gate::{Gate, Link, MISSING_TABLE},
    topology::Channel,
};
use crate::parallel_ddl::run_in_parallel;

/// Marks the statements of this module in the binlog, so that they are not taken for foreign writes.
pub const OWN_STATEMENT_COMMENT: &str = "/* raft-dm cutover */";
const READ_ACTION: &str = "read the AUTO_INCREMENT counters";

/// The old side's values for one server of the new side, by the names on that server.
#[derive(Default)]
pub struct Counters {
    /// The next value of each table, and the lowest counter that reissues nothing.
    tables: BTreeMap<TableName, (u64, u64)>,
    /// The highest value that each sequence may have issued, and its cycle.
    sequences: BTreeMap<TableName, (i128, u64)>,
    /// A lower bound for each of the new side's counters, which saves reading them again.
    known: BTreeMap<TableName, u64>,
}

impl Counters {
    /// Reads the values of the tables that `channel` replicates from `schemas`, and of `sequences`.
    pub async fn read(
        old: &Gate,
        channel: &Channel,
        schemas: &BTreeSet<String>,
        sequences: &[TableName],
    ) -> Result<Self, Failure> {
        let (link, mut counters) = (&old.pool[0], Self::default());
        let step: Vec<u64> = link.rows(READ_ACTION, "SELECT @@GLOBAL.auto_increment_increment").await?;
        let unused = step.first().map_or(0, |step| step.saturating_sub(1));
        for schema in schemas {
            for (table, next) in read_tables(old, link, schema, None).await? {
                if let Some(target) = channel.rules.target_of(&table)? {
                    counters.add_table(target, (next, next.saturating_sub(unused)));
                }
            }
        }
        for sequence in sequences {
            let (target, value) = (channel.rules.target_of(sequence)?, read_sequence(link, sequence).await?);
            counters.sequences.extend(target.zip(value));
        }
        Ok(counters)
    }

    /// Adds newer values, or those of another source. A merged table gets the highest counter of its shards.
    pub fn merge(&mut self, other: Self) {
        other.tables.into_iter().for_each(|(table, values)| self.add_table(table, values));
        self.sequences.extend(other.sequences);
    }

    fn add_table(&mut self, table: TableName, values: (u64, u64)) {
        let entry = self.tables.entry(table).or_default();
        *entry = values.max(*entry);
    }

    /// Raises the counters and sequences that are behind, and returns their number.
    pub async fn raise(&mut self, new: &Gate) -> Result<usize, Failure> {
        // Each TiDB node caches a range of values, which only ALTER TABLE discards.
        if !new.info.is_tidb() {
            self.refresh_known(new).await?;
        }
        let behind = self.behind();
        let script = |table: &TableName, sql: String| {
            vec![(format!("run \"{sql}\""), DdlScript::new(&table.schema, [sql]))]
        };
        let mut scripts = Vec::from_iter(behind.iter().map(|(table, next)| {
            script(
                table,
                format!("ALTER {OWN_STATEMENT_COMMENT} TABLE {} AUTO_INCREMENT = {next}", table.quoted()),
            )
        }));
        if new.info.is_tidb() {
            // A table may have AUTO_RANDOM instead, whose caches only this statement discards.
            let rebase = |table: &TableName| {
                format!(
                    "ALTER {OWN_STATEMENT_COMMENT} TABLE {table} /*T![auto_rand_base] AUTO_RANDOM_BASE = 0 */"
                )
            };
            let rebases = Vec::from_iter(behind.iter().map(|(table, _)| rebase(table)));
            let tolerated = [MISSING_TABLE.as_slice(), &[TIDB_INVALID_AUTO_RANDOM]].concat();
            new.pool[0].execute_tolerating("discard the AUTO_RANDOM caches", &rebases, &tolerated).await?;
        }
        if new.info.flavor == Flavor::MariaDb {
            for (sequence, &(last, cycle)) in &self.sequences {
                if read_sequence(&new.pool[0], sequence).await? != Some((last, cycle)) {
                    // SETVAL never moves a sequence backwards.
                    scripts.push(script(
                        sequence,
                        format!("DO SETVAL({}, {last}, 1, {cycle})", sequence.quoted()),
                    ));
                }
            }
        }
        let count = scripts.len();
        // A filter may have skipped a table's creation.
        run_in_parallel(new, scripts, &MISSING_TABLE).await?;
        self.known.extend(behind);
        Ok(count)
    }

    /// Returns the tables whose counter may be too low, each with the old side's value.
    fn behind(&self) -> Vec<(TableName, u64)> {
        let tables =
            self.tables.iter().filter(|(table, (_, lowest))| self.known.get(table).unwrap_or(&1) < lowest);
        tables.map(|(table, (next, _))| (table.clone(), *next)).collect()
    }

    async fn refresh_known(&mut self, new: &Gate) -> Result<(), Failure> {
        let folds_names = new.info.server().folds_names;
        let key =
            |table: &TableName| if folds_names { table.table.to_lowercase() } else { table.table.clone() };
        let behind: Vec<TableName> = self.behind().into_iter().map(|(table, _)| table).collect();
        let by_schema: Vec<&[TableName]> = behind.chunk_by(|a, b| a.schema == b.schema).collect();
        for tables in by_schema {
            let found = read_tables(new, &new.pool[0], &tables[0].schema, Some(tables)).await?;
            let found: BTreeMap<String, u64> =
                found.iter().map(|(table, next)| (key(table), *next)).collect();
            self.known
                .extend(tables.iter().filter_map(|table| Some((table.clone(), *found.get(&key(table))?))));
        }
        Ok(())
    }
}

/// Reads the counters of a database's tables, or `only` of those.
async fn read_tables(
    gate: &Gate,
    link: &Link,
    schema: &str,
    only: Option<&[TableName]>,
) -> Result<Vec<(TableName, u64)>, Failure> {
    link.execute(READ_ACTION, &gate.current_statistics_sql()).await?;
    let mut sql = format!(
        "SELECT TABLE_NAME, AUTO_INCREMENT FROM information_schema.TABLES WHERE TABLE_SCHEMA = {}",
        quote_string(schema)
    );
    if let Some(tables) = only {
        let names: Vec<String> = tables.iter().map(|table| quote_string(&table.table)).collect();
        sql = format!("{sql} AND TABLE_NAME IN ({})", names.join(", "));
    }
    let rows: Vec<(String, Option<u64>)> = link.rows(READ_ACTION, sql).await?;
    Ok(rows.into_iter().filter_map(|(table, next)| Some((TableName::new(schema, table), next?))).collect())
}

async fn read_sequence(link: &Link, sequence: &TableName) -> Result<Option<(i128, u64)>, Failure> {
    let sql = format!("SELECT next_not_cached_value, increment, cycle_count FROM {}", sequence.quoted());
    let rows: Vec<(i128, i128, u64)> = link.rows(&format!("read sequence {sequence}"), sql).await?;
    Ok(rows.first().map(|(next, increment, cycle)| (next - increment, *cycle)))
}
