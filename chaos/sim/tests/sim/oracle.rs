//! The invariants that must hold after every step and at the end of a run.
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use dm_consensus::MemoryLog;
use dm_master::alarms::active_alarm;
use dm_target::ExecutedSet;

use crate::{
    processes::MasterHandle,
    source::sources,
    target_server::{Row, Value, database, number},
};

#[derive(Default)]
pub struct Oracle {
    /// The leader of each term.
    leaders: BTreeMap<u64, String>,
    /// The checksum of the state at each log index, and the first master that reached it.
    states: BTreeMap<u64, (u32, String)>,
    /// Each master's last observed term, leadership and applied index.
    seen: BTreeMap<String, (u64, bool, u64)>,
    /// By (index, term), each log entry's checksum and the term of its predecessor, if known.
    entries: BTreeMap<(u64, u64), (u32, Option<u64>)>,
    /// Term and revision that each worker has obeyed.
    authority: BTreeMap<String, (u64, u64)>,
    /// A hash of all observations in order. Identical runs have identical traces.
    trace: crc32fast::Hasher,
    steps: u64,
    commits: u64,
    epochs: u64,
    /// How often the cluster has survived a failure that its status promised to tolerate.
    pub promises_kept: u64,
    /// Set by an incident that loses entries or replaces the cluster. The target's invariants still hold.
    pub history_is_broken: bool,
}

impl Oracle {
    fn trace(&mut self, numbers: &[u64]) {
        for number in numbers {
            self.trace.update(&number.to_be_bytes());
        }
    }

    pub fn summary(&self) -> String {
        let builds = crate::extra_connections::extra_connections().builds;
        let reads = crate::extra_connections::extra_connections().reads;
        format!(
            "trace {:08x}, {} terms, {} epochs, {} log entries, {} commits on the target, {} transactions, {} builds, {} reads, {} promises kept",
            self.trace.clone().finalize(),
            self.leaders.len(),
            self.epochs,
            self.entries.len(),
            self.commits,
            sources().committed.values().map(Vec::len).sum::<usize>(),
            builds,
            reads,
            self.promises_kept,
        )
    }

    /// Fails if another master has been the leader of `term`.
    fn record_leader(&mut self, term: u64, name: &str) -> Result<(), String> {
        let first = self.leaders.entry(term).or_insert_with(|| name.to_owned());
        if first != name {
            return Err(format!("both {first} and {name} lead in term {term}"));
        }
        Ok(())
    }

    /// Checks after a step that no master has exited, each term has one leader, states match at equal log
    /// indexes, and the target has recorded no violation.
    pub fn check_step(
        &mut self,
        now: u64,
        masters: &[String],
        handles: &[MasterHandle],
    ) -> Result<(), String> {
        self.steps += 1;
        for (at, (name, handle)) in masters.iter().zip(handles).enumerate() {
            if let Some(ended) = handle.exit_reason.lock().take() {
                return Err(ended);
            }
            let Some(node) = handle.node() else { continue };
            if self.history_is_broken {
                continue;
            }
            let mismatch = node.masters.lock().mismatch_error(node.consensus.node_id());
            if let Some(alarm) = node.state(|state, _| active_alarm(state)).or(mismatch) {
                return Err(format!("{name} has raised a false alarm: {}", alarm.message));
            }
            let leadership = node.consensus.leadership().borrow().clone();
            let applied = *node.consensus.applied().borrow();
            let observed = (leadership.term, leadership.is_leader, applied);
            if self.seen.get(name) == Some(&observed) {
                continue;
            }
            self.seen.insert(name.clone(), observed);
            self.trace(&[now, at as u64, observed.0, observed.1.into(), observed.2]);
            if leadership.is_leader {
                self.record_leader(leadership.term, name)?;
            }
            let (index, epoch, crc) = node.state(|state, index| {
                (index, state.epoch_counter, crc32fast::hash(&dm_state::encode(state)))
            });
            self.epochs = self.epochs.max(epoch);
            let (known, by) = self.states.entry(index).or_insert_with(|| (crc, name.clone()));
            if *known != crc {
                return Err(format!("{by} and {name} have different states at index {index}"));
            }
        }
        let (commits, violation) = {
            let database = database();
            (database.commits, database.violations.first().cloned())
        };
        if commits != self.commits {
            self.commits = commits;
            self.trace(&[now, commits]);
        }
        match violation {
            Some(violation) => Err(violation),
            None if self.steps.is_multiple_of(50) => self.check_exactly_once(),
            None => Ok(()),
        }
    }

