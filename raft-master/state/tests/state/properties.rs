//! Property tests with random logs and random worker conditions.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::{
    raft::{self, Command, Outcome, command::Body, outcome::Result as Res},
    worker::{ErrorOperator, LoadLimit, LogHistory, Stage, SubtaskKey},
};
use dm_state::{
    CLUSTER_VERSION, Condition, Liveness, State, WorkerLiveness, apply, command, decode, encode, next_move,
    plan,
};
use proptest::{prelude::*, sample::subsequence};
use prost::Message;

const WORKERS: [&str; 3] = ["w1", "w2", "w3"];
const SOURCES: [&str; 4] = ["s1", "s2", "s3", "s4"];
const TASKS: [&str; 2] = ["t1", "t2"];

fn worker() -> impl Strategy<Value = String> {
    prop::sample::select(&WORKERS[..]).prop_map(str::to_owned)
}
fn source() -> impl Strategy<Value = String> {
    prop::sample::select(&SOURCES[..]).prop_map(str::to_owned)
}
fn task() -> impl Strategy<Value = String> {
    prop::sample::select(&TASKS[..]).prop_map(str::to_owned)
}
fn sources() -> impl Strategy<Value = Vec<String>> {
    subsequence(SOURCES.map(str::to_owned).to_vec(), 0..=SOURCES.len())
}

