//! Simulates the load in rounds, with a negative control for each safeguard.
//!
//! The ranges, the key comparison, the routing of changes, the window and the order of tables are the worker's own code.
//! The servers and the sequence of a round's steps are a model, in which the source may commit between any two steps.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::config::SourceConfig;
use dm_schema::TableName;
use dm_target::{Batch, ChunkMark};
use dm_worker_core::tables::parse_definition;
use dm_worker_db::connection::SharedConnection;
use dm_worker_load::protocol::{Candidate, ChangedKeys, Ranges, ReadMethod, TableWindow, ready_groups};
use dm_worker_scan::{KeyBound, KeyComparer, SplitKey, TableGraph};
use rand::{RngExt, SeedableRng, rngs::StdRng};

const SEEDS: u64 = 2000;
const KEYS: u64 = 12;
const PARENT: usize = 0;
const CHILD: usize = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Safeguard {
    WaitUntilVisible,
    SkipWindowKeys,
    WriteWindowImages,
    SpoilOnCascade,
    CheckForDdl,
    StoreCheckpoint,
    CommitKeyWithRows,
    ConvertKeyMoves,
    ParentsFirst,
    BlockStream,
    CopyOpenEnd,
    ApplyDeferred,
    CompleteAfterDeferred,
    WaitForCascade,
}

/// The value of each key, in both tables. A child row cascades from the parent row whose key is its value modulo `KEYS`.
type Tables = [BTreeMap<u64, u64>; 2];

#[derive(Clone, Copy)]
enum Event {
    Row {
        table: usize,
        before: Option<u64>,
        after: Option<(u64, u64)>,
    },
    /// An instant ALTER TABLE, which changes the parent's rows even in open snapshots.
    Alter,
}

/// Applies an event. Returns `None` for a missing row or a duplicate key.
fn apply(tables: &mut Tables, event: Event, cascades: bool) -> Option<()> {
    let Event::Row { table, before, after } = event else {
        tables[PARENT].values_mut().for_each(|value| *value += 1);
        return Some(());
    };
    if let Some(key) = before {
        tables[table].remove(&key)?;
        if cascades {
            tables[CHILD].retain(|_, value| *value % KEYS != key);
        }
    }
    after.is_none_or(|(key, value)| tables[table].insert(key, value).is_none()).then_some(())
}

fn cascades(event: Event) -> bool {
    matches!(event, Event::Row { table: PARENT, after: None, .. })
}

fn bound(key: u64) -> KeyBound {
    KeyBound(vec![key.to_string()])
}

fn number(bound: Option<&KeyBound>) -> Option<u64> {
    bound.map(|bound| bound.0[0].parse().unwrap())
}

fn name(table: usize) -> TableName {
    TableName::new("d", table.to_string())
}

struct World<'a> {
    random: StdRng,
    disabled: Option<Safeguard>,
    comparer: &'a KeyComparer,
    key: &'a SplitKey,
    binlog: Vec<Event>,
    /// The source after each prefix of the binlog, and the prefix that a new snapshot sees.
    states: Vec<Tables>,
    visible: usize,
    holds_metadata_locks: bool,
    /// The durable state: the rows, the ranges, the checkpoint and the events in the lanes' records.
    target: Tables,
    ranges: [Ranges; 2],
    checkpoint: usize,
    written: BTreeSet<usize>,
    position: usize,
}

