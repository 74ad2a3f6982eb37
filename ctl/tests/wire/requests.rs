//! Checks the request that each command line produces.
use crate::{EMPTY_MEMBER_LIST, dmctl, dmctl_with, fake::FakeMaster, write_file};

#[tokio::test(flavor = "multi_thread")]
async fn requests_carry_the_arguments() {
    let dir = tempfile::tempdir().unwrap();
    let task = write_file(&dir, "task.yaml", "name: task1\ntask-mode: all\n");
    let source = write_file(&dir, "source.yaml", "source-id: s1\n");
    let password = write_file(&dir, "password", "new one\n");
    let master = FakeMaster::default();
    let address = master.serve().await.to_string();
    let all: &[(&[&str], &str)] = &[
        (&["start-task", &task], "start [] remove=false adopt=false "),
        (
            &["start-task", "-s", "a,b", &task, "--remove-meta", "--start-time", "2026-01-01 00:00:00"],
            "start [\"a\", \"b\"] remove=true adopt=false 2026-01-01 00:00:00",
        ),
        (&["start-task", &task, "--remove-meta=true"], "start [] remove=true adopt=false "),
        (&["start-task", &task, "--remove-meta=0"], "start [] remove=false adopt=false "),
        (&["start-task", &task, "--adopt-meta"], "start [] remove=false adopt=true "),
        (&["stop-task", &task, "-s", "a"], "Delete task1 [\"a\"]"),
        (&["pause-task", "task1"], "Pause task1 []"),
        (&["resume-task", "no-such-file.yaml"], "Resume no-such-file.yaml []"),
        (&["query-status", "task1"], "query \"task1\" [] deadline=true"),
        (&["operate-source", "create", &source, "-w", "w1"], "StartSource 1 [] w1"),
        (&["operate-source", "stop", "s1", "-s", "s0"], "StopSource 0 [\"s0\", \"s1\"] "),
        (&["operate-source", "update", &source], "UpdateSource 1 [] "),
        (&["operate-source", "show"], "ShowSource 0 [] "),
        (&["transfer-source", "s1", "w1"], "transfer s1 w1"),
        (&["start-relay", "-s", "s1"], "StartRelayV2 s1 []"),
        (&["start-relay", "-s", "s1", "w1"], "StartRelayV2 s1 [\"w1\"]"),
        (&["stop-relay", "-s", "s1"], "StopRelayV2 s1 []"),
        (&["pause-relay", "-s", "s1,s2"], "PauseRelay [\"s1\", \"s2\"]"),
        (&["resume-relay", "-s", "s1"], "ResumeRelay [\"s1\"]"),
        (&["purge-relay", "-s", "s1", "-f", "'b.000003'"], "purge [\"s1\"] b.000003 "),
        (
            &["purge-relay", "-s", "s1", "--filename", "b.000003", "--sub-dir", "0-1.000001"],
            "purge [\"s1\"] b.000003 0-1.000001",
        ),
        (
            &["limit-load", "t1", "--rows", "500", "--bytes", "2MiB", "-s", "s1"],
            "limit t1 [\"s1\"] 500 2097152",
        ),
        (&["limit-load", "t1"], "limit t1 [] 0 0"),
        (
            &["change-password", "--task", &task, "--password-file", &password, "--skip-check"],
            r#"password "" "task1" Some("new one") true"#,
        ),
        (&["reload", "t1", "--tables", "a.b,c.*", "--yes"], r#"reload t1 [] ["a.b", "c.*"] false"#),
        (&["shard-ddl-lock"], "locks  []"),
        (&["shard-ddl-lock", "t1", "-s", "a"], "locks t1 [\"a\"]"),
        (&["show-ddl-locks", &task], "locks task1 []"),
        (&["shard-ddl-lock", "unlock", "t-`d`.`t`"], "unlock t-`d`.`t` SkipLock owner= force=false [] ."),
        (
            &["shard-ddl-lock", "unlock", "id", "-s", "a", "-d", "d", "-t", "t1", "-a", "exec"],
            "unlock id ExecLock owner= force=false [\"a\"] d.t1",
        ),
        (&["unlock-ddl-lock", "id", "-o", "b", "-f"], "unlock id SkipLock owner=b force=true [] ."),
        (&["audit"], "audit 50"),
        (&["report", &task, "--file", "-"], "report task1"),
        (&["audit", "--limit", "3"], "audit 3"),
        (&["operate-leader", "evict"], "EvictLeaderOp"),
        (&["operate-leader", "cancel-evict"], "CancelEvictLeaderOp"),
        (&["config", "task", &task], "TaskType task1"),
        (&["config", "source", "s1"], "SourceType s1"),
        (&["get-config", "source", "s1"], "SourceType s1"),
        (&["get-task-config", "t1"], "TaskType t1"),
        (&["list-member", "-m", "-n", "a,b"], "members false true false [\"a\", \"b\"]"),
    ];
    for (words, want) in all {
        let run = dmctl_with(words, Some(&address), "").await;
        assert_eq!((run.code, run.err.as_str()), (0, ""), "{words:?}");
        assert_eq!(master.calls().last().unwrap(), want, "{words:?}");
    }
    assert_eq!(master.calls().len(), all.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_arguments_exit_with_1_and_send_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let bad = write_file(&dir, "bad.yaml", "name: t\nno-such-key: 1\n");
    let master = FakeMaster::default();
    let address = master.serve().await.to_string();
    let see = "Error: please check output to see error";
    let all: &[(&[&str], &str)] = &[
        (&["start-task"], see),
        (&["start-task", "a", "b"], see),
        (&["query-status", "a", "b"], see),
        (&["list-member", "a"], see),
        (&["transfer-source", "s1"], see),
        (&["start-relay"], "Error: specify exactly one source with -s"),
        (&["start-relay", "-s", "a,b"], "Error: specify exactly one source with -s"),
        (&["pause-relay"], "Error: specify at least one source with -s"),
        (&["purge-relay", "-s", "a"], "Error: specify the first relay log file to keep"),
        (&["operate-source"], see),
        (
            &["start-task", &bad],
            "Error: [code=20003:class=config:scope=internal:level=medium], Message: task: line 2",
        ),
        (&["operate-source", "create", &bad], "Error: [code=20003"),
        (&["start-task", "/no/such/file"], "Error: open /no/such/file"),
        (&["operate-source", "create", "/no/such/file"], "Error: open /no/such/file"),
        (&["operate-source", "create"], "Error: operate-source create/update/stop should specify"),
        (&["operate-source", "destroy"], "Error: invalid operate 'destroy' on source"),
        (&["stop-task"], "Error: can only operate one source at a time"),
        (&["pause-task", "-s", "a,b"], "Error: can only operate one source at a time"),
        (&["list-member", "--colour"], "Error: unknown flag: --colour"),
        (
            &["start-task", &bad, "--remove-meta=maybe"],
            "Error: invalid argument \"maybe\" for \"--remove-meta",
        ),
        (
            &["operate-leader", "evct"],
            "Error: invalid value 'evct' for '<OP>' [possible values: evict, cancel-evict]",
        ),
        (&["shard-ddl-lock", "unlock"], see),
        (&["binlog", "skp", "t1"], see),
        (
            &["start-tsk"],
            "Error: unknown command \"start-tsk\" for \"dmctl\"\n\nDid you mean this?\n\tstart-task",
        ),
        (&["--rpc-timeout", "0", "list-member"], "Error: --rpc-timeout"),
    ];
    for (words, want) in all {
        let run = dmctl_with(words, Some(&address), "").await;
        assert_eq!(run.code, 1, "{words:?}");
        assert!(run.err.starts_with(want), "{words:?}: {}", run.err);
        assert_eq!(run.out.contains("Usage: "), *want == see, "{words:?}: {}", run.out);
        assert!(
            *want != see || run.out.contains(&format!("Usage: dmctl {}", words.first().unwrap_or(&""))),
            "{}",
            run.out
        );
    }
    // With two addresses, it is ambiguous which master to evict.
    let run = dmctl(&["--master-addr", &format!("{address},{address}"), "operate-leader", "evict"]).await;
    assert!(run.code == 1 && run.err.contains("one master"), "{}", run.err);
    assert_eq!(master.calls(), Vec::<String>::new());
    let run = dmctl(&["list-member"]).await;
    assert_eq!(
        (run.code, run.err.as_str()),
        (
            1,
            "Error: --master-addr not provided: add it, or set DM_MASTER_ADDR.\nFor a migration without a cluster, add the --data-dir that it has printed.\n"
        )
    );
    let run = dmctl(&["--master-addr", "localhost", "list-member"]).await;
    assert_eq!((run.code, run.err.as_str()), (1, "Error: address localhost: missing port in address\n"));
    for words in [&["--help"][..], &["start-task", "-h"], &["-V"], &["-version"]] {
        assert_eq!(dmctl(words).await.code, 0, "{words:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_are_read_from_a_pipe_until_eof() {
    let master = FakeMaster::default();
    let address = master.serve().await.to_string();
    let lines = "\n# a comment\nlist-member -l\nnonsense\nlist-member --master-addr x\nstart-task\npause-task 'a b' -s s";
    let run = dmctl_with(&["--master-addr", &address], None, lines).await;
    assert_eq!((run.code, run.err.as_str()), (0, ""));
    assert_eq!(master.calls(), ["members true false false []", "Pause a b [\"s\"]"]);
    assert!(run.out.starts_with(EMPTY_MEMBER_LIST), "{}", run.out);
    for part in [
        "fail to run: [nonsense]\nError: unknown command \"nonsense\" for \"dmctl\"\n",
        "fail to run: [list-member --master-addr x]\nError: unknown flag: --master-addr\n",
        "fail to run: [start-task]\nError: please check output to see error\n",
        "\"op\": \"Pause\"",
    ] {
        assert!(run.out.contains(part), "{part}: {}", run.out);
    }
    let run = dmctl_with(&["--master-addr", &address], None, "exit\nlist-member\n").await;
    assert_eq!((run.code, run.out.as_str(), master.calls().len()), (0, "", 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_member_requires_one_member_and_fails_when_rejected() {
    let master = FakeMaster::default();
    let address = master.serve().await.to_string();
    let run = dmctl(&["--master-addr", &address, "offline-member", "--master", "-n", "m3"]).await;
    assert_eq!(run.out, "{\n    \"result\": true,\n    \"msg\": \"\"\n}\n", "{}", run.err);
    let run = dmctl(&["--master-addr", &address, "offline-member", "-w", "--name", "busy"]).await;
    assert_eq!((run.code, run.err.as_str()), (1, "Error: offline member failed:still online\n"));
    assert_eq!(master.calls(), ["offline master m3", "offline worker busy"]);
    // No request is sent with both member kinds, with neither, or without a name.
    for words in [&["-m", "-w", "-n", "a"][..], &["-n", "a"], &["-m"]] {
        let words: Vec<&str> =
            ["--master-addr", &address, "offline-member"].iter().chain(words).copied().collect();
        assert_eq!(dmctl(&words).await.code, 1, "{words:?}");
    }
    assert_eq!(master.calls().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn dm_1_commands_run_their_successor_or_explain_their_removal() {
    let master = FakeMaster::default();
    let address = master.serve().await.to_string();
    let old = ["sql-skip", "-w", "127.0.0.1:8262", "-b", "b.000001:4", "t1"];
    let run = dmctl_with(&old, Some(&address), "").await;
    assert_eq!(run.code, 0, "{}", run.err);
    assert_eq!(master.calls().last().unwrap(), "Skip t1 [] [b.000001:4] []");
    assert!(
        run.err.contains("`sql-skip` has been renamed to `binlog skip`") && run.err.contains("-s SOURCE"),
        "{}",
        run.err
    );
    let run = dmctl_with(&["switch-relay-master", "-w", "a:1"], Some(&address), "").await;
    assert_eq!(run.code, 1);
    assert!(
        run.err.contains("has been removed: do nothing, because a worker detects automatically"),
        "{}",
        run.err
    );
}