fn body() -> impl Strategy<Value = Body> {
    prop_oneof![
        1 => ("[ab]", proptest::sample::select(vec![0, 1, CLUSTER_VERSION])).prop_map(|(cluster_id, cluster_version)| Body::InitCluster(
            raft::InitCluster { cluster_id, cluster_version })),
        4 => (worker(), "[ab]", 0..4u64).prop_map(|(name, address, incarnation)| Body::RegisterWorker(
            raft::RegisterWorker { incarnation: incarnation * 10 + name.as_bytes()[1] as u64 % 10, name, address })),
        2 => (worker(), 1..40u64).prop_map(|(name, incarnation)| Body::WorkerGone(raft::WorkerGone { name, incarnation })),
        1 => (worker(), 0..40u64).prop_map(|(name, incarnation)| Body::RemoveWorker(
            raft::RemoveWorker { name, incarnation })),
        4 => (source(), "[ab]", any::<bool>()).prop_map(|(source_id, config, replaces)|
            Body::PutSource(raft::PutSource { source_id, config, replaces })),
        1 => ("[ab]", "[ab]{0,1}").prop_map(|(name, text)|
            Body::PutDocument(raft::PutDocument { kind: "k".into(), name, text })),
        1 => source().prop_map(|source_id| Body::RemoveSource(raft::RemoveSource { source_id })),
        8 => (source(), worker(), 0..40u64, 0..12u64, prop_oneof![9 => Just(0), 1 => 0..50u64]).prop_map(
            |(source_id, worker, incarnation, expected_epoch, epoch_floor)| Body::Bind(
                raft::Bind { source_id, worker, incarnation, expected_epoch, epoch_floor })),
        1 => (source(), 0..12u64).prop_map(|(source_id, expected_epoch)| Body::Unbind(
            raft::Unbind { source_id, expected_epoch })),
        4 => (task(), "[ab]", sources(), any::<[bool; 3]>()).prop_map(
            |(task, config, sources, [remove_meta, stopped, replaces])| Body::StartTask(
                raft::StartTask { task, config, sources, remove_meta, stopped, replaces, ..Default::default() })),
        3 => (task(), sources(), 0..9i32).prop_map(|(task, sources, stage)| Body::SetStage(
            raft::SetStage { task, sources, stage, ..Default::default() })),
        1 => (task(), sources(), any::<bool>()).prop_map(|(task, sources, forget)| Body::RemoveSubtasks(
            raft::RemoveSubtasks { task, sources, forget })),
        2 => (task(), source(), 0..4i32, 1..4u64, "[x]{0,1}").prop_map(|(task, source_id, kind, pos, sql)| {
            let sqls = if sql.is_empty() { vec![] } else { vec![sql] };
            let operator = ErrorOperator { kind, file: "b.1".into(), pos, sqls, ..Default::default() };
            Body::SetOperator(raft::SetOperator { task, source_id, operator: Some(operator) })
        }),
        1 => (task(), sources(), prop::option::of(0..3u64)).prop_map(|(task, sources, rows)| {
            let limit = rows.map(|rows_per_second| LoadLimit { rows_per_second, bytes_per_second: 0 });
            Body::SetLoadLimit(raft::SetLoadLimit { task, sources, limit })
        }),
        1 => (task(), sources(), 0..9i32, "[ab]{0,1}").prop_map(|(task, sources, stage, start_time)|
            Body::SetValidation(raft::SetValidation { task, sources, stage, start_time, ..Default::default() })),
        1 => (task(), sources(), 0..4i32, 0..4u64).prop_map(|(task, sources, kind, first)| {
            let verdict = dm_proto::worker::RowVerdict { id: 0, kind, first, last: 3 };
            Body::JudgeRows(raft::JudgeRows { task, sources, verdict: Some(verdict) })
        }),
        1 => (task(), source(), 0..9u64).prop_map(|(task, source_id, id)|
            Body::DropVerdicts(raft::DropVerdicts { task, source_id, ids: vec![id] })),
        1 => (task(), sources(), "[ab]{0,1}").prop_map(|(task, sources, binlog)|
            Body::SetCutover(raft::SetCutover { task, sources, binlog, gtid: String::new() })),
        3 => (task(), sources(), 0..3i32, any::<bool>()).prop_map(|(task, sources, mode, automatic)|
            Body::StartDiff(raft::StartDiff { task, sources, mode, automatic, ..Default::default() })),
        2 => (task(), 1..4u64).prop_map(|(task, id)| Body::StopDiff(raft::StopDiff { task, id })),
        2 => (task(), 1..4u64).prop_map(|(task, id)| Body::EndDiff(raft::EndDiff { task, id })),
        1 => (worker(), 0..3u64).prop_map(|(worker, generation)| {
            let seen = LogHistory { generation, ..Default::default() };
            Body::ReportLostEntry(raft::WitnessedEntry { worker, seen: Some(seen) })
        }),
        1 => (task(), source()).prop_map(|(task, source_id)|
            Body::AcceptHistory(raft::AcceptHistory { pause: vec![SubtaskKey { task, source_id }], verdicts: Vec::new() })),
        1 => (task(), source(), 0..7i32).prop_map(|(task, source_id, hold)|
            Body::ResolveHolds(raft::ResolveHolds { verdicts: vec![raft::HoldVerdict { task, source_id, hold }] })),
        1 => task().prop_map(|task| Body::ConfirmCutover(raft::ConfirmCutover { task })),
        1 => ("[ab]", "[ab]").prop_map(|(previous, config)| {
            let file = raft::ReencryptedConfig { previous_hash: dm_state::config_hash(&previous), config };
            Body::Reencrypt(raft::Reencrypt { configs: vec![file] })
        }),
        3 => ("[ab]", "[ab]", subsequence(vec!["a", "b"], 1..=2)).prop_map(|(previous, config, seen)| {
            let file = raft::ReencryptedConfig { previous_hash: dm_state::config_hash(&previous), config };
            let seen = dm_state::LoginFiles(seen.into_iter().map(|text| (text.into(), BTreeSet::new())).collect());
            Body::ChangePassword(raft::ChangePassword { configs: vec![file], files_digest: seen.digest(), ..Default::default() })
        }),
        2 => (prop::collection::btree_map("[a-d]", "[xy]", 0..3), "[a-d]").prop_map(|(keys, caller_key)|
            Body::RevokeKeys(raft::RevokeKeys { keys, caller_key })),
        1 => "[ab]{0,1}".prop_map(|reason| Body::SetRetired(raft::SetRetired { reason })),
        1 => (source(), 0..9i32).prop_map(|(source_id, stage)| Body::SetRelay(raft::SetRelay { source_id, stage })),
        1 => (task(), source(), 0..9u64, 1..4u64).prop_map(|(task, source_id, id, pos)| Body::RemoveOperator(
            raft::RemoveOperator { task, source_id, id, file: "b.1".into(), pos })),
        3 => (task(), source(), 0..3i32, 0..12u64, 0..4u64).prop_map(
            |(task, source_id, meta, epoch, task_revision)| Body::SetMeta(
                raft::SetMeta { task, source_id, meta, epoch, task_revision, adopts: String::new() })),
    ]
}

