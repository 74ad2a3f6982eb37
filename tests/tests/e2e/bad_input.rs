//! Invalid input is rejected with one clear error in DM's format, and leaves nothing partly created.

use anyhow::{Result, ensure};
use dm_tests::{Cluster, Database, DatabaseOptions, Flavor, SourceFile, TaskFile};
use mysql_async::prelude::Queryable as _;

/// Checks that the master (`"result": false`) or dmctl itself (exit code 1) rejects the command with all of
/// `fragments`.
async fn assert_rejected(cluster: &Cluster, args: &[&str], fragments: &[&str]) -> Result<()> {
    let output = cluster.dmctl(args).await?;
    let text = format!("{}{}", output.stdout, output.stderr);
    // Like DM's client, dmctl prints the result of a failed pre-check verbatim, so the output may not be
    // JSON.
    let has_failed =
        output.stdout.contains("\"result\": false") && !output.stdout.contains("\"result\": true");
    ensure!(output.code != 0 || has_failed, "accepted: {args:?}: {text}");
    for fragment in fragments {
        ensure!(text.contains(fragment), "the output of {args:?} lacks {fragment:?}: {text}");
    }
    Ok(())
}

/// The parts of DM's error format.
const ERROR_FORMAT: &[&str] = &["[code=", ":class=", ":scope=", ":level=", "Message: "];

#[tokio::test]
async fn invalid_input_is_rejected_without_side_effects() -> Result<()> {
    let (good, no_binlog, statement) = tokio::try_join!(
        Database::start(Flavor::MariaDb, DatabaseOptions::default()),
        Database::start(Flavor::MariaDb, DatabaseOptions { binlog: false, ..DatabaseOptions::default() }),
        Database::start(Flavor::MariaDb, DatabaseOptions::default().line("binlog-format=STATEMENT")),
    )?;
    good.run(&["CREATE DATABASE one"]).await?;
    let cluster = Cluster::start(1, 1).await?;
    let file = |name: &str, text: &str| cluster.write(name, text).map(|p| p.display().to_string());

    let source = SourceFile::new("good", &good);
    let unknown = file("unknown.yaml", &(source.yaml() + "no-such-key: 1\n"))?;
    assert_rejected(&cluster, &["operate-source", "create", &unknown], &["no-such-key"]).await?;
    let wrong_type =
        file("type.yaml", &source.yaml().replace(&format!("port: {}", good.port()), "port: [1]"))?;
    assert_rejected(&cluster, &["operate-source", "create", &wrong_type], &["port"]).await?;
    let mut wrong_password = source.clone();
    wrong_password.user.1 = "wrong".to_owned();
    let wrong_password = file("nobody.yaml", &wrong_password.yaml())?;
    assert_rejected(&cluster, &["operate-source", "create", &wrong_password], ERROR_FORMAT).await?;
    let mut unreachable = source.clone();
    unreachable.port = dm_tests::free_port();
    let unreachable = file("unreachable.yaml", &unreachable.yaml())?;
    assert_rejected(&cluster, &["operate-source", "create", &unreachable], ERROR_FORMAT).await?;
    let listed = cluster.dmctl(&["operate-source", "show"]).await?.success()?;
    ensure!(
        listed["sources"].as_array().is_none_or(Vec::is_empty),
        "a rejected source was created: {listed}"
    );

    cluster.create_source(&source).await?;
    let again = file("again.yaml", &source.yaml())?;
    assert_rejected(&cluster, &["operate-source", "create", &again], ERROR_FORMAT).await?;

    let task = TaskFile::new("task", "good", &good, &["one"]);
    let mut no_source = task.clone();
    no_source.sources = vec!["nowhere".to_owned()];
    let no_source = file("no-source.yaml", &no_source.yaml())?;
    assert_rejected(&cluster, &["start-task", &no_source], &["nowhere"]).await?;
    let mut no_target = task.clone();
    no_target.target_port = dm_tests::free_port();
    let no_target = file("no-target.yaml", &no_target.yaml())?;
    assert_rejected(&cluster, &["start-task", &no_target], ERROR_FORMAT).await?;
    assert_rejected(&cluster, &["stop-task", "task"], &["task"]).await?;
    let bad = file("no-binlog.yaml", &SourceFile::new("no-binlog", &no_binlog).yaml())?;
    let expected = [ERROR_FORMAT, &["log_bin is OFF, and should be ON", "Workaround: "]].concat();
    assert_rejected(&cluster, &["operate-source", "create", &bad], &expected).await?;
    // A source with statement-based logging is accepted, because its tables can still be loaded.
    let copied = file("statement.yaml", &SourceFile::new("statement", &statement).yaml())?;
    let created = cluster.dmctl(&["operate-source", "create", &copied]).await?.success()?;
    let expected = "binlog_format is STATEMENT, and should be ROW";
    ensure!(created["sources"][0]["msg"].as_str().is_some_and(|msg| msg.contains(expected)), "{created}");
    let mut full_task = TaskFile::new("copies", "statement", &good, &["one"]);
    let replicating_task = file("follows.yaml", &full_task.yaml())?;
    assert_rejected(&cluster, &["start-task", &replicating_task], &[expected]).await?;
    full_task.mode = "full".to_owned();
    let full_task = file("copies.yaml", &full_task.yaml())?;
    let checked = cluster.dmctl(&["check-task", &full_task]).await?;
    ensure!(checked.stdout.contains("\"result\": true") && !checked.stdout.contains(expected), "{checked:?}");
    // A read-only account on the target is rejected.
    good.create_user("reader", "reader-word", "SELECT").await?;
    let mut reader = task.clone();
    reader.name = "reader".to_owned();
    reader.target_user = ("reader".to_owned(), "reader-word".to_owned());
    let reader = file("reader.yaml", &reader.yaml())?;
    let lacks = ["account 'reader'@'%' lacks CREATE, INSERT, UPDATE, DELETE", "GRANT ", "target_privilege"];
    assert_rejected(&cluster, &["start-task", &reader], &lacks).await?;

    let listed = cluster.dmctl(&["operate-source", "show"]).await?.success()?;
    let ids: Vec<&str> =
        listed["sources"].as_array().into_iter().flatten().filter_map(|s| s["source"].as_str()).collect();
    ensure!(ids == ["good", "statement"], "a rejected source was created: {listed}");
    let status = cluster.dmctl(&["query-status"]).await?.json()?;
    ensure!(status["tasks"].as_array().is_none_or(Vec::is_empty), "a rejected task was created: {status}");
    let mut conn = good.conn().await?;
    let meta: Vec<String> = conn.query("SHOW DATABASES LIKE 'dm_meta'").await?;
    ensure!(meta.is_empty(), "a rejected task has created {meta:?}");
    Ok(())
}
