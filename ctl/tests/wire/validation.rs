//! The requests and the output of `validation`.
use crate::{dmctl_with, fake::FakeMaster, write_file};

#[tokio::test(flavor = "multi_thread")]
async fn requests_carry_only_the_given_flags() {
    let master = FakeMaster::default();
    let address = master.serve().await.to_string();
    let all: &[(&[&str], &str)] = &[
        (&["validation", "start", "t1"], "validate \"t1\" [] None None"),
        (
            &["validation", "start", "--all-task", "--mode", "fast", "-s", "s1"],
            "validate \"\" [\"s1\"] Some(ModeValue(\"fast\")) None",
        ),
        (
            &["validation", "start", "t1", "--start-time", "2021-10-21 00:01:00"],
            "validate \"t1\" [] None Some(StartTimeValue(\"2021-10-21 00:01:00\"))",
        ),
        (&["validation", "show-error", "t1"], "errors t1 NewErr"),
        (&["validation", "show-error", "t1", "--error", "all"], "errors t1 InvalidErr"),
        (&["validation", "ignore-error", "t1", "7"], "IgnoreErrOp t1 7 all=false"),
        (&["validation", "resolve-error", "t1", "--all"], "ResolveErrOp t1 0 all=true"),
        (&["validation", "clear-error", "t1", "7"], "ClearErrOp t1 7 all=false"),
        (
            &["validation", "update", "t1", "--cutover-binlog-pos", "(mysql-bin.000001, 2345)"],
            "cutover t1 [] [(mysql-bin.000001, 2345)] []",
        ),
    ];
    for (words, want) in all {
        let run = dmctl_with(words, Some(&address), "").await;
        assert_eq!((run.code, run.err.as_str()), (0, ""), "{words:?}");
        assert_eq!(master.calls().last().unwrap(), want, "{words:?}");
    }
    let dir = tempfile::tempdir().unwrap();
    let nameless = write_file(&dir, "nameless.yaml", "name: \"\"\ntask-mode: all\n");
    for words in [
        &["start"][..],
        &["start", "t1", "--all-task"],
        &["start", ""],
        &["stop", ""],
        &["stop", &nameless],
        &["start", "t1", "--mode", "none"],
        &["ignore-error", "t1"],
        &["ignore-error", "t1", "7", "--all"],
        &["ignore-error", "t1", "seven"],
        &["update", "t1"],
        &["update", "t1", "--cutover-binlog-pos", "mysql-bin.000001:4"],
    ] {
        let words: Vec<&str> = ["validation"].iter().chain(words).copied().collect();
        assert_eq!(dmctl_with(&words, Some(&address), "").await.code, 1, "{words:?}");
    }
    assert_eq!(master.calls().len(), all.len(), "nothing is sent");
    let run = dmctl_with(&["validation", "show-error", "t1"], Some(&address), "").await;
    assert_eq!(run.out, include_str!("../../golden/validation-show-error.json"));
}