fn log() -> impl Strategy<Value = Vec<Command>> {
    // Diff ids follow the time, so small times let random commands name an existing diff.
    prop::collection::vec((0..3u64, body()).prop_map(|(at, b)| command(at, b)), 0..120)
}

fn run(state: &mut State, log: &[Command]) -> Vec<Outcome> {
    log.iter().map(|c| apply(state, c).unwrap()).collect()
}

fn epochs(state: &State) -> BTreeMap<String, u64> {
    state.sources.iter().filter_map(|(id, s)| s.binding.as_ref().map(|b| (id.clone(), b.epoch))).collect()
}

fn condition() -> impl Strategy<Value = Condition> {
    prop::sample::select(vec![
        Condition::Unknown,
        Condition::Live,
        Condition::Live,
        Condition::Leaving,
        Condition::Released,
        Condition::Dead,
    ])
}

/// Runs the scheduler until it proposes nothing, and returns the number of rounds. Panics if it does not
/// converge.
fn settle(state: &mut State, liveness: &Liveness) -> usize {
    for round in 0..20 {
        let commands = plan(state, liveness);
        if commands.is_empty() {
            return round;
        }
        for c in commands {
            let outcome = apply(state, &command(0, c.clone())).unwrap();
            assert!(matches!(outcome.result, Some(Res::Done(_))), "{c:?}: {outcome:?}");
        }
    }
    panic!("the scheduler does not converge: {state:?} {liveness:?}");
}

