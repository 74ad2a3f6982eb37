//! Raises the new side's AUTO_INCREMENT counters and sequences, so that it reissues no value of the old side.
//!
//! Replicated rows raise most counters. A counter stays behind only after a rollback, an ignored insert or the
//! deletion of the last rows, so the pause alters few tables.
//!
//! The old side's column can be the wider one. A counter beyond the range of its column would fail every INSERT, so the
//! new side never gets such a value.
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
use crate::parallel_ddl::{NamedScript, run_in_parallel};

/// Marks the statements of this module in the binlog, so that they are not taken for foreign writes.
pub(crate) const OWN_STATEMENT_COMMENT: &str = "/* raft-dm cutover */";
const READ_ACTION: &str = "read the AUTO_INCREMENT counters";
/// Every column holds the values up to the maximum of TINYINT.
const SMALLEST_LIMIT: u64 = 127;

/// The AUTO_INCREMENT counter of a table on the old side. Counters are ordered by `next` first.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct TableCounter {
    next: u64,
    /// The lowest counter that reissues nothing. With `auto_increment_increment`, some values below `next` are unused.
    lowest_safe: u64,
}

#[derive(Clone, Copy, PartialEq)]
struct SequenceState {
    /// The highest value that the sequence may have issued.
    last: i128,
    cycle: u64,
}

/// The old side's values for one server of the new side, by the names on that server.
#[derive(Default)]
pub(crate) struct Counters {
    tables: BTreeMap<TableName, TableCounter>,
    sequences: BTreeMap<TableName, SequenceState>,
    /// A lower bound for each of the new side's counters, which saves reading them again.
    known: BTreeMap<TableName, u64>,
    /// The highest value of each AUTO_INCREMENT column of the new side. It is not read for a small counter.
    limits: BTreeMap<TableName, u64>,
}

impl Counters {
    /// Reads the values of the tables that `channel` replicates from `schemas`, and of `sequences`.
    pub(crate) async fn read(
        old: &Gate,
        channel: &Channel,
        schemas: &BTreeSet<String>,
        sequences: &[TableName],
    ) -> Result<Self, Failure> {
        let link = &old.pool[0];
        let mut counters = Self::default();

        let step: Vec<u64> = link.rows(READ_ACTION, "SELECT @@GLOBAL.auto_increment_increment").await?;
        let unused = step.first().map_or(0, |step| step.saturating_sub(1));
        for schema in schemas {
            for (table, next) in read_tables(old, link, schema, None).await? {
                if let Some(target) = channel.rules.target_of(&table)? {
                    counters
                        .add_table(target, TableCounter { next, lowest_safe: next.saturating_sub(unused) });
                }
            }
        }

        for sequence in sequences {
            let target = channel.rules.target_of(sequence)?;
            let state = read_sequence(link, sequence).await?;
            if let (Some(target), Some(state)) = (target, state) {
                counters.sequences.insert(target, state);
            }
        }
        Ok(counters)
    }

    /// Adds newer values, or those of another source. A merged table gets the highest counter of its shards.
    pub(crate) fn merge(&mut self, other: Self) {
        for (table, counter) in other.tables {
            self.add_table(table, counter);
        }
        self.sequences.extend(other.sequences);
    }

    fn add_table(&mut self, table: TableName, counter: TableCounter) {
        let entry = self.tables.entry(table).or_default();
        *entry = counter.max(*entry);
    }

    /// Raises the counters and sequences that are behind, and returns their number.
    pub(crate) async fn raise(&mut self, new: &Gate) -> Result<usize, Failure> {
        // Each TiDB node caches a range of values, which only ALTER TABLE discards. TiDB's counters are therefore not
        // read, so that its tables are altered whatever they show.
        if !new.info.is_tidb() {
            self.refresh_known(new).await?;
        }

        self.read_limits(new).await?;

        let mut behind = self.behind();
        behind.retain(|(table, _)| self.exceeded_limit(table).is_none());
        // The server replaces the value 1 with the one after the table's highest row.
        let overflowed = self.overflowed();
        behind.extend(overflowed.iter().map(|table| (table.clone(), 1)));

        let script = |table: &TableName, sql: String| {
            vec![NamedScript {
                action: format!("run \"{sql}\""),
                script: DdlScript::new(&table.schema, [sql]),
            }]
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
            for (sequence, &state) in &self.sequences {
                if read_sequence(&new.pool[0], sequence).await? != Some(state) {
                    let SequenceState { last, cycle } = state;
                    // SETVAL never moves a sequence backwards, so it is also safe if the new side is ahead.
                    scripts.push(script(
                        sequence,
                        format!("DO SETVAL({}, {last}, 1, {cycle})", sequence.quoted()),
                    ));
                }
            }
        }

        let count = scripts.len() - overflowed.len();
        // A filter may have skipped a table's creation, so a missing table is no error.
        run_in_parallel(new, scripts, &MISSING_TABLE).await?;
        self.known.extend(behind);
        Ok(count)
    }

