//! The requests, output and exit codes of `cutover`.

use crate::diff::code_and_fields;
use crate::fake::{FakeMaster, NO_LEADER};
use crate::fake_cutover::OPEN_SQL;
use crate::{DmctlOutput, dmctl_with};
use dm_proto::pb::CutoverStage::{self, *};
use dm_proto::pb::{CutoverCheck, CutoverOptions, ForeignWrite, ProcessError, StopWrites};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::{fs::File, process::Stdio, time::Duration};
use tokio::{process::Command, time::timeout};
use tonic::Status;

const SWITCH: &[CutoverStage] = &[CutoverClosing, CutoverOpening, CutoverSwitched];
const UNDO: &[CutoverStage] = &[CutoverClosing, CutoverUndoing, CutoverUndone];
const CHECK_AND_START: [&str; 2] = ["Check", "Start digest"];
const DEADLINE: Duration = Duration::from_secs(60);

fn master_with(stages: &[CutoverStage]) -> FakeMaster {
    let master = FakeMaster::default();
    master.cutover.lock().steps = stages.iter().copied().map(Ok).collect();
    master
}

async fn cutover(master: &FakeMaster, flags: &str) -> DmctlOutput {
    let words: Vec<_> = ["cutover", "t1"].into_iter().chain(flags.split_whitespace()).collect();
    dmctl_with(&words, Some(&master.serve().await.to_string()), "").await
}

async fn switch_command(master: &FakeMaster) -> Command {
    let mut command = Command::new(crate::dmctl_path());
    command.args(["cutover", "t1", "--yes", "--master-addr", &master.serve().await.to_string()]);
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    command
}

fn outcome(run: &DmctlOutput) -> Value {
    code_and_fields(run, &["result", "stage", "inCharge"])
}

fn assert_in_order(output: &str, texts: &[&str]) {
    let mut rest = output;
    for text in texts {
        rest =
            rest.split_once(text).unwrap_or_else(|| panic!("`{text}` is missing or too early:\n{output}")).1;
    }
}

#[tokio::test]
async fn only_a_complete_switch_exits_with_0() {
    for (stages, flags, expected) in [
        (SWITCH, "--yes", json!([0, true, "switched", "target"])),
        (SWITCH, "--yes --back", json!([0, true, "switched", "source"])),
        (UNDO, "--yes", json!([1, false, "undone", "source"])),
        (UNDO, "--yes --back", json!([1, false, "undone", "target"])),
        (&[CutoverOpening, CutoverFinished], "--yes", json!([1, false, "finished", "target"])),
    ] {
        let master = master_with(stages);
        let run = cutover(&master, flags).await;
        assert_eq!(outcome(&run), expected, "{}", run.out);
        assert_eq!(master.calls(), CHECK_AND_START);
        assert_in_order(&run.err, &[OPEN_SQL, "entered preparing"]);
        let status = code_and_fields(&cutover(&master, "--status").await, &["pauseMs", "servers"]);
        assert_eq!([&status[0], &status[1], &status[2][1]["position"]["pos"]], [0, 420, 7]);
    }
}

#[tokio::test]
async fn text_has_the_plan_the_timeline_and_the_next_commands() {
    let master = master_with(SWITCH);
    master.cutover.lock().checks = vec![CutoverCheck::warning("diff", "never compared", "Run a diff.")];
    let flags = "--yes --output table --reverse --admin a --admin b,c@h --stop-writes hook --timeout 1.5s";
    let out = cutover(&master, flags).await.out;
    let (admins, stop_writes) = (vec!["a".into(), "b,c@h".into()], StopWrites::Hook.into());
    let options = CutoverOptions {
        back: false,
        reverse: true,
        admins,
        stop_writes,
        timeout_ms: 1500,
        ..Default::default()
    };
    assert_eq!(master.cutover.lock().current.options, Some(options));
    assert_in_order(&out, &[OPEN_SQL, "WARNING", "Run a diff.", "app@%", "unproven", "entered preparing"]);
    assert_in_order(&out, &["entered switched", "unproven", "0.420 s", "old.1:7", "new.1:7"]);
    assert_in_order(&out, &["dmctl cutover t1 --back --stop-writes hook --timeout 1.5s", "t1 --finish"]);
    assert!(out.matches("entered").count() == 4 && !out.contains('\u{1b}'), "{out}");

    let write = ForeignWrite { tables: vec!["shop.t".into()], ..Default::default() };
    master.cutover.lock().current.foreign_writes.push(write);
    let status = cutover(&master, "--status --output table").await.out;
    assert_in_order(&status, &["entered switched", OPEN_SQL, "target is in charge", "CRITICAL", "shop.t"]);
}

#[tokio::test]
async fn only_verbose_output_lists_the_checks_that_passed() {
    let master = master_with(SWITCH);
    master.cutover.lock().checks = vec![CutoverCheck::passed("lag", "close behind")];
    for flag in ["", "--verbose"] {
        let output = cutover(&master, &format!("--dry-run --output table {flag}")).await.out;
        assert_eq!(output.contains("close behind"), !flag.is_empty(), "{output}");
    }
}

#[tokio::test]
async fn a_dry_run_a_blocker_or_bad_input_starts_nothing() {
    let master = master_with(SWITCH);
    assert_eq!(outcome(&cutover(&master, "--dry-run").await), json!([0, true, "none", "source"]));
    let unconfirmed = cutover(&master, "--reverse").await;
    assert!(unconfirmed.code == 1 && unconfirmed.err.contains("`dmctl cutover t1 --reverse --yes`"));
    let invalid = "--finish --dry-run, --undo --dry-run, --back --finish, --force, --reverse --force, --allow all, \
                   --undo --force, --undo --finish, --timeout 0, --timeout 2h, -s s1";
    for flags in invalid.split(',') {
        assert_eq!(cutover(&master, &format!("{flags} --yes")).await.code, 1, "{flags}");
    }
    master.cutover.lock().checks = vec![CutoverCheck::blocker("lag", "far behind", "Wait.")];
    for flags in ["--dry-run", "--yes"] {
        let fields = code_and_fields(&cutover(&master, flags).await, &["checks"]);
        assert!(fields[0] == 1 && fields[1][0]["state"] == "blocker", "{fields}");
    }
    assert_eq!(master.calls(), ["Check"; 4]);
}

