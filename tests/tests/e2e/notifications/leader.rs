//! `notify-program` of the masters.

use anyhow::Result;
use dm_tests::{ClusterOptions, FixtureOptions, Migration, bin_dir, isolated_command};
use serde_json::json;

use super::recorder::{ROW_VALUE, Recorder};

#[tokio::test(flavor = "multi_thread")]
async fn each_event_is_sent_once_across_an_election_and_a_failing_program() -> Result<()> {
    let recorder = Recorder::new("exit 1")?;
    let master_args = vec![format!("--notify-program={}", recorder.program())];
    let cluster = ClusterOptions { masters: 3, workers: 1, master_args, ..ClusterOptions::default() };
    let migration = Migration::prepare(FixtureOptions::new(cluster), "shop", &["s1"], &["shop"]).await?;

    migration
        .run(async |m| {
            m.grant_everything().await?;
            let table = "CREATE TABLE shop.users (id INT PRIMARY KEY, email VARCHAR(50) UNIQUE) SELECT 1 id, 'a' email";
            m.source.run(&["CREATE DATABASE shop", table]).await?;
            m.start_task().await?;

            m.target.run(&[&format!("INSERT INTO shop.users VALUES (2, '{ROW_VALUE}')")]).await?;
            m.source.run(&[&format!("INSERT INTO shop.users VALUES (3, '{ROW_VALUE}')")]).await?;
            let stopped = recorder.wait_for("stopped").await?;
            assert_eq!([&stopped["task"], &stopped["source"]], ["shop", "s1"]);
            assert_eq!(stopped["serverError"], 1062);
            assert!(m.cluster.dmctl(&["query-status", "shop"]).await?.stdout.contains(ROW_VALUE));

            // The restarted worker runs into the same error, which is no new problem.
            m.cluster.kill9("w1")?;
            recorder.wait_for("no-worker").await?;
            m.cluster.restart("w1")?;
            recorder.wait_for("resolved no-worker").await?;

            let first_leader = m.cluster.leader().await?;
            assert!(m.cluster.member(&first_leader)?.log_text()?.contains("cannot deliver a notification"));
            m.cluster.kill9(&first_leader)?;
            m.cluster.wait_ready().await?;
            m.target.run(&["DELETE FROM shop.users WHERE id = 2"]).await?;
            m.command(&["resume-task", "shop"]).await?;
            let resolved = recorder.wait_for("resolved task-stopped").await?;
            assert_ne!(resolved["sender"], first_leader);

            m.target.run(&["DELETE FROM shop.users WHERE id = 3"]).await?;
            assert_eq!(m.cluster.dmctl(&["diff", "shop"]).await?.code, 1);
            assert_eq!(recorder.wait_for("differs").await?["tables"], json!(["shop.users"]));
            m.command(&["diff", "shop", "--repair", "--yes"]).await?;
            recorder.wait_for("resolved tables-differ").await?;
            recorder.wait_for("ready").await?;

            m.command(&["--output", "json", "cutover", "shop", "--yes", "--admin", "root"]).await?;
            m.command(&["--output", "json", "cutover", "shop", "--finish", "--yes"]).await?;
            assert_eq!(recorder.wait_for("switched").await?["inCharge"], "target");
            Ok(())
        })
        .await?;

    // The first leader may have been killed between its last event and the record of it.
    let mut names = recorder.names()?;
    names.dedup_by(|a, b| a == b && a == "resolved no-worker");
    names.sort();
    let expected = [
        "differs",
        "no-worker",
        "ready",
        "resolved no-worker",
        "resolved tables-differ",
        "resolved task-stopped",
        "stopped",
        "switched",
    ];
    assert_eq!(names, expected);
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn a_program_that_cannot_run_is_rejected_at_the_start() -> Result<()> {
        for (program, code) in [("/bin/true", 0), ("/missing", 2), ("/bin", 2), ("/etc/passwd", 2)] {
            let output = isolated_command(bin_dir()?.join("dm-master"))
                .args(["--check-config", "--master-addr", "127.0.0.1:8261", "--notify-program", program])
                .output()
                .await?;

            let error = String::from_utf8(output.stderr)?;
            assert_eq!(
                (output.status.code(), error.contains("notify-program")),
                (Some(code), code != 0),
                "{error}"
            );
        }
        Ok(())
    }
}
