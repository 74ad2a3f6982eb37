//! Tests that one source at a time has the turn to alter a merged table, and that no waiting source is
//! overlooked.
use std::collections::BTreeMap;

use dm_proto::{
    raft::{self, SetShards, ShardWord, UnlockShards, command::Body, outcome::Result as Res},
    worker::{ShardDdl, ShardReport, ShardTable, ShardVerdict},
};
use dm_state::{
    CLUSTER_VERSION, State, apply, command, decode, encode, shard_locks, shard_order, waiting_tables,
};
use proptest::prelude::*;

const SOURCES: [&str; 3] = ["s1", "s2", "s3"];

fn run(state: &mut State, body: Body) -> bool {
    let outcome = apply(state, &command(0, body)).unwrap();
    matches!(outcome.result, Some(Res::Done(_)))
}

fn state_with_task(sources: &[&str]) -> State {
    let mut state = State { cluster_version: CLUSTER_VERSION, ..State::default() };
    let worker = raft::RegisterWorker { name: "w".into(), address: "a:1".into(), incarnation: 5 };
    assert!(run(&mut state, Body::RegisterWorker(worker)));
    for source in sources {
        let put = raft::PutSource { source_id: (*source).into(), ..Default::default() };
        assert!(run(&mut state, Body::PutSource(put)));
        let bind = raft::Bind {
            source_id: (*source).into(),
            worker: "w".into(),
            incarnation: 5,
            ..Default::default()
        };
        assert!(run(&mut state, Body::Bind(bind)));
    }
    let sources = sources.iter().map(|s| (*s).to_owned()).collect();
    assert!(run(
        &mut state,
        Body::StartTask(raft::StartTask { task: "t".into(), sources, ..Default::default() })
    ));
    state
}

fn table(table: &str, shape: u32) -> ShardTable {
    ShardTable {
        schema: "d".into(),
        table: table.into(),
        target_schema: "D".into(),
        target_table: "all".into(),
        shape,
        ..Default::default()
    }
}

fn ddl(txn: &str, table: &str, waits: bool) -> ShardDdl {
    ShardDdl {
        transaction: txn.into(),
        round: 1,
        schema: "d".into(),
        table: table.into(),
        target_schema: "d".into(),
        target_table: "all".into(),
        ddl: "ALTER".into(),
        shape: "new".into(),
        waits,
        reason: if waits { "of the others".into() } else { String::new() },
        pause_round: 0,
    }
}

/// Applies a source's report of two tables with the given definitions, and returns whether it was accepted.
fn report_shapes(state: &mut State, source: &str, shapes: [&str; 2], ddl: Option<ShardDdl>) -> bool {
    let report = ShardReport {
        digest: 1 + shapes.concat().len() as u64,
        whole: true,
        texts: shapes.map(str::to_owned).to_vec(),
        tables: vec![table("a", 1), table("b", 2)],
        ddl,
        pauses: Vec::new(),
    };
    apply_report(state, source, report)
}

fn apply_report(state: &mut State, source: &str, report: ShardReport) -> bool {
    let epoch = state.sources[source].binding.as_ref().unwrap().epoch;
    let task_revision = state.tasks["t"].subtasks[source].revision;
    let set =
        SetShards { task: "t".into(), source_id: source.into(), epoch, task_revision, report: Some(report) };
    run(state, Body::SetShards(set))
}

fn granted(state: &State) -> Vec<&'static str> {
    let has = |source: &str| shard_order(state, "t", source).and_then(|o| o.turn).is_some_and(|t| t.granted);
    SOURCES.into_iter().filter(|source| has(source)).collect()
}

