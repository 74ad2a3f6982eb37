//! Random histories in which all shards drop column `x` and add it again. Sources take turns in any order, and crash
//! between executing a statement and recording it. No shard may see old values, lose new ones, or wait forever.
#![cfg(test)]

use std::collections::{BTreeMap, BTreeSet};

use dm_schema::{
    MergeTurn, OtherShard, ShardMerge, ShardMergeState, ShardSourceState, SqlMode, TableDefaults, TableModel,
};
use rand::{RngExt as _, SeedableRng, rngs::StdRng, seq::SliceRandom as _};

const HISTORIES: u64 = 500;
const CRASH_RATE: f64 = 0.2;
const DROP: &str = "ALTER TABLE t DROP x";
const ADD: &str = "ALTER TABLE t ADD x INT";
const BOTH: &str = "ALTER TABLE t DROP x, ADD x INT";

fn parse(create: &str) -> TableModel {
    TableModel::parse_create(create, SqlMode::default(), "d", &TableDefaults::default()).unwrap()
}

fn table_after(sql: &str) -> TableModel {
    parse(&format!("CREATE TABLE t (id INT PRIMARY KEY{})", if sql == DROP { "" } else { ", x INT" }))
}

struct Shard {
    source: usize,
    table: TableModel,
    state: ShardMergeState,
    /// The number of completed statements.
    done: usize,
    /// The sequence number with which the shard has reached its next statement.
    arrival: Option<u64>,
}

impl Shard {
    fn target_column(&self) -> &str {
        self.state.renamed.get("x").map_or("x", String::as_str)
    }
}

struct History {
    script: &'static [&'static str],
    shards: Vec<Shard>,
    /// The target's columns besides the key, each with the shards whose rows have values in it.
    target: BTreeMap<String, BTreeSet<usize>>,
    latest: u64,
    log: Vec<String>,
}

impl History {
    fn describe(&self, other: &Shard, own_source: usize) -> OtherShard {
        let shape = match other.arrival.map(|_| self.script[other.done]) {
            Some(sql) => parse(&other.state.shape_while_waiting(&table_after(sql), sql)),
            None => other.table.with_renamed_columns(&other.state.renamed),
        };
        OtherShard {
            name: format!("source {}", other.source),
            shape: Some(shape),
            is_waiting: other.arrival.is_some(),
            writer_is_informed: self.is_stopped(other.source),
            source: if other.source == own_source {
                ShardSourceState::Same
            } else {
                ShardSourceState::Running
            },
            ..OtherShard::default()
        }
    }

    fn is_stopped(&self, source: usize) -> bool {
        self.shards.iter().any(|shard| shard.source == source && shard.arrival.is_some())
    }

    fn start_merge(&self, n: usize, arrival: u64) -> ShardMerge {
        let own = &self.shards[n];
        let others = self.shards.iter().enumerate().filter(|(i, _)| *i != n);
        let others = others.map(|(_, other)| self.describe(other, own.source)).collect();
        let columns: Vec<_> = self.target.keys().map(|name| format!("`{name}` INT,\n")).collect();
        let create = format!("CREATE TABLE t (\n{}id INT PRIMARY KEY)", columns.concat());
        let created: BTreeSet<_> = self.shards.iter().flat_map(|s| s.state.created_columns.clone()).collect();
        let turn = MergeTurn { arrival, latest: self.latest, created_columns: created.into_iter().collect() };
        ShardMerge::new(parse(&create), &create, others, Vec::new(), own.state.clone())
            .with_turn(turn)
            .with_staging(true)
    }

    fn execute(&mut self, sql: &str) {
        for clause in sql.replace("ALTER TABLE t ", "").replace("COLUMN ", "").replace('`', "").split(", ") {
            let words: Vec<&str> = clause.split(' ').collect();
            let values =
                if words[0] == "ADD" { BTreeSet::new() } else { self.target.remove(words[1]).unwrap() };
            if words[0] != "DROP" {
                assert!(self.target.insert(words[words.len() - 2].to_owned(), values).is_none());
            }
        }
    }