    /// Checks that no transaction was applied twice, and that every transaction in an executed set has its
    /// row on the target.
    fn check_exactly_once(&self) -> Result<(), String> {
        let database = database();
        let mut applied: BTreeSet<(i128, &[u8])> = BTreeSet::new();
        for row in database.tables.committed("db.ledger") {
            let Some(Value::Text(source)) = row.get("source") else { continue };
            if !applied.insert((number(row, "n"), source)) {
                let source = String::from_utf8_lossy(source).into_owned();
                return Err(format!("transaction {} of {source} was applied twice", number(row, "n")));
            }
        }
        let intents = crate::ddl::open_intents(&database);
        for (source, txns) in &sources().txn_ids {
            let name = source.clone().into_bytes();
            let without_row: Vec<_> =
                (1..).zip(txns).filter(|(n, _)| !applied.contains(&(*n, name.as_slice()))).collect();
            let of_source = |row: &&Row| row.get("source_id") == Some(&Value::Text(name.clone()));
            let tables = &database.tables;
            let sets =
                ["dm_meta.t_lane", "dm_meta.t_checkpoint"].into_iter().flat_map(|t| tables.committed(t));
            for text in sets.filter(of_source).flat_map(|row| ["low", "done", "executed"].map(|c| row.get(c)))
            {
                let Some(Value::Text(text)) = text else { continue };
                let text = String::from_utf8_lossy(text);
                let text = text.split('|').next().unwrap_or_default();
                if text.is_empty() {
                    continue;
                }
                let set = ExecutedSet::parse(text).map_err(|e| format!("an unreadable set: {e}"))?;
                // A takeover would decide on such a statement from definitions that later changes may have altered.
                if let Some(txn) = intents.iter().find(|txn| set.contains_text(txn)) {
                    return Err(format!("transaction {txn} counts as applied and still has its intent"));
                }
                if let Some((n, _)) = without_row.iter().find(|(_, txn)| set.contains(txn)) {
                    return Err(format!("transaction {n} of {source} counts as applied and has no row"));
                }
            }
        }
        Ok(())
    }

    /// Checks that the masters' durable logs match, and that no worker's stored term and revision have
    /// decreased.
    pub fn check_durable_state(&mut self, logs: &[MemoryLog], dir: &Path) -> Result<(), String> {
        if self.history_is_broken {
            return Ok(());
        }
        for log in logs {
            let mut before: Option<(u64, u64)> = None;
            for (index, term, crc) in log.durable() {
                let predecessor = before.filter(|(i, _)| i + 1 == index).map(|(_, t)| t);
                let known = self.entries.entry((index, term)).or_insert((crc, predecessor));
                let other = known.1.is_some() && predecessor.is_some() && known.1 != predecessor;
                if known.0 != crc || other {
                    return Err(format!("two logs differ at or before entry {index} of term {term}"));
                }
                known.1 = known.1.or(predecessor);
                before = Some((index, term));
            }
        }
        for worker in ["w1", "w2", "w3"] {
            let Ok(text) = std::fs::read(dir.join(worker).join("authority.json")) else { continue };
            let Ok(seen) = serde_json::from_slice::<serde_json::Value>(&text) else { continue };
            let field = |name: &str| seen.get(name).and_then(serde_json::Value::as_u64).unwrap_or(0);
            let now = (field("term"), field("revision"));
            let before = self.authority.insert(worker.to_owned(), now).unwrap_or_default();
            if now < before {
                return Err(format!(
                    "{worker} obeyed term {} revision {} and then {now:?}",
                    before.0, before.1
                ));
            }
        }
        Ok(())
    }

    /// Checks that every transaction was applied once and in order, and that the leader knows every
    /// `acknowledged` source.
    pub fn check_final_state(&self, acknowledged: &[String], handles: &[MasterHandle]) -> Result<(), String> {
        let committed = sources().committed.clone();
        let database = database();
        for (source, keys) in &committed {
            let of_source = |row: &&Row| row.get("source") == Some(&Value::Text(source.clone().into_bytes()));
            let rows = database.tables.committed("db.ledger").filter(of_source);
            let mut found: Vec<i128> = rows.map(|row| number(row, "n")).collect();
            found.sort_unstable();
            let expected: Vec<i128> = (1..=keys.len() as i128).collect();
            if found != expected {
                let missing = expected.iter().find(|n| !found.contains(n));
                return Err(format!(
                    "stuck: {} of {} transactions of {source} are applied long after the last fault; the first missing is {missing:?}",
                    found.len(),
                    expected.len()
                ));
            }
            for row in database.tables.committed("db.hot").filter(of_source) {
                let key = number(row, "k");
                let last =
                    keys.iter().rposition(|k| k.map(i128::from) == Some(key)).map_or(0, |at| at as i128 + 1);
                if number(row, "n") != last {
                    return Err(format!("hot row {key} of {source} is at {}, not {last}", number(row, "n")));
                }
            }
        }
        let leader = handles.iter().filter_map(MasterHandle::node).find(|node| node.leader().is_some());
        let leader = leader.ok_or("the cluster has no leader at the end")?;
        let lost = leader
            .state(|state, _| acknowledged.iter().find(|name| !state.sources.contains_key(*name)).cloned());
        match lost {
            Some(name) => Err(format!("the acknowledged source {name} is gone")),
            None => Ok(()),
        }
    }
}

/// No simulated run reaches this violation, because an assertion in openraft stops the second leader first.
#[test]
fn a_second_leader_of_a_term_is_a_violation() {
    let mut oracle = Oracle::default();
    for (term, name) in [(1, "m1"), (1, "m1"), (2, "m2")] {
        assert_eq!(oracle.record_leader(term, name), Ok(()));
    }
    assert_eq!(oracle.record_leader(1, "m2"), Err("both m1 and m2 lead in term 1".to_owned()));
}