#[test]
fn the_first_source_gets_the_turn_and_sees_the_current_definitions() {
    let mut state = state_with_task(&["s1", "s2"]);
    assert!(shard_order(&state, "t", "s1").is_none());
    assert!(report_shapes(&mut state, "s2", ["old", "old"], Some(ddl("2:1", "b", false))));
    assert_eq!(granted(&state), ["s2"]);
    let unknown = shard_order(&state, "t", "s2").unwrap().turn.unwrap().others;
    assert!(unknown.iter().any(|g| g.source_id == "s1" && g.tables.is_empty() && g.shape.is_empty()));
    assert!(report_shapes(&mut state, "s1", ["old", "old"], Some(ddl("1:1", "a", false))));
    assert_eq!(granted(&state), ["s2"], "one at a time");
    // s2 finishes and reports its new definition.
    assert!(report_shapes(&mut state, "s2", ["old", "new"], None));
    assert_eq!(granted(&state), ["s1"]);
    let others = shard_order(&state, "t", "s1").unwrap().turn.unwrap().others;
    let found: Vec<_> = others.iter().map(|g| (&*g.source_id, &*g.tables[0], &*g.shape, g.stopped)).collect();
    let wanted =
        [("s1", "`d`.`b`", "old", true), ("s2", "`d`.`b`", "new", false), ("s2", "`d`.`a`", "old", false)];
    assert_eq!(found, wanted);
    let lock = shard_locks(&state, "").remove(0);
    assert_eq!((lock.id(), lock.owner.source_id.as_str()), ("t-`D`.`all`".to_owned(), "s1"));
    assert_eq!((lock.synced.len(), lock.unsynced.len(), lock.at_ddl.len()), (2, 2, 1));
    // A shard that is blocked at a DDL counts with its definition after that DDL.
    assert!(report_shapes(&mut state, "s1", ["old", "old"], Some(ddl("1:1", "a", true))));
    assert!(report_shapes(&mut state, "s2", ["old", "new"], Some(ddl("2:2", "a", false))));
    assert_eq!(granted(&state), ["s2"]);
    let others = shard_order(&state, "t", "s2").unwrap().turn.unwrap().others;
    let blocked = others.iter().find(|g| g.at_ddl).unwrap();
    assert_eq!((&*blocked.source_id, &*blocked.shape, blocked.stopped), ("s1", "new", true));
}

/// A column may be dropped and added again. A shard that reached its DDL before that has seen the previous
/// column.
#[test]
fn a_confirmation_counts_only_for_the_pause_that_was_requested() {
    let mut state = state_with_task(&["s1", "s2"]);
    let order = |state: &State, source: &str| shard_order(state, "t", source).unwrap();
    let is_confirmed =
        |state: &State| order(state, "s1").turn.unwrap().others.iter().any(|group| group.paused);
    let request = |txn, pause_round| Some(ShardDdl { pause_round, ..ddl(txn, "a", false) });
    assert!(report_shapes(&mut state, "s2", ["new", "new"], None));
    assert!(report_shapes(&mut state, "s1", ["old", "new"], request("1:1", 1)));
    let pauses = order(&state, "s2").pauses;
    assert!(pauses.len() == 1 && order(&state, "s1").pauses.is_empty() && !is_confirmed(&state));

    let tables = vec![table("a", 1)];
    let report =
        ShardReport { digest: 99, whole: true, texts: vec!["new".into()], tables, ddl: None, pauses };
    assert!(apply_report(&mut state, "s2", report));
    assert!(is_confirmed(&state) && is_confirmed(&decode(&encode(&state)).unwrap()));
    for later in [request("1:1", 2), request("1:2", 1)] {
        assert!(report_shapes(&mut state, "s1", ["old", "new"], later));
        assert!(!is_confirmed(&state));
    }
    assert!(report_shapes(&mut state, "s1", ["new", "new"], None));
    assert!(order(&state, "s2").pauses.is_empty());
}

#[test]
fn serials_show_whether_a_ddl_predates_a_column() {
    let mut state = state_with_task(&["s1", "s2"]);
    let turn = |state: &State, source: &str| shard_order(state, "t", source).unwrap().turn.unwrap();
    assert!(report_shapes(&mut state, "s1", ["old", "old"], Some(ddl("1:1", "a", false))));
    let first = turn(&state, "s1");
    assert!(first.since > 0 && first.seen == first.since && first.made.is_empty());
    assert!(report_shapes(&mut state, "s2", ["old", "old"], Some(ddl("2:1", "a", false))));
    let (first, second) = (turn(&state, "s1"), turn(&state, "s2"));
    assert!(first.seen == second.since && second.since > first.since);
    let mut made = table("a", 1);
    made.made.insert("c".into(), first.seen);
    let report = ShardReport {
        digest: 99,
        whole: true,
        texts: vec!["new".into()],
        tables: vec![made],
        ..Default::default()
    };
    assert!(apply_report(&mut state, "s1", report));
    assert_eq!(turn(&state, "s2").made["c"], second.since);
    assert_eq!(turn(&decode(&encode(&state)).unwrap(), "s2"), turn(&state, "s2"));
    // Serials keep increasing after the DDL is done, even across a snapshot.
    assert!(report_shapes(&mut state, "s2", ["old", "new"], None));
    let mut state = decode(&encode(&state)).unwrap();
    assert!(report_shapes(&mut state, "s1", ["old", "old"], Some(ddl("1:2", "a", false))));
    assert!(turn(&state, "s1").since > second.since);
}

