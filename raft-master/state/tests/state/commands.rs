//! Tests the effect of individual commands, and their compatibility across versions.
use dm_proto::{
    raft::{self, Command, Outcome, command::Body, outcome::Result as Res},
    worker::{MetaStage, Stage},
};
use dm_state::{CLUSTER_VERSION, Incompatible, State, apply, code, command, decode, encode};
use prost::Message;

fn run(state: &mut State, log: &[Command]) -> Vec<Outcome> {
    log.iter().map(|c| apply(state, c).unwrap()).collect()
}

#[test]
fn an_unknown_command_stops_the_replica() {
    let mut state = State::default();
    // Field 99 of the oneof: a kind that a later version may define.
    let later = Command::decode(&[0x9a, 0x06, 0x00][..]).unwrap();
    assert_eq!(apply(&mut state, &later), Err(Incompatible::UnknownKind));
    let stage = raft::SetStage { task: "t".into(), sources: vec![], stage: 77, ..Default::default() };
    let unknown = apply(&mut state, &command(0, Body::SetStage(stage)));
    assert_eq!(unknown, Err(Incompatible::UnknownValue { field: "stage", value: 77 }));
    assert_eq!(state, State::default());
}

#[test]
fn meta_moves_one_step_at_a_time_and_only_for_the_present_owner() {
    let mut state = State::default();
    let mut execute = |body| apply(&mut state, &command(0, body)).unwrap().result.unwrap();
    execute(Body::RegisterWorker(raft::RegisterWorker {
        name: "w".into(),
        address: "a:1".into(),
        incarnation: 7,
    }));
    execute(Body::PutSource(raft::PutSource {
        source_id: "s".into(),
        config: "c".into(),
        ..Default::default()
    }));
    execute(Body::StartTask(raft::StartTask {
        task: "t".into(),
        sources: vec!["s".into()],
        ..Default::default()
    }));
    let bind = raft::Bind {
        source_id: "s".into(),
        worker: "w".into(),
        incarnation: 7,
        expected_epoch: 0,
        epoch_floor: 41,
    };
    assert_eq!(execute(Body::Bind(bind)), Res::Done(raft::Done { changed: true, epoch: 42 }));
    let mut set = |meta: MetaStage, epoch, task_revision| {
        let c = raft::SetMeta {
            task: "t".into(),
            source_id: "s".into(),
            meta: meta.into(),
            epoch,
            task_revision,
            adopts: "lost".into(),
        };
        matches!(execute(Body::SetMeta(c)), Res::Done(_))
    };
    assert!(!set(MetaStage::MetaCreated, 42, 1), "CREATING first");
    assert!(!set(MetaStage::MetaCreating, 41, 1), "a previous owner");
    assert!(!set(MetaStage::MetaCreating, 42, 9), "another start of the task");
    assert!(set(MetaStage::MetaCreating, 42, 1));
    assert!(set(MetaStage::MetaCreated, 42, 1));
    assert!(set(MetaStage::MetaCreating, 42, 1), "an old command is done already");
    assert_eq!(state.tasks["t"].subtasks["s"].meta, MetaStage::MetaCreated);
}

/// A golden log: bytes as versions before and after the field `cluster_version` write them, and the bytes of the state.
#[test]
fn the_founding_command_gives_the_same_state_on_every_version() {
    // Command { proposed_at_ms: 7, init_cluster: { cluster_id: "c1" } } and the same with cluster_version: 1.
    let before: &[u8] = b"\x08\x07\x52\x04\x0a\x02c1";
    let after: &[u8] = b"\x08\x07\x52\x06\x0a\x02c1\x10\x01";
    // format 1, cluster_id "c1", cluster_version 1.
    let golden: &[u8] = b"\x08\x01\x12\x02c1\x38\x01";
    for bytes in [before, after] {
        let mut state = State::default();
        apply(&mut state, &Command::decode(bytes).unwrap()).unwrap();
        assert_eq!(encode(&state), golden);
    }
    let written = raft::InitCluster { cluster_id: "c1".into(), cluster_version: CLUSTER_VERSION };
    let today: &[u8] = b"\x08\x07\x52\x06\x0a\x02c1\x10\x0e";
    assert_eq!(command(7, Body::InitCluster(written)).encode_to_vec(), today);
    // A later version than this program's: the replica stops, as it would diverge.
    let mut state = State::default();
    let later = raft::InitCluster { cluster_id: "c1".into(), cluster_version: CLUSTER_VERSION + 1 };
    let outcome = apply(&mut state, &command(7, Body::InitCluster(later)));
    assert_eq!(outcome, Err(Incompatible::LaterCluster { found: CLUSTER_VERSION + 1 }));
    assert_eq!(state, State::default());
}