    /// Returns the tables whose counter may be too low, each with the old side's value.
    fn behind(&self) -> Vec<(TableName, u64)> {
        let mut behind = Vec::new();
        for (table, counter) in &self.tables {
            let on_new_side = self.known.get(table).copied().unwrap_or(1);
            if on_new_side < counter.lowest_safe {
                behind.push((table.clone(), counter.next));
            }
        }
        behind
    }

    /// Returns the tables whose column on the new side cannot hold the old side's counter.
    pub(crate) fn out_of_range(&self) -> Vec<&TableName> {
        self.tables.keys().filter(|table| self.exceeded_limit(table).is_some()).collect()
    }

    /// Returns the highest value of the new side's column, if the old side's counter is beyond that value.
    fn exceeded_limit(&self, table: &TableName) -> Option<u64> {
        let limit = *self.limits.get(table)?;
        (self.tables.get(table)?.next > limit).then_some(limit)
    }

    /// Returns the tables to which a replicated ALTER TABLE has given a counter beyond the range of their column.
    fn overflowed(&self) -> Vec<TableName> {
        let mut overflowed = Vec::new();
        for (table, counter) in &self.tables {
            let Some(limit) = self.exceeded_limit(table) else { continue };
            // A column that both sides have used up keeps its counter, because a lower one would reissue values.
            let is_wider_on_old_side = counter.lowest_safe.saturating_sub(1) > limit;
            if is_wider_on_old_side && self.known.get(table).is_some_and(|known| *known > limit) {
                overflowed.push(table.clone());
            }
        }
        overflowed
    }

    /// Reads the limits that are still unknown. The pause usually finds none, because the counters are also raised
    /// before it.
    async fn read_limits(&mut self, new: &Gate) -> Result<(), Failure> {
        let mut unknown = Vec::new();
        for (table, counter) in &self.tables {
            if counter.next > SMALLEST_LIMIT && !self.limits.contains_key(table) {
                unknown.push(table.clone());
            }
        }

        let by_schema: Vec<&[TableName]> = unknown.chunk_by(|a, b| a.schema == b.schema).collect();
        for tables in by_schema {
            let names: Vec<String> = tables.iter().map(|table| quote_string(&table.table)).collect();
            let sql = format!(
                "SELECT TABLE_NAME, COLUMN_TYPE FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = {} \
                 AND TABLE_NAME IN ({}) AND EXTRA LIKE '%auto_increment%'",
                quote_string(&tables[0].schema),
                names.join(", ")
            );
            let rows: Vec<(String, String)> = new.pool[0].rows(READ_ACTION, sql).await?;

            let found: BTreeMap<String, u64> =
                rows.iter().map(|(table, ty)| (name_key(new, table), highest_value(ty))).collect();
            for table in tables {
                let limit = found.get(&name_key(new, &table.table)).copied().unwrap_or(u64::MAX);
                self.limits.insert(table.clone(), limit);
            }
        }
        Ok(())
    }

    /// Reads the new side's counters of the tables that may be behind.
    async fn refresh_known(&mut self, new: &Gate) -> Result<(), Failure> {
        let behind: Vec<TableName> = self.behind().into_iter().map(|(table, _)| table).collect();
        let by_schema: Vec<&[TableName]> = behind.chunk_by(|a, b| a.schema == b.schema).collect();
        for tables in by_schema {
            let found = read_tables(new, &new.pool[0], &tables[0].schema, Some(tables)).await?;
            let found: BTreeMap<String, u64> =
                found.iter().map(|(table, next)| (name_key(new, &table.table), *next)).collect();
            for table in tables {
                if let Some(next) = found.get(&name_key(new, &table.table)) {
                    self.known.insert(table.clone(), *next);
                }
            }
        }
        Ok(())
    }
}

/// Returns a table's name in the form in which the gate's server compares it.
fn name_key(gate: &Gate, table: &str) -> String {
    if gate.info.server().folds_names { table.to_lowercase() } else { table.to_owned() }
}

/// Returns the highest counter that suits a `COLUMN_TYPE`, such as `int(10) unsigned`.
fn highest_value(column_type: &str) -> u64 {
    let bits = match column_type.split(['(', ' ']).next() {
        Some("tinyint") => 8,
        Some("smallint") => 16,
        Some("mediumint") => 24,
        Some("int") => 32,
        Some("bigint") => 64,
        _ => return u64::MAX,
    };
    let unsigned = u64::MAX >> (u64::BITS - bits);
    if column_type.contains("unsigned") { unsigned } else { unsigned / 2 }
}

/// Reads the counters of all tables in `schema`, or of the tables in `only`. Tables without a counter are omitted.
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

async fn read_sequence(link: &Link, sequence: &TableName) -> Result<Option<SequenceState>, Failure> {
    let sql = format!("SELECT next_not_cached_value, increment, cycle_count FROM {}", sequence.quoted());
    let rows: Vec<(i128, i128, u64)> = link.rows(&format!("read sequence {sequence}"), sql).await?;
    Ok(rows.first().map(|(next, increment, cycle)| SequenceState { last: next - increment, cycle: *cycle }))
}
