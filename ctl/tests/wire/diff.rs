//! The requests, output and exit codes of `diff`.

use crate::fake::{FakeMaster, NO_LEADER};
use crate::{DmctlOutput, dmctl, dmctl_with, write_file};
use dm_proto::pb::DiffObjectState::{DiffObjectMissing, DiffObjectNotCompared};
use dm_proto::pb::DiffStage::{DiffFailed, DiffFinished, DiffRunning, DiffStopped};
use dm_proto::pb::DiffTableState::{DiffTableDifferent, DiffTableEqual, DiffTableNotCompared};
use dm_proto::pb::{DiffMode, DiffObject, DiffProgress, DiffStage, DiffTable, GetDiffResponse};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;
use std::{fs, process::Stdio, time::Duration};
use tokio::time::timeout;
use tonic::Status;

const START: &str = "Start DiffCompare [] []";

fn equal(name: &str) -> DiffTable {
    DiffTable { table: name.into(), state: DiffTableEqual.into(), rows: 10, ..Default::default() }
}

fn different(name: &str) -> DiffTable {
    DiffTable { state: DiffTableDifferent.into(), missing: 1, different: 2, extra: 3, ..equal(name) }
}

fn repaired(name: &str) -> DiffTable {
    DiffTable { repaired: 6, ..equal(name) }
}

fn not_compared(name: &str) -> DiffTable {
    DiffTable { state: DiffTableNotCompared.into(), reason: "no privilege".into(), ..equal(name) }
}

fn result(stage: DiffStage, tables: &[DiffTable]) -> GetDiffResponse {
    let stage = stage.into();
    let sources = ["s1", "s2"].map(|s| DiffProgress { source: s.into(), stage, ..Default::default() }).into();
    GetDiffResponse { result: true, id: 1, stage, sources, tables: tables.into(), ..Default::default() }
}

fn finished(tables: &[DiffTable]) -> GetDiffResponse {
    result(DiffFinished, tables)
}

fn master_with<const N: usize>(results: [GetDiffResponse; N]) -> FakeMaster {
    let master = FakeMaster::default();
    master.diffs.lock().results = results.into();
    master
}

async fn diff(master: &FakeMaster, flags: &str, input: &str) -> DmctlOutput {
    let words: Vec<_> = ["diff", "t1"].into_iter().chain(flags.split_whitespace()).collect();
    dmctl_with(&words, Some(&master.serve().await.to_string()), input).await
}

/// Returns the exit code, followed by the named fields of the only JSON document.
pub(crate) fn code_and_fields(run: &DmctlOutput, names: &[&str]) -> Value {
    let document: Value = serde_json::from_str(&run.out).expect(&run.err);
    [json!(run.code)].into_iter().chain(names.iter().map(|name| document[name].clone())).collect()
}

#[tokio::test]
async fn only_a_complete_diff_exits_with_0_or_1() {
    let routed = DiffTable { source_tables: vec!["old.a".into()], ..equal("d.a") };
    for (response, flags, code, state) in [
        (finished(&[routed]), "--tables old.a,d.*", 0, "equal"),
        (finished(&[equal("d.a"), different("d.b")]), "", 1, "different"),
        (finished(&[equal("d.a"), not_compared("d.b")]), "", 2, "not-compared"),
        (finished(&[DiffTable { not_compared: 1, ..different("d.a") }]), "", 2, "different"),
        (finished(&[DiffTable { reason: "partly".into(), ..different("d.a") }]), "", 2, "different"),
        (finished(&[DiffTable { state: 99, ..equal("d.a") }]), "", 2, "not-compared"),
        (finished(&[equal("d.a")]), "--tables d.a,d.typo", 2, "not-compared"),
        (finished(&[]), "", 2, "not-compared"),
        (result(DiffStopped, &[equal("d.a")]), "", 2, "not-compared"),
        (result(DiffFailed, &[equal("d.a")]), "", 2, "not-compared"),
    ] {
        let master = master_with([response]);
        let run = diff(&master, flags, "").await;
        assert_eq!(code_and_fields(&run, &["state"]), json!([code, state]), "{}", run.out);
        let shown = diff(&master, "--status --output table", "").await;
        assert_eq!((shown.code, shown.out.contains("are equal")), (code, code == 0), "{}", shown.out);
    }
}