#[tokio::test]
async fn no_switch_starts_unless_the_reopening_sql_is_printed() {
    let full = || File::options().write(true).open("/dev/full").unwrap();
    for format in ["--output=json", "--output=table"] {
        let master = master_with(SWITCH);
        let status = switch_command(&master).await.arg(format).stdout(full()).stderr(full()).status();
        assert_eq!(timeout(DEADLINE, status).await.unwrap().unwrap().code(), Some(1));
        assert_eq!(master.calls(), ["Check"]);
    }
}

#[tokio::test]
async fn only_a_matching_command_attaches() {
    let master = master_with(SWITCH);
    master.cutover.lock().start(Some(CutoverOptions::default()));
    for flags in ["--back", "--reverse", "--admin dba"] {
        assert_eq!(outcome(&cutover(&master, flags).await), json!([1, false, "preparing", "source"]));
    }
    assert_eq!(outcome(&cutover(&master, "").await), json!([0, true, "switched", "target"]));
    assert_eq!(master.calls(), ["Check"; 3]);
}

#[tokio::test]
async fn undo_and_finish_wait_for_their_stage() {
    let master = master_with(&[]);
    master.cutover.lock().start(None);
    assert_eq!(outcome(&cutover(&master, "--undo").await), json!([0, true, "undone", "source"]));
    master.cutover.lock().enter(CutoverSwitched);
    assert_eq!(outcome(&cutover(&master, "--undo").await), json!([1, false, "switched", "target"]));
    assert_eq!(outcome(&cutover(&master, "--finish --force").await), json!([0, true, "finished", "target"]));
    assert_eq!(master.calls(), ["Undo", "Undo", "CheckFinish force", "Finish force"]);
}

#[tokio::test]
async fn an_election_neither_ends_the_wait_nor_starts_a_second_switch() {
    let master = master_with(SWITCH);
    master.cutover.lock().start_error = Some(Status::unknown(NO_LEADER));
    for status in [Status::unknown(NO_LEADER), Status::deadline_exceeded("frozen")] {
        master.cutover.lock().steps.insert(1, Err(status));
    }
    assert_eq!(outcome(&cutover(&master, "--yes").await), json!([0, true, "switched", "target"]));
    assert_eq!(master.calls(), CHECK_AND_START);
}

#[tokio::test]
async fn giving_up_names_the_side_in_charge_only_if_it_is_known() {
    let (stalled, lost) = (master_with(&[CutoverOpening]), master_with(&[CutoverSealing]));
    stalled.cutover.lock().error = Some(ProcessError { message: "hook failed".into(), ..Default::default() });
    lost.cutover.lock().steps.extend(vec![Err(Status::unknown(NO_LEADER)); 100]);
    [&stalled, &lost].iter().for_each(|master| master.cutover.lock().start(None));

    let run = cutover(&stalled, "--rpc-timeout 200ms").await;
    assert_eq!(outcome(&run), json!([1, false, "opening", "target"]));
    assert_in_order(&run.err, &["Retrying: hook failed", "The target is in charge", "keeps retrying"]);
    assert_eq!(run.err.matches("Retrying").count(), 1, "{}", run.err);
    assert_eq!(outcome(&cutover(&lost, "--rpc-timeout 200ms").await), json!([1, false, null, null]));
}

#[tokio::test]
async fn ctrl_c_undoes_until_the_point_of_no_return_and_sigterm_detaches() {
    for (signal, stage, code, text) in [
        (Signal::INT, CutoverDraining, 1, "entered undone"),
        (Signal::INT, CutoverOpening, 0, "Cannot undo the switch: too late"),
        (Signal::TERM, CutoverDraining, 1, "Detached"),
    ] {
        let master = master_with(&[stage]);
        let mut is_idle = master.cutover.lock().is_idle.subscribe();
        let child = switch_command(&master).await.spawn().unwrap();
        timeout(DEADLINE, is_idle.wait_for(|is_idle| *is_idle)).await.unwrap().unwrap();
        kill_process(Pid::from_raw(child.id().unwrap() as i32).unwrap(), signal).unwrap();
        let output = timeout(DEADLINE, child.wait_with_output()).await.unwrap().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert_in_order(&String::from_utf8_lossy(&output.stderr), &[text]);
        assert_eq!(master.calls().contains(&"Undo".to_owned()), signal == Signal::INT);
    }
}

#[tokio::test]
async fn check_queries_sends_its_options_and_has_three_exit_codes() {
    let master = master_with(SWITCH);
    let address = master.serve().await.to_string();
    let check = async |flags: &[&str]| {
        dmctl_with(&[&["check-queries", "t1"], flags].concat(), Some(&address), "").await.code
    };
    assert_eq!(check(&["--compare-results", "--timeout", "2s"]).await, 0);
    let request = master.cutover.lock().queries.take().unwrap();
    assert_eq!((request.compare_results, request.timeout_ms), (true, 2000));
    master.cutover.lock().checks = vec![CutoverCheck::warning("application", "a statement fails", "")];
    assert_eq!(check(&[]).await, 1);
    assert_eq!(check(&["--queries", "/dev/null"]).await, 2);
    assert_eq!(check(&["--timeout", "2m"]).await, 2);
}