fn liveness_of(state: &State, conditions: &[Condition]) -> Liveness {
    let mut liveness = Liveness::default();
    for ((name, w), c) in state.workers.iter().zip(conditions) {
        liveness.workers.insert(
            name.clone(),
            WorkerLiveness { incarnation: w.incarnation, condition: *c, checkpoint_format: 0 },
        );
    }
    liveness
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    #[test]
    fn same_log_same_state_and_a_snapshot_at_any_index_changes_nothing(log in log(), cut in 0..120usize) {
        let mut one = State::default();
        let outcomes = run(&mut one, &log);
        let cut = cut.min(log.len());
        let mut two = State::default();
        let mut others = run(&mut two, &log[..cut]);
        let mut three = decode(&encode(&two)).unwrap();
        prop_assert_eq!(&two, &three);
        // Commands travel as bytes.
        let bytes: Vec<Vec<u8>> = log[cut..].iter().map(|c| c.encode_to_vec()).collect();
        let rest: Vec<Command> = bytes.iter().map(|b| Command::decode(&b[..]).unwrap()).collect();
        others.extend(run(&mut three, &rest));
        prop_assert_eq!(outcomes, others);
        prop_assert_eq!(encode(&one), encode(&three));
        prop_assert_eq!(dm_state::state_digest(&one, 1), dm_state::state_digest(&three, 1));
    }

    #[test]
    fn epochs_only_grow_and_no_two_bindings_share_one(log in log()) {
        let mut state = State::default();
        let mut greatest: BTreeMap<String, u64> = BTreeMap::new();
        let mut counter = 0;
        for c in &log {
            let before = epochs(&state);
            apply(&mut state, c).unwrap();
            prop_assert!(state.epoch_counter >= counter);
            for (source, epoch) in epochs(&state) {
                if before.get(&source) != Some(&epoch) {
                    prop_assert!(epoch > counter, "a new binding has an epoch above all before it");
                }
                let g = greatest.entry(source).or_default();
                prop_assert!(epoch >= *g);
                *g = epoch;
            }
            counter = state.epoch_counter;
            let all = epochs(&state);
            let distinct: std::collections::BTreeSet<_> = all.values().collect();
            prop_assert_eq!(distinct.len(), all.len());
        }
    }

    #[test]
    fn a_repeated_command_succeeds_and_changes_nothing(log in log()) {
        let mut state = State::default();
        for c in &log {
            let first = apply(&mut state, c).unwrap();
            let after = state.clone();
            let second = apply(&mut state, c).unwrap();
            if matches!(first.result, Some(Res::Done(_))) {
                prop_assert!(matches!(second.result, Some(Res::Done(_))), "{c:?}: {first:?} then {second:?}");
            }
            // A resume may be counted twice; nothing else may change.
            let resumes = match &c.body {
                Some(Body::SetStage(s)) => s.stage == Stage::Running as i32,
                Some(Body::SetRelay(s)) => s.stage == Stage::Running as i32,
                Some(Body::SetOperator(_)) => true,
                _ => false,
            };
            if !resumes {
                prop_assert_eq!(&state, &after);
            }
        }
    }

    #[test]
    fn a_key_stays_revoked_and_one_key_always_remains(log in log()) {
        let mut state = State::default();
        for c in &log {
            let before = state.revoked_keys.clone();
            let outcome = apply(&mut state, c).unwrap();
            prop_assert!(before.iter().all(|(key, entry)| state.revoked_keys.get(key) == Some(entry)));
            prop_assert!(state.revoked_keys.len() < 4, "the last caller has lost its own key");
            if let (Some(Body::RevokeKeys(c)), Some(Res::Done(_))) = (&c.body, outcome.result) {
                prop_assert!(c.keys.keys().all(|key| state.revoked_keys.contains_key(key)));
            }
        }
        prop_assert_eq!(dm_state::recovered(state.clone(), "new").revoked_keys, state.revoked_keys);
    }

    #[test]
    fn a_refusal_changes_nothing(log in log()) {
        let mut state = State::default();
        for c in &log {
            let before = state.clone();
            if matches!(apply(&mut state, c).unwrap().result, Some(Res::Refused(_))) {
                prop_assert_eq!(&state, &before);
            }
        }
    }

    #[test]
    fn the_scheduler_converges_and_binds_sources_without_needless_moves(
        log in log(), conditions in prop::collection::vec(condition(), 3), found in prop::option::of(0..99u64),
    ) {
        let mut state = State::default();
        run(&mut state, &log);
        let mut liveness = liveness_of(&state, &conditions);
        if let (Some(found), Some((id, epoch))) = (found, epochs(&state).iter().next()) {
            liveness.epochs_found.insert(id.clone(), (*epoch, found));
        }
        let before = state.clone();
        settle(&mut state, &liveness);
        let live: Vec<_> = before.workers.iter()
            .filter(|(n, w)| w.incarnation != 0 && liveness.condition(n, w.incarnation) == Condition::Live).collect();
        for (id, source) in &state.sources {
            let old = before.sources[id].binding.as_ref();
            if let Some(b) = old {
                let w = before.workers.get(&b.worker).map_or(0, |w| w.incarnation);
                let c = if w == 0 { Condition::Dead } else { liveness.condition(&b.worker, w) };
                let new = source.binding.as_ref();
                match c {
                    Condition::Live => prop_assert_eq!(&new.unwrap().worker, &b.worker, "sticky"),
                    Condition::Unknown => prop_assert_eq!(new, Some(b), "nobody is declared dead for being unknown"),
                    _ => {}
                }
                if c == Condition::Live && w == b.incarnation
                    && liveness.epochs_found.get(id).is_none_or(|f| f.1 < b.epoch) {
                    prop_assert_eq!(new, Some(b), "no new epoch without need");
                }
                if let Some((_, f)) = liveness.epochs_found.get(id)
                    && c == Condition::Live && w == b.incarnation {
                    prop_assert!(new.unwrap().epoch > *f, "above what was found in the target");
                }
            }
            if !live.is_empty() && old.is_none() {
                // After a restore, a takeover must wait until the source's subtasks are confirmed.
                let is_held = before.is_source_held(id);
                prop_assert_eq!(source.binding.is_some(), !is_held, "an unbound source is bound unless it is held");
            }
        }
        // The scheduler is pure, so it still proposes nothing when it is called again.
        prop_assert!(plan(&state, &liveness).is_empty());
    }

    #[test]
    fn rebalancing_converges_and_moves_no_source_twice(
        on in prop::collection::vec(0..WORKERS.len(), 0..25), receives in any::<[bool; 3]>(), fixed in any::<u32>(),
    ) {
        let mut state = State::default();
        for (i, w) in WORKERS.iter().enumerate() {
            let c = raft::RegisterWorker { name: (*w).into(), address: "a:1".into(), incarnation: i as u64 + 1 };
            apply(&mut state, &command(0, Body::RegisterWorker(c))).unwrap();
        }
        let bind = |state: &mut State, source_id: &String, worker: &str| {
            let expected_epoch = state.binding(source_id).map_or(0, |b| b.epoch);
            let incarnation = state.workers[worker].incarnation;
            let c = raft::Bind { source_id: source_id.clone(), worker: worker.into(), incarnation, expected_epoch, epoch_floor: 0 };
            assert!(matches!(apply(state, &command(0, Body::Bind(c))).unwrap().result, Some(Res::Done(_))));
        };
        let mut stays = BTreeSet::new();
        for (i, worker) in on.iter().enumerate() {
            let source_id = format!("s{i:02}");
            let c = raft::PutSource { source_id: source_id.clone(), ..Default::default() };
            apply(&mut state, &command(0, Body::PutSource(c))).unwrap();
            bind(&mut state, &source_id, WORKERS[*worker]);
            if fixed & (1 << i) != 0 && i % 3 == 0 {
                stays.insert(source_id);
            }
        }
        let receivers: BTreeSet<String> =
            WORKERS.iter().zip(receives).filter(|(_, r)| *r).map(|(w, _)| (*w).to_owned()).collect();
        let mut moved = BTreeSet::new();
        while let Some(next) = next_move(&state, &receivers, &stays) {
            prop_assert!(receivers.contains(&next.to) && !stays.contains(&next.source_id));
            prop_assert_eq!(&state.binding(&next.source_id).unwrap().worker, &next.from);
            prop_assert!(moved.insert(next.source_id.clone()), "{next:?} again");
            bind(&mut state, &next.source_id, &next.to);
        }
        let count = |w: &str| state.sources_of(w).count();
        for from in WORKERS.iter().filter(|w| state.sources_of(w).any(|(id, _)| !stays.contains(id))) {
            for to in &receivers {
                prop_assert!(count(from) <= count(to) + 1, "{from} has {}, {to} {}", count(from), count(to));
            }
        }
    }

    #[test]
    fn a_dead_workers_sources_spread_over_the_least_loaded(n in 1..30usize) {
        let mut state = State::default();
        for (i, w) in WORKERS.iter().enumerate() {
            let c = raft::RegisterWorker { name: (*w).into(), address: "a:1".into(), incarnation: i as u64 + 1 };
            apply(&mut state, &command(0, Body::RegisterWorker(c))).unwrap();
        }
        for i in 0..n {
            let c = raft::PutSource { source_id: format!("s{i:02}"), config: String::new(), ..Default::default() };
            apply(&mut state, &command(0, Body::PutSource(c))).unwrap();
        }
        let all_live = liveness_of(&state, &[Condition::Live; 3]);
        settle(&mut state, &all_live);
        let kept = state.clone();
        let first_dead = liveness_of(&state, &[Condition::Dead, Condition::Live, Condition::Live]);
        settle(&mut state, &first_dead);
        let count = |w: &str| state.sources_of(w).count();
        prop_assert_eq!(count("w1"), 0);
        prop_assert!(count("w2").abs_diff(count("w3")) <= 1);
        for w in ["w2", "w3"] {
            for (id, s) in kept.sources_of(w) {
                prop_assert_eq!(&state.sources[id], s, "sources of live workers do not move");
            }
        }
    }
}
