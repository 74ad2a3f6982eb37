//! Tests the audit log in the replicated state.

use dm_proto::raft::{self, AuditedAction, Command, command::Body};
use dm_state::{AUDIT_SINCE, State, apply, code, command, decode, encode};

fn audited_command(at_ms: u64, what: &str, body: Body) -> Command {
    let asked = AuditedAction { who: "ada".into(), what: what.into() };
    Command { audited: Some(asked), ..command(at_ms, body) }
}

fn put(config: &str) -> Body {
    Body::PutSource(raft::PutSource { source_id: "s".into(), config: config.into(), ..Default::default() })
}

#[test]
fn changes_and_rejections_are_recorded() {
    let mut state = State { cluster_version: AUDIT_SINCE, ..State::default() };
    apply(&mut state, &audited_command(1, "create", put("a"))).unwrap();
    apply(&mut state, &audited_command(2, "create the same", put("a"))).unwrap();
    apply(&mut state, &audited_command(3, "create another", put("b"))).unwrap();
    apply(&mut state, &command(4, Body::RemoveSource(raft::RemoveSource { source_id: "s".into() }))).unwrap();
    apply(&mut state, &audited_command(5, "evict", Body::Note(raft::Note {}))).unwrap();
    let entries: Vec<_> =
        state.audit.iter().map(|e| (e.at_ms, e.action.clone().unwrap().what, e.code)).collect();
    let wanted = [(1, "create", 0), (3, "create another", code::SOURCE_EXISTS), (5, "evict", 0)];
    assert_eq!(entries, wanted.map(|(at, what, code)| (at, what.to_owned(), code)));
    assert_eq!(decode(&encode(&state)).unwrap(), state);
}

#[test]
fn a_master_of_an_earlier_version_holds_the_same_state() {
    let mut state = State { cluster_version: AUDIT_SINCE - 1, ..State::default() };
    apply(&mut state, &audited_command(1, "create", put("a"))).unwrap();
    assert_eq!(state.audit.iter().count(), 0);
}

#[test]
fn the_newest_entries_are_kept_within_the_count_and_size_limits() {
    let note = |what: String| audited_command(1, &what, Body::Note(raft::Note {}));
    let last = |state: &State| state.audit.iter().last().unwrap().action.clone().unwrap().what;
    let mut state = State { cluster_version: AUDIT_SINCE, ..State::default() };
    for n in 0..1500 {
        apply(&mut state, &note(n.to_string())).unwrap();
    }
    assert_eq!((state.audit.iter().count(), last(&state).as_str()), (1000, "1499"));
    for n in 0..1000 {
        apply(&mut state, &note(format!("{n:01000}"))).unwrap();
    }
    let image = encode(&state);
    assert!(image.len() < 300 << 10, "{}", image.len());
    assert_eq!(last(&state), format!("{:01000}", 999));
    assert_eq!(decode(&image).unwrap(), state);
}