/// An old replica stops at the raise itself, before it meets a command that it does not know.
#[test]
fn a_version_is_raised_never_lowered_and_never_beyond_what_is_known() {
    let mut state = State { cluster_version: 2, ..State::default() };
    let mut raise = |version| {
        let outcome = apply(&mut state, &command(0, Body::RaiseVersion(raft::RaiseVersion { version })));
        (outcome.map(|o| matches!(o.result, Some(Res::Done(d)) if d.changed)), state.cluster_version)
    };
    assert_eq!(raise(CLUSTER_VERSION), (Ok(true), CLUSTER_VERSION));
    assert_eq!(raise(3), (Ok(false), CLUSTER_VERSION));
    let later = Err(Incompatible::LaterCluster { found: CLUSTER_VERSION + 1 });
    assert_eq!(raise(CLUSTER_VERSION + 1), (later, CLUSTER_VERSION));
}

#[test]
fn a_retried_request_is_executed_once() {
    let named = |request: &[u8], body| Command { request: request.to_vec(), ..command(5, body) };
    let put = || {
        Body::PutSource(raft::PutSource { source_id: "s".into(), config: "c".into(), ..Default::default() })
    };
    let remove = || Body::RemoveSource(raft::RemoveSource { source_id: "s".into() });
    for version in [1, 2] {
        let mut state = State::default();
        let init = raft::InitCluster { cluster_id: "c1".into(), cluster_version: version };
        apply(&mut state, &command(1, Body::InitCluster(init))).unwrap();
        apply(&mut state, &named(b"mine", put())).unwrap();
        apply(&mut state, &named(b"somebody else's", remove())).unwrap();
        // Deduplication also works after a restore from a snapshot.
        let mut state = decode(&encode(&state)).unwrap();
        let again = apply(&mut state, &named(b"mine", put())).unwrap().result.unwrap();
        assert_eq!(state.sources.contains_key("s"), version == 1, "version 1 remembers nothing");
        assert!(matches!(again, Res::Done(d) if d.changed == (version == 1)));
        // A request with a different id, or without an id, is not deduplicated.
        apply(&mut state, &named(b"later", put())).unwrap();
        assert!(state.sources.contains_key("s"));
        apply(&mut state, &command(6, remove())).unwrap();
        apply(&mut state, &command(6, put())).unwrap();
        assert!(state.sources.contains_key("s"));
    }
    // An attempt that was overtaken by its retry has no effect, even if the retry changed nothing.
    let mut state = State { cluster_version: 2, ..State::default() };
    apply(&mut state, &named(b"repeated", remove())).unwrap();
    apply(&mut state, &named(b"another", put())).unwrap();
    apply(&mut state, &named(b"repeated", remove())).unwrap();
    assert!(state.sources.contains_key("s"));
    // The number of stored ids is limited.
    for n in 0..5000u32 {
        apply(&mut state, &named(&n.to_be_bytes(), if n % 2 == 0 { put() } else { remove() })).unwrap();
    }
    assert_eq!(state.requests.iter().count(), 1000);
    assert!(
        state.requests.contains(&4999u32.to_be_bytes()) && !state.requests.contains(&3999u32.to_be_bytes())
    );
}