#[test]
fn unlock_ends_the_wait_and_removing_a_source_removes_its_lock() {
    let mut state = state_with_task(&["s1", "s2"]);
    assert!(report_shapes(&mut state, "s1", ["old", "old"], Some(ddl("1:1", "a", true))));
    let words = vec![ShardWord { source_id: "s1".into(), verdict: ShardVerdict::ShardSkip.into() }];
    let unlock = |words, release| {
        let (target_schema, target_table) = ("d".into(), "ALL".into());
        Body::UnlockShards(UnlockShards { task: "t".into(), target_schema, target_table, words, release })
    };
    assert!(run(&mut state, unlock(words.clone(), false)));
    let turn = shard_order(&state, "t", "s1").unwrap().turn.unwrap();
    assert_eq!((turn.verdict(), turn.granted), (ShardVerdict::ShardSkip, false));
    assert!(!shard_locks(&state, "t")[0].at_ddl[0].waits());
    assert_eq!(waiting_tables(&state.tasks["t"]), 0);
    // An unused turn can be released.
    assert!(report_shapes(&mut state, "s1", ["old", "old"], Some(ddl("1:2", "a", false))));
    assert!(report_shapes(&mut state, "s2", ["old", "old"], Some(ddl("2:1", "a", false))));
    assert_eq!(granted(&state), ["s1"]);
    assert!(run(&mut state, unlock(words, true)));
    assert_eq!(granted(&state), ["s2"]);
    assert_eq!(decode(&encode(&state)).unwrap(), state);
    let remove = raft::RemoveSubtasks { task: "t".into(), sources: vec!["s2".into()], forget: false };
    assert!(run(&mut state, Body::RemoveSubtasks(remove)));
    assert_eq!(shard_locks(&state, "t")[0].at_ddl.len(), 1);
    let all = raft::RemoveSubtasks { task: "t".into(), sources: Vec::new(), forget: false };
    assert!(run(&mut state, Body::RemoveSubtasks(all)));
    assert!(shard_locks(&state, "").is_empty());
}

#[test]
fn a_forced_ddl_is_executed_before_other_sources_skip_it() {
    let mut state = state_with_task(&["s1", "s2"]);
    for source in ["s1", "s2"] {
        assert!(report_shapes(&mut state, source, ["old", "old"], Some(ddl("1:1", "a", true))));
    }
    let word =
        |source: &str, verdict: ShardVerdict| ShardWord { source_id: source.into(), verdict: verdict.into() };
    let unlock = |words, release| {
        let (target_schema, target_table) = ("d".into(), "all".into());
        Body::UnlockShards(UnlockShards { task: "t".into(), target_schema, target_table, words, release })
    };
    let words = vec![word("s2", ShardVerdict::ShardExec), word("s1", ShardVerdict::ShardSkip)];
    assert!(run(&mut state, unlock(words, false)));
    assert!(report_shapes(&mut state, "s1", ["old", "old"], Some(ddl("1:1", "a", false))));
    assert!(granted(&state).is_empty());
    let lock = shard_locks(&state, "t").remove(0);
    let waiting: Vec<_> = lock.at_ddl.iter().filter(|s| s.waits()).collect();
    assert!(waiting.len() == 1 && waiting[0].shard.source_id == "s1", "{waiting:?}");
    assert!(waiting[0].reason.contains("source s2"), "{waiting:?}");
    assert_eq!(waiting_tables(&state.tasks["t"]), 1);
    // If the DDL cannot be executed, the operator releases either the executing source or a waiting source.
    for (released, expected_turns) in [("s2", vec!["s1"]), ("s1", vec![])] {
        let mut state = state.clone();
        assert!(run(&mut state, unlock(vec![word(released, ShardVerdict::ShardOpen)], true)));
        assert_eq!(granted(&state), expected_turns);
        assert!(report_shapes(&mut state, "s1", ["old", "old"], Some(ddl("1:1", "a", false))));
        assert_eq!(granted(&state), ["s1"]);
    }
    assert!(report_shapes(&mut state, "s2", ["old", "old"], Some(ddl("1:1", "a", false))));
    assert_eq!(granted(&state), ["s2"]);
    assert!(report_shapes(&mut state, "s2", ["old", "new"], None));
    assert_eq!(granted(&state), ["s1"]);
}

