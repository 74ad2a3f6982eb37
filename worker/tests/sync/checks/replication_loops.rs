//! A task never applies writes that came from its own target.
use anyhow::{Context, Result, ensure};
use dm_proto::worker::{BoundSource, CheckItem, CheckRequest, RunningSubtask, Stage, Subtask, SubtaskReport};
use dm_tests::{
    Database, DatabaseOptions, SOURCE_USER, Server, TARGET_USER,
    pairs::{MARIADB_TO_80, MARIADB_TO_MARIADB, MYSQL_57_TO_80, MYSQL_80_TO_84, Pair},
    wait_until,
};
use mysql_async::{Row, prelude::Queryable};

use crate::harness::{
    fixture::{CATCH_UP_TIMEOUT, WorkerFixture},
    leader::{Leader, request_pre_check},
};

const LOOP_ERROR_CODE: i32 = 51100;
const SCHEMA: [&str; 4] = [
    "CREATE DATABASE shop",
    "CREATE TABLE shop.k (id INT PRIMARY KEY, v INT)",
    "CREATE TABLE shop.n (v INT)",
    "INSERT INTO shop.k VALUES (1, 0)",
];

/// A task whose source ID equals its name.
#[derive(Clone)]
struct Task {
    name: &'static str,
    source: String,
    config: String,
}

impl Task {
    /// Creates a task that starts at the current end of the binlog. `route` is a database or table and its
    /// name on the target.
    async fn new(name: &'static str, from: &Database, to: &Database, route: (&str, &str)) -> Result<Self> {
        let status: Row =
            from.conn().await?.query_first(from.server().show_binlog_status()).await?.context("no binlog")?;
        let (file, position): (String, u64) =
            (status.get(0).context("file")?, status.get(1).context("position")?);
        let split =
            |name: &str| name.split_once('.').map(|(schema, table)| (schema.to_owned(), table.to_owned()));
        let (list, rule) = match split(route.0).zip(split(route.1)) {
            Some(((schema, table), (to_schema, to_table))) => (
                format!("do-tables: [{{db-name: {schema}, tbl-name: {table}}}]"),
                format!(
                    "schema-pattern: {schema}, table-pattern: {table}, target-schema: {to_schema}, target-table: {to_table}"
                ),
            ),
            None => (
                format!("do-dbs: [{}]", route.0),
                format!("schema-pattern: {}, target-schema: {}", route.0, route.1),
            ),
        };
        let account = |host, server: &Database, user| {
            format!(
                "{{host: {host}, port: {}, user: {user}, password: '{}'}}",
                server.port(),
                server.password()
            )
        };
        Ok(Self {
            name,
            source: format!("source-id: {name}\nfrom: {}\n", account("127.0.0.1", from, SOURCE_USER)),
            // Use a host name that differs from the source's, so that comparing addresses would not find a
            // loop.
            config: format!(
                "name: {name}\ntask-mode: incremental\ntarget-database: {}\nmysql-instances:\n  - source-id: {name}\n    \
                 meta: {{binlog-name: {file}, binlog-pos: {position}}}\n    block-allow-list: l\n    route-rules: [r]\n\
                 block-allow-list:\n  l: {{{list}}}\nroutes:\n  r: {{{rule}}}\n",
                account("localhost", to, TARGET_USER)
            ),
        })
    }

    fn loading_first(mut self) -> Self {
        self.config = self.config.replace("task-mode: incremental", "task-mode: all");
        self
    }

    fn bound_source(&self, epoch: u64) -> BoundSource {
        let subtask = Subtask {
            task: self.name.to_owned(),
            config: self.config.clone(),
            task_revision: 1,
            desired: Stage::Running.into(),
            ..Subtask::default()
        };
        BoundSource {
            source_id: self.name.to_owned(),
            epoch,
            config: self.source.clone(),
            subtasks: vec![subtask],
            ..BoundSource::default()
        }
    }

    /// Returns the result of the replication loop pre-check, given that `others` are running.
    async fn check_for_loop(&self, fixture: &WorkerFixture, others: &[&Self]) -> Result<CheckItem> {
        let running = others.iter().map(|task| RunningSubtask {
            source_id: task.name.to_owned(),
            source_config: task.source.clone(),
            task_config: task.config.clone(),
        });
        let request = CheckRequest {
            source_id: self.name.to_owned(),
            source_config: self.source.clone(),
            task_config: format!("{}ignore-checking-items: [all]\n", self.config),
            running: running.collect(),
            ..CheckRequest::default()
        };
        let items = request_pre_check(&fixture.address, request).await?.items;
        items.iter().find(|item| item.name == "replication_loop").cloned().context(format!("{items:?}"))
    }
}

const SHOP: (&str, &str) = ("shop", "shop");