impl World<'_> {
    fn has(&self, safeguard: Safeguard) -> bool {
        self.disabled != Some(safeguard)
    }

    /// Lets the application commit. MySQL logs a transaction before it is visible, which also models late XA commits.
    fn pass_time(&mut self) {
        while self.random.random_ratio(3, 5) {
            let before = self.random.random_ratio(2, 3).then(|| self.random.random_range(0..KEYS));
            let key =
                before.filter(|_| self.random.random()).unwrap_or_else(|| self.random.random_range(0..KEYS));
            let after = (before.is_none() || self.random.random_ratio(3, 4))
                .then(|| (key, self.random.random_range(0..1000)));
            let is_ddl = !self.holds_metadata_locks && self.random.random_ratio(1, 20);
            let event = if is_ddl {
                Event::Alter
            } else {
                Event::Row { table: self.random.random_range(0..2), before, after }
            };
            let mut state = self.states[self.binlog.len()].clone();
            if apply(&mut state, event, cascades(event)).is_some() {
                self.binlog.push(event);
                self.states.push(state);
            }
        }
        self.visible = self.random.random_range(self.visible..=self.binlog.len());
    }

    async fn is_copied(&self, table: usize, key: Option<u64>) -> bool {
        let Some(key) = key else { return false };
        let coverage = self.ranges[table].coverage();
        coverage.is_copied(self.comparer.ranks(self.key, &[&bound(key)], &coverage.edges).await.unwrap()[0])
    }

    /// Advances the stream to `end`, and returns the changes of uncopied rows.
    async fn stream(&mut self, end: usize) -> Option<[TableWindow; 2]> {
        let mut windows = [TableWindow::default(), TableWindow::default()];
        for at in std::mem::replace(&mut self.position, end)..end {
            let logged = self.binlog[at];
            let mut event = logged;
            if let Event::Row { table, before, after } = logged {
                let new_key = after.map(|(key, _)| key);
                let has_before = self.is_copied(table, before).await;
                let deciding_key = if self.has(Safeguard::ConvertKeyMoves) {
                    new_key
                } else {
                    new_key.and(before.or(new_key))
                };
                let keys = ChangedKeys {
                    before: before.map(bound),
                    after: new_key.map(bound),
                    is_insertable: true,
                    is_replayable: true,
                };
                let routing = keys.route(has_before, self.is_copied(table, deciding_key).await, true)?;
                if let Some(key) = routing.window_before {
                    windows[table].record((key, None));
                }
                if let Some((key, row)) = routing.window_after.zip(after) {
                    let mut insert = Batch::new();
                    insert.tokens = vec![row.0, row.1];
                    windows[table].record((key, Some(insert)));
                }
                if cascades(logged) && self.has(Safeguard::SpoilOnCascade) {
                    windows[CHILD].spoil();
                }
                if !routing.has_before && !routing.needs_after {
                    continue;
                }
                event = Event::Row {
                    table,
                    before: before.filter(|_| routing.has_before),
                    after: after.filter(|_| routing.needs_after),
                };
            }
            if self.written.insert(at) {
                apply(&mut self.target, event, cascades(logged))?;
            }
        }
        Some(windows)
    }

    fn choose_table(&mut self) -> Option<usize> {
        let candidate = |table| Candidate {
            source: name(table),
            target: name(table),
            method: ReadMethod::Ranges,
            bytes: 0,
            is_urgent: false,
            restarts: 0,
        };
        let incomplete: Vec<Candidate> =
            (0..2).filter(|table| !self.ranges[*table].is_complete()).map(candidate).collect();
        let (child, parent) = (name(CHILD), name(PARENT));
        let ready = ready_groups(
            &incomplete,
            &TableGraph::new(self.has(Safeguard::ParentsFirst).then_some((&child, &parent)).into_iter()),
        );
        ready.get(self.random.random_range(0..ready.len().max(1)))?.tables[0].source.table.parse().ok()
    }

    /// Splits off the range above the highest visible key, and continues from the compacted records.
    fn split_and_store(&mut self, table: usize) -> Option<()> {
        let copies_open_end = self.has(Safeguard::CopyOpenEnd);
        let ranges = &mut self.ranges[table];
        let lower =
            ranges.chunks.last().filter(|last| last.upper.is_none()).map(|last| number(last.lower.as_ref()));
        let highest = self.states[self.visible][table].keys().last().copied();
        if ranges.is_started && lower.is_some_and(|lower| lower < highest) {
            ranges.split_tail(Vec::from_iter(highest.map(bound)));
            // The window may have a row above the highest key.
            if !copies_open_end {
                ranges.chunks.pop();
            }
        }
        let records = ranges.compact(&name(table), 0);
        let stored = Ranges::from_records(0, &records)?;
        assert_eq!(
            (&stored.chunks, stored.rows, stored.is_started),
            (&ranges.chunks, ranges.rows, ranges.is_started)
        );
        assert!(
            Ranges::from_records(0, &records[..records.len() - 1]).is_none(),
            "a lost record is not noticed"
        );
        *ranges = stored;
        Some(())
    }

    /// Reloads the child from one snapshot, while the stream defers its changes. Returns whether the copy is complete.
    async fn reload_child(&mut self) -> Option<bool> {
        self.target[CHILD].clear();
        self.ranges[CHILD] = Ranges::new(0);
        self.stream(self.binlog.len()).await?;
        let mut deferred = Vec::new();
        for row in self.states[self.position][CHILD].clone() {
            self.pass_time();
            while let Some(&event) = self.binlog.get(self.position)
                && !(cascades(event) && self.has(Safeguard::WaitForCascade))
            {
                deferred.extend(matches!(event, Event::Row { table: CHILD, .. }).then_some(event));
                self.stream(self.position + 1).await?;
            }
            apply(&mut self.target, Event::Row { table: CHILD, before: None, after: Some(row) }, false)?;
        }
        self.ranges[CHILD] = Ranges::default();
        // A crash loses the buffer, and the stream does not return to its changes.
        if self.random.random_ratio(1, 3) {
            return Some(!self.has(Safeguard::CompleteAfterDeferred));
        }
        if self.has(Safeguard::ApplyDeferred) {
            deferred.into_iter().try_for_each(|event| apply(&mut self.target, event, false))?;
        }
        Some(true)
    }

    async fn run_round(&mut self, table: usize) -> Option<()> {
        self.holds_metadata_locks = false;
        self.pass_time();
        self.stream(self.binlog.len()).await?;
        while self.visible < self.position && self.has(Safeguard::WaitUntilVisible) {
            self.pass_time();
        }
        self.split_and_store(table)?;
        // Each chunk has a reader with its own snapshot.
        let chunks = self.ranges[table].chunks.clone();
        let snapshots: Vec<usize> = chunks
            .iter()
            .map(|_| {
                self.pass_time();
                self.visible
            })
            .collect();
        let upper = self.binlog.len();
        self.pass_time();
        self.holds_metadata_locks = true;
        let alters = |events: &[Event]| {
            events.iter().filter(|event| matches!(event, Event::Alter) && table == PARENT).count() as u64
        };
        if alters(&self.binlog[self.position..]) > 0 && self.has(Safeguard::CheckForDdl) {
            return Some(());
        }
        let window = std::mem::take(&mut self.stream(upper).await?[table]);
        if self.has(Safeguard::StoreCheckpoint) {
            self.checkpoint = upper;
        }
        if window.is_spoiled {
            return Some(());
        }
        let uppers: Vec<KeyBound> = chunks.iter().filter_map(|chunk| chunk.upper.clone()).collect();
        let windows = window.divide(self.comparer, self.key, &uppers).await.unwrap();
        for ((chunk, snapshot), window) in chunks.iter().zip(snapshots).zip(windows) {
            let is_in_chunk = |key: u64| {
                number(chunk.lower.as_ref()) < Some(key)
                    && number(chunk.upper.as_ref()).is_none_or(|upper| key <= upper)
            };
            let shift = alters(&self.binlog[snapshot..]);
            let rows = self.states[snapshot][table]
                .iter()
                .filter(|(key, _)| is_in_chunk(**key))
                .map(|(key, value)| Some((*key, value + shift)));
            // Each row is a batch, and an empty batch completes the chunk.
            for row in Vec::from_iter(rows.chain([None])) {
                self.pass_time();
                if !self.has(Safeguard::BlockStream) {
                    self.stream(self.binlog.len()).await?;
                }
                let last_key = row.map(|(key, _)| bound(key));
                let images = window.take_up_to(self.comparer, self.key, last_key.as_ref()).await.unwrap();
                let images = images
                    .iter()
                    .map(|insert| (insert.tokens[0], insert.tokens[1]))
                    .filter(|_| self.has(Safeguard::WriteWindowImages));
                let read = row.filter(|(key, _)| {
                    !window.keys.contains(&bound(*key)) || !self.has(Safeguard::SkipWindowKeys)
                });
                for row in Vec::from_iter(images.chain(read)) {
                    apply(&mut self.target, Event::Row { table, before: None, after: Some(row) }, false)?;
                }
                let crashes = self.random.random_ratio(1, 8);
                if !crashes || self.has(Safeguard::CommitKeyWithRows) {
                    self.ranges[table].advance(
                        &ChunkMark { chunk: chunk.id, batch_index: 0, last: row.is_none(), rows: 1 },
                        last_key,
                    );
                }
                if crashes {
                    self.position = self.checkpoint;
                    return Some(());
                }
                if self.random.random_ratio(1, 3) {
                    break;
                }
            }
        }
        Some(())
    }

    /// Loads both tables, and reloads one. Returns `None` if the target rejects a write, or ends up different.
    async fn load(&mut self) -> Option<()> {
        while let Some(table) = self.choose_table() {
            self.run_round(table).await?;
        }
        self.check_equal().await?;
        while !self.reload_child().await? {}
        self.check_equal().await
    }

    async fn check_equal(&mut self) -> Option<()> {
        self.stream(self.binlog.len()).await?;
        (self.target == self.states[self.binlog.len()]).then_some(())
    }
}

