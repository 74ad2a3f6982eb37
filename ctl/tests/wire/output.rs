//! Output formats.
use crate::{dmctl, dmctl_with, fake::FakeMaster};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncBufReadExt;

#[tokio::test(flavor = "multi_thread")]
async fn responses_are_printed_in_dms_format() {
    let master = FakeMaster::default();
    let address = master.serve().await.to_string();
    let run = dmctl(&["--master-addr", &address, "query-status"]).await;
    assert!(
        run.out.contains("            \"taskName\": \"task2\",\n            \"taskStatus\": \"Running\",\n")
    );
    let run = dmctl(&["--master-addr", &address, "query-status", "--more"]).await;
    assert!(run.out.contains("                    \"unresolvedDDLLockID\": \"\",\n"), "{}", run.out);
    let run = dmctl(&["--master-addr", &address, "query-status", "missing"]).await;
    let want = "{\n    \"result\": false,\n    \"msg\": \"task missing has no source or not exist\",\n    \
                \"sources\": [\n    ]\n}\n";
    assert_eq!((run.code, run.out.as_str()), (0, want));
    let run = dmctl(&["--master-addr", &address, "stop-task", "-s", "mysql-replica-01"]).await;
    let row = |task: &str| {
        format!(
            "        {{\n            \"task\": \"{task}\",\n            \"op\": \"Delete\",\n            \"result\": true,\n            \
             \"msg\": \"\",\n            \"sources\": [\n                {{\n                    \"result\": true,\n                    \
             \"source\": \"mysql-replica-01\",\n                    \"worker\": \"worker1\"\n                }}\n            ]\n        }}"
        )
    };
    let rows = format!("{},\n{}", row("task1"), row("task2"));
    let want =
        format!("{{\n    \"result\": true,\n    \"msg\": \"\",\n    \"tasks\": [\n{rows}\n    ]\n}}\n");
    assert_eq!(run.out, want);
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_are_printed_as_tables_on_request() {
    let master = FakeMaster::default();
    let address = master.serve().await.to_string();
    let run = dmctl_with(&["--output", "table", "pause-task", "t1"], Some(&address), "").await;
    assert_eq!(run.out, "RESULT  SOURCE            WORKER\ntrue    mysql-replica-01  worker1\n");
    let run = dmctl_with(&["--output", "table", "audit"], Some(&address), "").await;
    let want = "TIME                  WHO  COMMAND              OUTCOME\n2026-01-02T03:04:05Z  ada  start-task t1 on s1  done\n";
    assert_eq!(run.out, want);
    let run = dmctl_with(&["query-status", "--output=table"], Some(&address), "").await;
    assert!(
        run.out
            .starts_with("TASK   SOURCE            STAGE    UNIT\ntask2  mysql-replica-01  Running  Sync\n"),
        "{}",
        run.out
    );
}

/// A temporary error is printed and does not end the watch.
#[tokio::test(flavor = "multi_thread")]
async fn a_status_is_watched_until_it_is_interrupted() {
    let master = FakeMaster::default();
    let address = master.serve().await.to_string();
    let mut command = tokio::process::Command::new(crate::dmctl_path());
    command.args(["--master-addr", &address, "query-status", "t1", "--watch=1"]);
    let mut child = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut lines = tokio::io::BufReader::new(child.stdout.take().unwrap()).lines();
    let mut until = async |wanted: &str| loop {
        let line = tokio::time::timeout(Duration::from_secs(60), lines.next_line()).await.expect(wanted);
        let line = line.unwrap().expect("dmctl exited early");
        assert!(!line.contains('\u{1b}'), "no screen to clear: {line:?}");
        if line.contains(wanted) {
            break;
        }
    };
    until("task1  mysql-replica-01  Running  Sync").await;
    *master.leaderless.lock() = true;
    until("no leader").await;
    *master.leaderless.lock() = false;
    until("task1  mysql-replica-01  Running  Sync").await;
    assert!(master.calls().iter().all(|call| call.starts_with("query \"t1\" []")), "{:?}", master.calls());
}

#[tokio::test(flavor = "multi_thread")]
async fn closed_stdout_is_not_a_failure() {
    let master = FakeMaster::default();
    let address = master.serve().await.to_string();
    for words in [&["list-member"][..], &["query-status", "--watch"]] {
        let mut command = tokio::process::Command::new(crate::dmctl_path());
        command.args(["--master-addr", &address]).args(words).stderr(Stdio::piped());
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        // `output()` would replace the closed pipe with one that it reads.
        let running = command.stdout(writer).kill_on_drop(true).spawn().unwrap().wait_with_output();
        let output =
            tokio::time::timeout(Duration::from_secs(60), running).await.expect("dmctl ends").unwrap();
        assert_eq!((output.status.code(), String::from_utf8_lossy(&output.stderr).as_ref()), (Some(0), ""));
    }
}

/// Like masters of earlier releases, the fake master provides no overview.
#[tokio::test(flavor = "multi_thread")]
async fn top_and_doctor_report_that_the_masters_are_too_old() {
    let address = FakeMaster::default().serve().await.to_string();
    for command in ["top", "doctor"] {
        let run = dmctl_with(&[command], Some(&address), "").await;
        assert!(run.code == 1 && run.out.is_empty() && run.err.contains("earlier version"), "{}", run.err);
    }
}