/// Starts servers A (the fixture's source) and B (its target) with the same tables.
async fn two_servers((a, b): Pair) -> Result<(WorkerFixture, Leader)> {
    let fixture = WorkerFixture::start(a, b, true).await?;
    tokio::try_join!(fixture.source.run(&SCHEMA), fixture.target.run(&SCHEMA))?;
    let leader = fixture.leader(1).await?;
    Ok((fixture, leader))
}

/// Runs tasks without a pre-check, as if they belonged to different clusters.
async fn assign_tasks(leader: &Leader, epoch: u64, tasks: &[&Task]) -> Result<()> {
    leader.assign(tasks.iter().map(|task| task.bound_source(epoch)).collect()).await
}

async fn wait_for_loop_error(leader: &Leader, task: &Task) -> Result<SubtaskReport> {
    let report = leader
        .wait_for_subtask(task.name, CATCH_UP_TIMEOUT, |s| s.task == task.name && s.stage() == Stage::Paused)
        .await?;
    ensure!(report.errors.iter().any(|error| error.code == LOOP_ERROR_CODE), "{:?}", report.errors);
    Ok(report)
}

async fn wait_for_rows(server: &Database, sql: &str, expected: &[&str]) -> Result<()> {
    // The table may not exist yet.
    wait_until(CATCH_UP_TIMEOUT, sql, || async {
        Ok(server.rows(sql).await.is_ok_and(|found| found == expected))
    })
    .await
}