/// Returns the first seed whose load goes wrong.
async fn first_violation(disabled: Option<Safeguard>) -> Option<u64> {
    // Integer keys are compared without the source.
    let source =
        SourceConfig::parse("{source-id: s, from: {host: source.invalid, port: 1, user: u}}").unwrap();
    let comparer = &KeyComparer::new(SharedConnection::new(source.from));
    let key =
        &SplitKey::choose(&parse_definition("CREATE TABLE t (k INT PRIMARY KEY)", &name(PARENT)).unwrap())
            .unwrap();
    let rows: BTreeMap<u64, u64> = (0..KEYS).step_by(2).map(|key| (key, key)).collect();
    let mut ranges = Ranges::new(0);
    ranges.split_tail(vec![bound(4), bound(9)]);
    for seed in 0..SEEDS {
        let mut world = World {
            random: StdRng::seed_from_u64(seed),
            disabled,
            comparer,
            key,
            binlog: Vec::new(),
            states: vec![[rows.clone(), rows.clone()]],
            visible: 0,
            holds_metadata_locks: false,
            target: Tables::default(),
            ranges: [ranges.clone(), ranges.clone()],
            checkpoint: 0,
            written: BTreeSet::new(),
            position: 0,
        };
        if world.load().await.is_none() {
            return Some(seed);
        }
    }
    None
}

#[tokio::test]
async fn the_target_ends_equal_despite_changes_and_crashes() {
    assert_eq!(first_violation(None).await, None);
}

#[tokio::test]
async fn each_safeguard_is_necessary() {
    use Safeguard::*;
    for safeguard in [
        WaitUntilVisible,
        SkipWindowKeys,
        WriteWindowImages,
        SpoilOnCascade,
        CheckForDdl,
        StoreCheckpoint,
        CommitKeyWithRows,
        ConvertKeyMoves,
        ParentsFirst,
        BlockStream,
        CopyOpenEnd,
        ApplyDeferred,
        CompleteAfterDeferred,
        WaitForCascade,
    ] {
        assert!(first_violation(Some(safeguard)).await.is_some(), "no load fails without {safeguard:?}");
    }
}