#[derive(Debug, Clone)]
enum Step {
    /// A source reaches the next DDL of a table, and may have to wait.
    Ask(usize, bool, bool),
    /// The source finishes its pending DDL.
    Done(usize),
    Release(usize),
    Leave(usize),
}

fn step() -> impl Strategy<Value = Step> {
    let source = || 0..SOURCES.len();
    prop_oneof![
        5 => (source(), any::<bool>(), prop::bool::weighted(0.3)).prop_map(|(s, b, waits)| Step::Ask(s, b, waits)),
        5 => source().prop_map(Step::Done),
        1 => source().prop_map(Step::Release),
        1 => source().prop_map(Step::Leave),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    /// In any order of events, at most one source has the turn, and some source has it whenever any source
    /// requests it.
    #[test]
    fn exactly_one_source_has_the_turn_while_any_requests_it(steps in prop::collection::vec(step(), 1..40)) {
        let mut state = state_with_task(&SOURCES);
        let mut wants: BTreeMap<&str, bool> = BTreeMap::new();
        let mut holder: Option<&str> = None;
        for (n, step) in steps.into_iter().enumerate() {
            match step {
                Step::Ask(s, b, waits) => {
                    // Repeat the pending DDL, or report the next one.
                    let known = shard_order(&state, "t", SOURCES[s]).and_then(|o| o.turn);
                    let txn = known.and_then(|turn| turn.ddl).map_or(format!("{s}:{n}"), |ddl| ddl.transaction);
                    if report_shapes(&mut state, SOURCES[s], ["old", "old"], Some(ddl(&txn, if b { "b" } else { "a" }, waits))) {
                        wants.insert(SOURCES[s], !waits);
                    }
                }
                Step::Done(s) => if report_shapes(&mut state, SOURCES[s], ["old", "new"], None) {
                    wants.remove(SOURCES[s]);
                },
                Step::Release(s) => {
                    let words = vec![ShardWord { source_id: SOURCES[s].into(), verdict: 0 }];
                    let (target_schema, target_table) = ("d".into(), "all".into());
                    let unlock = UnlockShards { task: "t".into(), target_schema, target_table, words, release: true };
                    run(&mut state, Body::UnlockShards(unlock));
                    wants.entry(SOURCES[s]).and_modify(|wants| *wants = false);
                }
                Step::Leave(s) => {
                    let sources = vec![SOURCES[s].to_owned()];
                    let remove = raft::RemoveSubtasks { task: "t".into(), sources: sources.clone(), forget: false };
                    run(&mut state, Body::RemoveSubtasks(remove));
                    run(&mut state, Body::StartTask(raft::StartTask { task: "t".into(), sources, ..Default::default() }));
                    wants.remove(SOURCES[s]);
                }
            }
            let now = granted(&state);
            prop_assert!(now.len() <= 1, "{now:?}");
            prop_assert_eq!(now.is_empty(), !wants.values().any(|wants| *wants));
            // The turn is never taken from a source that still needs it.
            if let Some(before) = holder.filter(|before| wants.get(before) == Some(&true)) {
                prop_assert_eq!(&now, &vec![before]);
            }
            holder = now.first().copied();
            prop_assert_eq!(decode(&encode(&state)).unwrap(), state.clone());
        }
    }
}