fn loop_error_message(item: &CheckItem) -> &str {
    assert_eq!(item.error.as_ref().map(|error| error.code), Some(LOOP_ERROR_CODE), "{item:?}");
    &item.message
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_maps_a_table_to_itself_is_rejected_and_writes_nothing() -> Result<()> {
    let (fixture, leader) = two_servers(MARIADB_TO_MARIADB).await?;
    let a = &fixture.source;
    let task = Task::new("same", a, a, SHOP).await?;
    assert!(loop_error_message(&task.check_for_loop(&fixture, &[]).await?).contains("into itself"));
    let before_any_table = Task::new("same", a, a, ("later", "later")).await?;
    loop_error_message(&before_any_table.check_for_loop(&fixture, &[]).await?);

    a.run(&["INSERT INTO shop.n VALUES (1)"]).await?;
    let mut loading = Task::new("loading", a, a, ("shop.n", "shop.n")).await?.loading_first();
    loading.source += "server-id: 77\n";
    assign_tasks(&leader, 1, &[&task, &loading]).await?;
    wait_for_loop_error(&leader, &task).await?;
    wait_for_loop_error(&leader, &loading).await?;
    assert_eq!(a.rows("SELECT v FROM shop.n").await?, ["'1'"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn opposite_tasks_are_rejected_and_stop_before_a_write_returns() -> Result<()> {
    let (fixture, leader) = two_servers(MYSQL_57_TO_80).await?;
    let (a, b) = (&fixture.source, &fixture.target);
    // A marker has to survive minimal row images.
    b.run(&["SET GLOBAL binlog_row_image = MINIMAL"]).await?;
    let (forward, reverse) =
        (Task::new("forward", a, b, SHOP).await?, Task::new("reverse", b, a, SHOP).await?);
    let item = reverse.check_for_loop(&fixture, &[&forward]).await?;
    assert!(loop_error_message(&item).contains("through task forward"));
    assert!(item.instruction.contains("`dmctl stop-task forward`"), "{item:?}");

    assign_tasks(&leader, 1, &[&forward, &reverse]).await?;
    a.run(&["UPDATE shop.k SET v = v + 1"; 200]).await?;
    let report = wait_for_loop_error(&leader, &reverse).await?;
    assert!(!report.errors[0].workaround.contains("binlog skip"), "{:?}", report.errors);
    wait_for_rows(b, "SELECT v FROM shop.k", &["'200'"]).await?;
    assert_eq!(a.rows("SELECT v FROM shop.k").await?, ["'200'"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_forward_task_does_not_replay_the_reverse_tasks_writes() -> Result<()> {
    let (fixture, leader) = two_servers(MYSQL_80_TO_84).await?;
    let (a, b) = (&fixture.source, &fixture.target);
    let forward = Task::new("forward", a, b, SHOP).await?;
    assign_tasks(&leader, 1, &[&forward]).await?;
    a.run(&["INSERT INTO shop.n VALUES (1)"]).await?;
    wait_for_rows(b, "SELECT v FROM shop.n", &["'1'"]).await?;
    fixture.pause(&leader).await?;

    let reverse = Task::new("reverse", b, a, SHOP).await?;
    assert_eq!(reverse.check_for_loop(&fixture, &[]).await?.state, "success");
    assign_tasks(&leader, 2, &[&reverse]).await?;
    b.run(&["INSERT INTO shop.n VALUES (2)"]).await?;
    wait_for_rows(a, "SELECT v FROM shop.n", &["'1'", "'2'"]).await?;

    assign_tasks(&leader, 3, &[&forward]).await?;
    wait_for_loop_error(&leader, &forward).await?;
    assert_eq!(b.rows("SELECT v FROM shop.n").await?, ["'1'", "'2'"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn ddl_does_not_return_even_after_a_restart() -> Result<()> {
    let (fixture, leader) = two_servers(MARIADB_TO_80).await?;
    let (a, b) = (&fixture.source, &fixture.target);
    let (forward, reverse) =
        (Task::new("forward", a, b, SHOP).await?, Task::new("reverse", b, a, SHOP).await?);
    assign_tasks(&leader, 1, &[&forward]).await?;
    a.run(&["TRUNCATE TABLE shop.k", "INSERT INTO shop.k VALUES (2, 2)"]).await?;
    wait_for_rows(b, "SELECT id FROM shop.k", &["'2'"]).await?;

    assign_tasks(&leader, 2, &[&reverse]).await?;
    wait_for_loop_error(&leader, &reverse).await?;
    fixture.resume(&leader).await?;
    leader
        .wait_for_subtask("the second stop", CATCH_UP_TIMEOUT, |s| {
            s.resume_serial == 1 && s.stage() == Stage::Paused
        })
        .await?;
    assert_eq!(a.rows("SELECT id FROM shop.k").await?, ["'2'"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_runs_until_a_third_task_closes_it() -> Result<()> {
    let (fixture, leader) = two_servers(MARIADB_TO_MARIADB).await?;
    let (a, b) = (&fixture.source, &fixture.target);
    let c = &Database::start(Server::MySql57, DatabaseOptions::default()).await?;
    c.run(&SCHEMA.map(|sql| sql.replace("shop", "store")).each_ref().map(String::as_str)).await?;
    let first = Task::new("first", a, b, SHOP).await?;
    let second = Task::new("second", b, c, ("shop", "store")).await?;
    let third = Task::new("third", c, a, ("store", "shop")).await?;
    assert_eq!(second.check_for_loop(&fixture, &[&first]).await?.state, "success");
    assert!(
        loop_error_message(&third.check_for_loop(&fixture, &[&first, &second]).await?)
            .contains("task first, then task second")
    );

    assign_tasks(&leader, 1, &[&first, &second, &third]).await?;
    a.run(&["INSERT INTO shop.n VALUES (1)"]).await?;
    wait_for_loop_error(&leader, &third).await?;
    for (server, sql) in [(a, "SELECT v FROM shop.n"), (c, "SELECT v FROM store.n")] {
        assert_eq!(server.rows(sql).await?, ["'1'"]);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_that_form_no_cycle_keep_running() -> Result<()> {
    let (fixture, leader) = two_servers(MARIADB_TO_MARIADB).await?;
    let (a, b) = (&fixture.source, &fixture.target);
    let mut tasks = [
        // Different tables of one database in opposite directions.
        Task::new("keyed", a, b, ("shop.k", "shop.k")).await?,
        Task::new("keyless", b, a, ("shop.n", "shop.n")).await?,
        // A chain within one server.
        Task::new("copy", a, a, ("shop", "copy")).await?.loading_first(),
        Task::new("archive", a, a, ("copy", "archive")).await?,
    ];
    for (task, id) in tasks.iter_mut().zip(70..) {
        task.source += &format!("server-id: {id}\n");
    }
    for task in &tasks {
        let others: Vec<&Task> = tasks.iter().filter(|other| other.name != task.name).collect();
        assert_eq!(task.check_for_loop(&fixture, &others).await?.state, "success", "{}", task.name);
    }
    assign_tasks(&leader, 1, &tasks.each_ref()).await?;
    a.run(&["UPDATE shop.k SET v = 5"]).await?;
    b.run(&["INSERT INTO shop.n VALUES (7)"]).await?;
    wait_for_rows(b, "SELECT v FROM shop.k", &["'5'"]).await?;
    wait_for_rows(a, "SELECT k.v, n.v FROM archive.k, archive.n", &["'5', '7'"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_is_a_replica_of_the_target_is_rejected() -> Result<()> {
    let fixture = WorkerFixture::start(Server::MySql80, Server::MySql80, true).await?;
    let (replica, primary) = (&fixture.source, &fixture.target);
    let follow = format!(
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {}, SOURCE_USER = '{SOURCE_USER}', \
         SOURCE_PASSWORD = '{}', GET_SOURCE_PUBLIC_KEY = 1, SOURCE_AUTO_POSITION = 1",
        primary.port(),
        primary.password()
    );
    replica.run(&[&follow, "START REPLICA"]).await?;
    primary.run(&SCHEMA).await?;
    wait_for_rows(replica, "SELECT id FROM shop.k", &["'1'"]).await?;
    let task = Task::new("back", replica, primary, SHOP).await?;
    assert!(loop_error_message(&task.check_for_loop(&fixture, &[]).await?).contains("native replication"));
    let elsewhere = Task::new("back", replica, primary, ("shop", "copy")).await?;
    assert_eq!(elsewhere.check_for_loop(&fixture, &[]).await?.state, "success");
    Ok(())
}