#[test]
fn only_the_process_that_was_found_offline_is_removed() {
    let registered = |incarnation| {
        let mut state = State::default();
        let c = raft::RegisterWorker { name: "w".into(), address: "a:1".into(), incarnation };
        apply(&mut state, &command(0, Body::RegisterWorker(c))).unwrap();
        state
    };
    let remove = |state: &mut State, incarnation| {
        let c = raft::RemoveWorker { name: "w".into(), incarnation };
        apply(state, &command(0, Body::RemoveWorker(c))).unwrap().result.unwrap()
    };
    let mut state = registered(8);
    assert!(matches!(remove(&mut state, 7), Res::Refused(r) if r.code == code::WORKER_ONLINE));
    assert_eq!(state, registered(8), "another process has registered since");
    assert!(matches!(remove(&mut state, 8), Res::Done(d) if d.changed));
    assert!(matches!(remove(&mut state, 8), Res::Done(d) if !d.changed), "repeated");
    // As a version without the field wrote it: Command { remove_worker: { name: "w" } }.
    let mut state = registered(9);
    apply(&mut state, &Command::decode(&b"\xaa\x01\x03\x0a\x01w"[..]).unwrap()).unwrap();
    assert!(state.workers.is_empty());
    // The worker left gracefully after it was found offline.
    let mut state = registered(7);
    let gone = raft::WorkerGone { name: "w".into(), incarnation: 7 };
    apply(&mut state, &command(0, Body::WorkerGone(gone))).unwrap();
    assert!(matches!(remove(&mut state, 7), Res::Done(d) if d.changed));
}

#[test]
fn a_stopped_task_is_stored_and_replaced_only_on_request() {
    let mut state = State { cluster_version: CLUSTER_VERSION, ..State::default() };
    let mut execute = |body| apply(&mut state, &command(0, body)).unwrap().result.unwrap();
    for id in ["s1", "s2"] {
        execute(Body::PutSource(raft::PutSource { source_id: id.into(), ..Default::default() }));
    }
    let start = |config: &str, sources: &[&str], stopped, replaces| {
        let sources = sources.iter().map(|s| (*s).to_owned()).collect();
        let (task, config) = ("t".to_owned(), config.to_owned());
        Body::StartTask(raft::StartTask { task, config, sources, stopped, replaces, ..Default::default() })
    };
    assert!(matches!(execute(start("a", &["s1", "s2"], true, false)), Res::Done(d) if d.changed));
    assert!(
        matches!(execute(start("a", &["s1"], false, false)), Res::Refused(r) if r.code == code::SUBTASK_EXISTS)
    );
    assert!(matches!(execute(start("a", &["s1"], false, true)), Res::Done(d) if d.changed));
    // Only a subtask that has written to the target has meta rows to remove.
    state.tasks.get_mut("t").unwrap().subtasks.get_mut("s1").unwrap().meta = MetaStage::MetaCreating;
    let remove = raft::RemoveSubtasks { task: "t".into(), sources: vec![], forget: true };
    apply(&mut state, &command(0, Body::RemoveSubtasks(remove))).unwrap();
    assert!(state.removes_meta("t", "s1") && !state.removes_meta("t", "s2"));
    // Restore from a snapshot, store the task with a different file, and start it.
    let mut state = decode(&encode(&state)).unwrap();
    let mut execute = |body| apply(&mut state, &command(0, body)).unwrap().result.unwrap();
    execute(start("b", &["s1"], true, true));
    execute(start("b", &["s1"], false, true));
    let worker = raft::RegisterWorker { name: "w".into(), address: "a:1".into(), incarnation: 7 };
    execute(Body::RegisterWorker(worker));
    let (source_id, worker) = ("s1".to_owned(), "w".to_owned());
    execute(Body::Bind(raft::Bind { source_id, worker, incarnation: 7, ..Default::default() }));
    assert_eq!(
        state.tasks["t"].subtasks.keys().collect::<Vec<_>>(),
        ["s1"],
        "the task has the sources that were stored last"
    );
    assert_eq!(state.tasks["t"].subtasks["s1"].desired, Stage::Running);
    // The previous meta rows are removed only once.
    for (meta, forgets) in [(MetaStage::MetaCreating, true), (MetaStage::MetaCreated, false)] {
        assert!(state.removes_meta("t", "s1") && !state.removes_meta("t", "s2"));
        let task_revision = state.tasks["t"].subtasks["s1"].revision;
        let (task, source_id) = ("t".to_owned(), "s1".to_owned());
        let set = raft::SetMeta {
            task,
            source_id,
            meta: meta.into(),
            epoch: 1,
            task_revision,
            adopts: String::new(),
        };
        apply(&mut state, &command(0, Body::SetMeta(set))).unwrap();
        assert_eq!(state.removes_meta("t", "s1"), forgets);
    }
}