    /// Lets shard `n` reach its next statement or take a turn. Returns whether the statement is completed.
    fn advance(&mut self, n: usize, crashes: bool) -> bool {
        let Shard { source, done, arrival, .. } = self.shards[n];
        let Some(arrival) = arrival else {
            self.latest += 1;
            self.shards[n].arrival = Some(self.latest);
            return false;
        };
        let (sql, mut merge) = (self.script[done], self.start_merge(n, arrival));
        let run = merge.merge_alter(sql);
        let line =
            format!("{source}.{n} #{done}: {run:?}{}", if crashes && run.is_ok() { " crash" } else { "" });
        if run.is_ok() || !self.log.contains(&line) {
            self.log.push(line);
        }
        let Ok(run) = run else { return false };
        run.iter().for_each(|sql| self.execute(sql));
        if crashes {
            return false;
        }
        for shard in self.shards.iter_mut().filter(|shard| shard.source == source) {
            merge.renames().iter().for_each(|(from, to)| shard.state.end_staging(from, to, &shard.table));
        }
        self.shards[n] = Shard {
            source,
            table: table_after(sql),
            state: merge.into_state(),
            done: done + 1,
            arrival: None,
        };
        if sql != DROP {
            let is_new =
                self.target.get_mut(self.shards[n].target_column()).is_some_and(|values| values.insert(n));
            assert!(is_new, "shard {n} has old values: {:#?}", self.log);
        }
        true
    }

    fn check_values(&self) {
        for (n, shard) in self.shards.iter().enumerate() {
            let has_values = self.target.get(shard.target_column()).is_some_and(|values| values.contains(&n));
            let is_writing = shard.table.column("x").is_some() && !self.is_stopped(shard.source);
            assert!(has_values || !is_writing, "shard {n} has lost its values: {:#?}", self.log);
        }
    }
}

/// Runs one history, and returns its log unless all shards have finished and share one column.
fn run(seed: u64, script: &'static [&'static str]) -> Result<(), Vec<String>> {
    let mut random = StdRng::seed_from_u64(seed);
    let (mut shards, mut binlogs) = (Vec::new(), Vec::new());
    for source in 0..random.random_range(1..4) {
        let mut binlog = Vec::new();
        for _ in 0..random.random_range(1..4) {
            binlog.extend(script.iter().map(|_| shards.len()));
            shards.push(Shard {
                source,
                table: table_after(ADD),
                state: ShardMergeState::default(),
                done: 0,
                arrival: None,
            });
        }
        if random.random_bool(0.5) {
            binlog.shuffle(&mut random);
        }
        binlogs.push(binlog);
    }
    let target = BTreeMap::from([("x".to_owned(), (0..shards.len()).collect())]);
    let mut history =
        History { script, shards, target, latest: 0, log: vec![format!("seed {seed}: {script:?}")] };
    for _ in 0..600 {
        let source = random.random_range(0..binlogs.len());
        binlogs[source].pop_if(|n| history.advance(*n, random.random_bool(CRASH_RATE)));
        history.check_values();
        if binlogs.iter().all(Vec::is_empty) && history.target.keys().eq(["x"]) {
            return Ok(());
        }
    }
    Err(history.log)
}

#[test]
fn every_order_ends_with_the_new_values() {
    for seed in 0..HISTORIES {
        assert_eq!(run(seed, &[DROP, ADD]), Ok(()));
        assert_eq!(run(seed, &[BOTH]), Ok(()));
    }
}

/// A shard that gets two rounds ahead of another may need the operator, but the values stay correct.
#[test]
fn a_second_round_never_mixes_values() {
    for script in [&[DROP, ADD, DROP, ADD][..], &[BOTH, BOTH]] {
        let unfinished: u64 = (0..HISTORIES).map(|seed| u64::from(run(seed, script).is_err())).sum();
        assert!(unfinished < HISTORIES / 5, "{script:?}: {unfinished}");
    }
}