#[tokio::test]
async fn errors_exit_with_2_and_bad_input_starts_nothing() {
    let (master, dir) = (master_with([]), tempfile::tempdir().unwrap());
    let paths = ["", "/new/", "/new/fix.sql"].map(|rest| format!("--fix-sql {}{rest}", dir.path().display()));
    let flags = [
        "--what",
        "--yes",
        "--stop --yes",
        "--status --stop",
        "--repair --detach",
        "--tables=",
        "--tables t",
    ];
    for flags in flags.into_iter().chain(paths.iter().map(String::as_str)) {
        let run = diff(&master, flags, "").await;
        assert!(run.code == 2 && run.err.starts_with("Error: "), "{flags}: {}", run.err);
        assert!(master.calls().is_empty(), "{flags}");
    }
    for (words, code) in
        [(&["diff"][..], 2), (&["diff", "t1"], 2), (&["diff", "-h"], 0), (&["top", "diff", "-x"], 1)]
    {
        assert_eq!(dmctl(words).await.code, code, "{words:?}");
    }
    assert_eq!(
        code_and_fields(&diff(&master, "", "").await, &["result", "msg"]),
        json!([2, false, "no such task"])
    );
}

#[tokio::test]
async fn a_detached_diff_is_shown_and_stopped() {
    let master = master_with([result(DiffRunning, &[equal("d.a")])]);
    for (flags, code, stage) in [
        ("--status", 2, "none"),
        ("--repair --yes --detach -s s1 --tables d.a", 0, "running"),
        ("--status", 2, "running"),
        ("--stop", 0, "stopped"),
    ] {
        assert_eq!(
            code_and_fields(&diff(&master, flags, "").await, &["stage"]),
            json!([code, stage]),
            "{flags}"
        );
    }
    assert_eq!(master.calls(), [r#"Start DiffRepair ["s1"] ["d.a"]"#, "Stop DiffCompare [] []"]);
}

#[tokio::test]
async fn waiting_survives_an_election_and_a_worker_move() {
    let master = master_with([finished(&[equal("d.a")])]);
    let no_worker = GetDiffResponse { msg: "no worker is connected".into(), ..Default::default() };
    let responses =
        [Err(Status::unknown(NO_LEADER)), Ok(finished(&[])), Ok(no_worker), Ok(result(DiffRunning, &[]))];
    master.diffs.lock().responses = responses.into();
    assert_eq!(code_and_fields(&diff(&master, "", "").await, &["rows"]), json!([0, 10]));
    assert_eq!(master.calls(), [START]);
}

#[tokio::test]
async fn the_result_of_another_diff_is_rejected() {
    let master = master_with([finished(&[different("d.a")])]);
    let other = GetDiffResponse { id: 2, ..finished(&[equal("d.b")]) };
    master.diffs.lock().responses = [Ok(finished(&[])), Ok(other)].into();
    let run = diff(&master, "", "").await;
    assert!(run.code == 2 && run.err.contains("was replaced"), "{}", run.err);
}

#[tokio::test]
async fn a_repair_needs_confirmation_and_selects_the_differing_tables() {
    for (flags, input, code) in
        [("", "", 1), ("", "\n", 1), ("", "no\n", 1), ("", "Y\n", 0), ("--yes", "", 0)]
    {
        let master = master_with([finished(&[equal("d.a"), different("d.b")]), finished(&[repaired("d.b")])]);
        let run = diff(&master, &format!("--repair {flags}"), input).await;
        assert_eq!(run.err.contains("insert 1, update 2 and delete 3 rows"), flags.is_empty(), "{}", run.err);
        assert_eq!(code_and_fields(&run, &["rows"]), json!([code, 20]), "{input:?}");
        if code == 0 {
            assert_eq!(master.calls(), [START, r#"Start DiffRepair [] ["d.b"]"#]);
        } else {
            assert!(master.calls() == [START] && run.out.contains("nothing was changed"), "{}", run.out);
        }
    }
}

#[tokio::test]
async fn a_repair_does_not_hide_a_table_that_was_not_compared() {
    for (name, last_call) in [("d.a", r#"Start DiffCompare [] ["d.a"]"#), ("*.*", START)] {
        let master = master_with([
            finished(&[not_compared(name), different("d.b")]),
            finished(&[repaired("d.b")]),
            finished(&[not_compared(name)]),
        ]);
        assert_eq!(code_and_fields(&diff(&master, "--repair --yes", "").await, &["repaired"]), json!([2, 6]));
        assert_eq!(master.calls(), [START, r#"Start DiffRepair [] ["d.b"]"#, last_call]);
    }
}

#[tokio::test]
async fn attaching_to_a_narrower_repair_still_compares_the_other_tables() {
    for (flags, code, starts) in [("--repair --tables d.b", 0, 0), ("--repair", 1, 1)] {
        let master = master_with([finished(&[different("d.a"), equal("d.b")])]);
        let repair = |stage| GetDiffResponse {
            mode: DiffMode::DiffRepair.into(),
            selected_tables: vec!["d.b".into()],
            ..result(stage, &[repaired("d.b")])
        };
        master.diffs.lock().responses = [Ok(repair(DiffRunning))].into();
        master.diffs.lock().current = repair(DiffFinished);
        assert_eq!(code_and_fields(&diff(&master, flags, "").await, &["repaired"]), json!([code, 6]));
        assert_eq!(master.calls(), [START].repeat(starts));
    }
}

#[tokio::test]
async fn the_script_is_written_completely_or_not_at_all() {
    let dir = tempfile::tempdir().unwrap();
    let path = write_file(&dir, "fix.sql", "old");
    for (stage, lost_source, code, content) in [
        (DiffStopped, "", 2, "old"),
        (DiffFinished, "s2", 2, "old"),
        (DiffFinished, "", 1, "DO 7; -- s1\nDO 7; -- s2\n"),
    ] {
        let master = master_with([result(stage, &[different("d.a")])]);
        master.diffs.lock().lost_source = lost_source.into();
        let run = diff(&master, &format!("--fix-sql {path} --rpc-timeout 2s"), "").await;
        assert_eq!((run.code, fs::read_to_string(&path).unwrap().as_str()), (code, content), "{}", run.err);
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
    }
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
}

#[tokio::test]
async fn the_result_of_ten_thousand_tables_is_short() {
    let mut tables: Vec<_> = (0..9999).map(|n| not_compared(&format!("d.t{n}"))).collect();
    tables.push(different("d.z\u{1b}[2J"));
    let out = diff(&master_with([finished(&tables)]), "--output table -s s1", "").await.out;
    assert!(out.lines().count() < 50 && !out.contains('\u{1b}'), "{out}");
    for text in ["d.z", "no privilege", "9,980 more tables", "dmctl diff t1 -s s1 --repair"] {
        assert!(out.contains(text), "{text}: {out}");
    }
}

#[tokio::test]
async fn a_signal_detaches_and_exits_with_2() {
    let deadline = Duration::from_secs(60);
    for signal in [Signal::INT, Signal::TERM] {
        let master = master_with([result(DiffRunning, &[])]);
        let mut waits = master.diffs.lock().waits.subscribe();
        let mut command = tokio::process::Command::new(crate::dmctl_path());
        command.args(["diff", "t1", "--master-addr", &master.serve().await.to_string()]);
        let child = command.stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        timeout(deadline, waits.wait_for(|waits| *waits > 0)).await.unwrap().unwrap();
        kill_process(Pid::from_raw(child.id().unwrap() as i32).unwrap(), signal).unwrap();
        let output = timeout(deadline, child.wait_with_output()).await.unwrap().unwrap();
        assert_eq!(output.status.code(), Some(2));
        assert!(String::from_utf8_lossy(&output.stderr).contains("dmctl diff t1 --stop"), "{output:?}");
        assert_eq!(master.calls(), [START]);
    }
}

#[tokio::test]
async fn objects_affect_the_exit_code_also_after_a_repair_of_the_rows() {
    for (state, code, name) in
        [(DiffObjectMissing, 1, "different"), (DiffObjectNotCompared, 2, "not-compared")]
    {
        let object =
            DiffObject { kind: "view".into(), name: "d.v".into(), state: state.into(), ..Default::default() };
        let with_object = |table| {
            let mut response = finished(&[table]);
            let source = &mut response.sources[1];
            (source.objects, source.object_differences) = (3, vec![object.clone()]);
            source.objects_different = u64::from(state == DiffObjectMissing);
            source.objects_not_compared = u64::from(state == DiffObjectNotCompared);
            response
        };
        let master = master_with([
            with_object(equal("d.a")),
            with_object(different("d.a")),
            finished(&[repaired("d.a")]),
        ]);
        let shown = diff(&master, "--output table", "").await;
        assert!(
            shown.code == code && shown.out.contains("view d.v") && !shown.out.contains("are equal"),
            "{}",
            shown.out
        );
        let run = diff(&master, "--repair --yes", "").await;
        assert_eq!(code_and_fields(&run, &["state", "objects", "repaired"]), json!([code, name, 3, 6]));
    }
}