#[test]
fn the_total_size_of_documents_is_limited() {
    let mut state = State::default();
    let mut put = |name: &str, text: &str| {
        let c = raft::PutDocument { kind: "k".into(), name: name.into(), text: text.into() };
        apply(&mut state, &command(0, Body::PutDocument(c))).unwrap().result.unwrap()
    };
    let quarter = "x".repeat(16 << 20);
    for name in ["a", "b", "c", "d"] {
        assert!(matches!(put(name, &quarter), Res::Done(d) if d.changed));
    }
    assert!(matches!(put("e", "x"), Res::Refused(_)));
    assert!(matches!(put("d", &format!("{quarter}x")), Res::Refused(_)));
    assert!(matches!(put("d", "smaller"), Res::Done(d) if d.changed));
    assert!(matches!(put("e", "x"), Res::Done(d) if d.changed));
}

#[test]
fn the_number_of_documents_is_limited() {
    let mut state = State::default();
    let mut put = |name: &str, text: &str| {
        let c = raft::PutDocument { kind: "k".into(), name: name.into(), text: text.into() };
        apply(&mut state, &command(0, Body::PutDocument(c))).unwrap().result.unwrap()
    };
    for n in 0..dm_state::MAX_DOCUMENTS {
        assert!(matches!(put(&n.to_string(), "x"), Res::Done(d) if d.changed));
    }
    assert!(matches!(put("more", "x"), Res::Refused(_)));
    assert!(matches!(put("7", "other"), Res::Done(d) if d.changed));
    assert!(matches!(put("7", ""), Res::Done(d) if d.changed));
    assert!(matches!(put("more", "x"), Res::Done(d) if d.changed));
    assert_eq!(decode(&encode(&state)).unwrap().documents.get("k", "more").unwrap(), "x");
}

#[test]
fn a_replacement_subtask_inherits_settings_and_progress() {
    let mut state = State::default();
    run(
        &mut state,
        &[command(
            0,
            Body::PutSource(raft::PutSource {
                source_id: "s".into(),
                config: "c".into(),
                ..Default::default()
            }),
        )],
    );
    let start = |config: &str, stopped, remove_meta| {
        let (task, config, sources) = ("t".into(), config.into(), vec!["s".into()]);
        let start = raft::StartTask {
            task,
            config,
            sources,
            stopped,
            remove_meta,
            replaces: true,
            ..Default::default()
        };
        command(0, Body::StartTask(start))
    };
    let limit = dm_proto::worker::LoadLimit { rows_per_second: 5, bytes_per_second: 0 };
    let limited = raft::SetLoadLimit { task: "t".into(), sources: vec![], limit: Some(limit) };
    run(&mut state, &[start("a", true, false), command(0, Body::SetLoadLimit(limited))]);
    let subtask = |state: &State| state.tasks["t"].subtasks["s"].clone();
    state.tasks.get_mut("t").unwrap().subtasks.get_mut("s").unwrap().meta = MetaStage::MetaCreated;
    for next in [start("b", true, false), start("b", false, false)] {
        run(&mut state, std::slice::from_ref(&next));
        let (now, revision) = (subtask(&state), subtask(&state).revision);
        assert_eq!(
            (now.load_limit, now.meta),
            (Some(limit), MetaStage::MetaCreated),
            "a missing row must stop it"
        );
        run(&mut state, &[next]);
        assert_eq!(subtask(&state).revision, revision, "sent again");
    }
    run(&mut state, &[start("b", true, true)]);
    assert_eq!((subtask(&state).load_limit, subtask(&state).meta), (Some(limit), MetaStage::MetaNone));
}
