//! Triggers, events and cascades that change rows outside the binlog.
use anyhow::{Context, Result};
use dm_proto::{
    pb::{Finding, QueryStatusRequest, sub_task_status::Status, worker_client::WorkerClient},
    worker::{
        CheckItem, ExamineRequest, ExaminedTask, MetaStage, ProcessError, Stage,
        worker_session_client::WorkerSessionClient,
    },
};
use dm_tests::{
    pairs::{MARIADB_TO_80, MARIADB_TO_MARIADB, MYSQL_57_TO_80, MYSQL_80_TO_57, Pair},
    wait_until,
};

use crate::{
    leader::Leader,
    scene::{CAUGHT_UP, Scene, TASK, checked, rows, same},
};

const DOUBLING: &str = "CREATE TRIGGER shop.twice BEFORE INSERT ON shop.t FOR EACH ROW SET NEW.v = NEW.v * 2";
const TABLE: [&str; 2] = ["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT)"];
const PARENT: &str = "CREATE TABLE shop.p (id INT PRIMARY KEY, v INT)";
const CHILD: &str = "CREATE TABLE shop.c (id INT PRIMARY KEY, p INT, CONSTRAINT f FOREIGN KEY (p) REFERENCES shop.p (id) ON DELETE CASCADE)";
const KEYLESS_CHILD: &str = "CREATE TABLE shop.c (id INT PRIMARY KEY, p INT)";
const ADD_KEY: &str = "ALTER TABLE shop.c ADD FOREIGN KEY (p) REFERENCES shop.p (id) ON DELETE CASCADE";
const FAMILY_ROWS: [&str; 2] =
    ["INSERT INTO shop.p VALUES (1, 0), (2, 0)", "INSERT INTO shop.c VALUES (10, 1), (20, 2)"];
const WITHOUT_PARENT: (&str, &str) = (
    "    block-allow-list: b\n",
    "block-allow-list:\n  b:\n    ignore-tables:\n      - {db-name: shop, tbl-name: p}\n",
);
const WITHOUT_PARENT_DELETES: (&str, &str) = (
    "    filter-rules: [f]\n",
    "filters:\n  f: {schema-pattern: shop, table-pattern: p, events: [delete], action: Ignore}\n",
);

/// Returns the warnings and failures of one pre-check item.
pub async fn complaints(scene: &Scene, name: &str) -> Result<Vec<CheckItem>> {
    let items = checked(scene).await?.items;
    assert!(items.iter().any(|item| item.name == name), "no item {name}: {items:?}");
    Ok(items.into_iter().filter(|item| item.name == name && item.state != "success").collect())
}

/// Asserts that an item has a complaint in this state that contains all the words.
pub async fn assert_item(scene: &Scene, name: &str, state: &str, words: &[&str]) -> Result<CheckItem> {
    let items = complaints(scene, name).await?;
    let found =
        items.iter().find(|item| item.state == state && words.iter().all(|word| item.message.contains(word)));
    found.cloned().with_context(|| format!("no {state} with {words:?}: {items:?}"))
}

pub async fn assert_passes(scene: &Scene, name: &str) -> Result<()> {
    assert_eq!(complaints(scene, name).await?, []);
    Ok(())
}

/// Waits until the task has stopped, and returns its error.
pub async fn stop_error(leader: &Leader, code: i32) -> Result<ProcessError> {
    let stopped =
        leader.until("the task stops", CAUGHT_UP, |s| s.stage() == Stage::Paused && !s.errors.is_empty());
    let error = stopped.await?.errors.remove(0);
    assert_eq!(error.code, code, "{error:?}");
    Ok(error)
}

/// Waits until the task runs and has a finding with these words.
pub async fn runs_with_finding(leader: &Leader, words: &str) -> Result<()> {
    let reported = leader.until(words, CAUGHT_UP, |s| {
        s.stage() == Stage::Running && s.findings.iter().any(|finding| finding.message.contains(words))
    });
    reported.await.map(drop)
}

/// Returns `synced` as `query-status` shows it.
pub async fn is_synced(scene: &Scene) -> Result<bool> {
    let mut client = WorkerClient::connect(format!("http://{}", scene.address)).await?;
    let status = client.query_status(QueryStatusRequest { name: TASK.to_owned() }).await?.into_inner();
    Ok(status.sub_task_status.iter().any(|s| matches!(&s.status, Some(Status::Sync(sync)) if sync.synced)))
}

pub async fn until_synced(scene: &Scene) -> Result<()> {
    wait_until(CAUGHT_UP, "synced", async || is_synced(scene).await).await
}

/// Polls `query-status` until the task stops, and fails if it ever reports `synced`.
pub async fn stops_without_synced(scene: &Scene, leader: &Leader, code: i32) -> Result<ProcessError> {
    wait_until(CAUGHT_UP, "the task stops", async || {
        assert!(!is_synced(scene).await?, "the task reports synced");
        Ok(leader.reports.borrow().sources[0].subtasks[0].stage() == Stage::Paused)
    })
    .await?;
    stop_error(leader, code).await
}

/// Returns what `doctor` finds about the task.
pub async fn doctor(scene: &Scene) -> Result<Vec<Finding>> {
    let request = ExamineRequest {
        source_id: "s1".to_owned(),
        source_config: scene.source_config(),
        tasks: vec![ExaminedTask { config: scene.task_config(), ..ExaminedTask::default() }],
        ..ExamineRequest::default()
    };
    let mut client = WorkerSessionClient::connect(format!("http://{}", scene.address)).await?;
    Ok(client.examine(request).await?.into_inner().findings)
}

/// Stops the worker and leaves the task as an earlier release would have created it. `change` runs on the target.
pub async fn upgrade(scene: &mut Scene, change: &[&str]) -> Result<Leader> {
    scene.worker().kill9()?;
    scene.target.run(&[&format!("ALTER TABLE dm_meta.{TASK}_lane COMMENT ''")]).await?;
    scene.target.run(change).await?;
    scene.start_worker()?;
    scene.sync(2, 2, MetaStage::MetaCreated).await
}

/// Returns a task that loads first, with the same tables on both servers.
async fn scene_with((source, target): Pair, tables: &[&str]) -> Result<Scene> {
    let mut scene = Scene::start(source, target, true).await?;
    scene.load_first();
    tokio::try_join!(scene.source.run(tables), scene.target.run(tables))?;
    Ok(scene)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pre_check_names_triggers_and_enabled_events() -> Result<()> {
    for pair in [MARIADB_TO_MARIADB, MYSQL_57_TO_80, MYSQL_80_TO_57] {
        let mut scene = scene_with(pair, &TABLE).await?;
        let event = |name: &str, state: &str, table: &str| {
            format!(
                "CREATE EVENT {name} ON SCHEDULE EVERY 1 DAY STARTS NOW() + INTERVAL 1 DAY {state} DO DELETE FROM {table}"
            )
        };
        scene
            .target
            .run(&[
                "CREATE DATABASE jobs",
                "CREATE TABLE shop.own (v INT)",
                "CREATE TRIGGER shop.harmless BEFORE INSERT ON shop.own FOR EACH ROW SET NEW.v = 1",
                &event("shop.disabled", "DISABLE", "t"),
                &event("jobs.unrelated", "ENABLE", "jobs.t"),
            ])
            .await?;
        for item in ["target_triggers", "target_events", "catalog_visibility"] {
            assert_passes(&scene, item).await?;
        }
        scene
            .target
            .run(&[
                DOUBLING,
                &event("shop.inside", "ENABLE", "t"),
                &event("jobs.outside", "ENABLE", "shop.t"),
            ])
            .await?;
        let item =
            assert_item(&scene, "target_triggers", "failure", &["`shop`.`twice` on `shop`.`t`"]).await?;
        assert_eq!(item.error.context("no error")?.code, 51102);
        assert_item(&scene, "target_events", "failure", &["`jobs`.`outside`, `shop`.`inside`"]).await?;

        scene.with_rules("", "ignore-checking-items: [target_triggers, target_events]\n");
        assert_item(&scene, "target_triggers", "warning", &["twice"]).await?;
        let _leader = scene.sync(1, 1, MetaStage::MetaNone).await?;
        until_synced(&scene).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_writes_no_row_into_a_routed_table_with_a_trigger() -> Result<()> {
    let mut scene = scene_with(MARIADB_TO_MARIADB, &TABLE).await?;
    scene.source.run(&["RENAME TABLE shop.t TO shop.shard", "INSERT INTO shop.shard VALUES (1, 1)"]).await?;
    scene.target.run(&[DOUBLING]).await?;
    scene.with_rules(
        "    route-rules: [r]\n",
        "routes:\n  r: {schema-pattern: shop, table-pattern: shard, target-schema: shop, target-table: t}\n",
    );
    let leader = scene.leader(1).await?;
    leader.assign(scene.bound(1, MetaStage::MetaNone)).await?;
    stop_error(&leader, 51102).await?;
    assert_eq!(rows(&scene.target, "SELECT * FROM shop.t").await?, [""; 0]);

    // No row was harmed, so the task is synced once the trigger is gone.
    scene.target.run(&["DROP TRIGGER shop.twice"]).await?;
    scene.resume(&leader).await?;
    until_synced(&scene).await?;
    same(&scene, "SELECT * FROM shop.shard", "SELECT * FROM shop.t").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_trigger_stops_the_task_which_is_never_synced_with_its_rows() -> Result<()> {
    for pair in [MARIADB_TO_MARIADB, MYSQL_57_TO_80, MYSQL_80_TO_57] {
        let scene = scene_with(pair, &TABLE).await?;
        let leader = scene.sync(1, 1, MetaStage::MetaNone).await?;
        until_synced(&scene).await?;
        scene.target.run(&[DOUBLING]).await?;
        scene.source.run(&["INSERT INTO shop.t VALUES (1, 1)"]).await?;
        let error = stops_without_synced(&scene, &leader, 51102).await?;
        assert!(error.message.contains("`shop`.`twice`"), "{error:?}");

        scene.target.run(&["DROP TRIGGER shop.twice"]).await?;
        // A periodic check may have found the trigger before the row arrived.
        let harmed = !rows(&scene.target, "SELECT * FROM shop.t").await?.is_empty();
        scene.resume(&leader).await?;
        scene.caught_up().await?;
        if harmed {
            runs_with_finding(&leader, "may be wrong").await?;
            assert!(!is_synced(&scene).await?);
            scene.target.run(&["UPDATE shop.t SET v = 1"]).await?;
            scene.start_anew(&leader, 2, |_| {}).await?;
        }
        until_synced(&scene).await?;
        same(&scene, "SELECT * FROM shop.t", "SELECT * FROM shop.t").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_an_event_changed_withhold_synced_after_a_worker_restart() -> Result<()> {
    let mut scene = scene_with(MARIADB_TO_MARIADB, &TABLE).await?;
    scene.source.run(&["INSERT INTO shop.t VALUES (1, 1)"]).await?;
    let leader = scene.sync(1, 1, MetaStage::MetaNone).await?;
    // The guard does not see through the view, so it finds the event only after that has run.
    let job = [
        "CREATE DATABASE jobs",
        "CREATE VIEW jobs.v AS SELECT * FROM shop.t",
        "SET GLOBAL event_scheduler = ON",
        "CREATE EVENT jobs.sweep ON SCHEDULE EVERY 1 DAY DO DELETE FROM v",
    ];
    scene.target.run(&job).await?;
    wait_until(CAUGHT_UP, "the event", async || {
        Ok(rows(&scene.target, "SELECT * FROM shop.t").await?.is_empty())
    })
    .await?;
    scene.target.run(&["ALTER EVENT jobs.sweep DO DELETE FROM shop.t"]).await?;
    stop_error(&leader, 51102).await?;

    scene.worker().kill9()?;
    scene.target.run(&["DROP DATABASE jobs"]).await?;
    scene.start_worker()?;
    let leader = scene.sync(2, 2, MetaStage::MetaCreated).await?;
    scene.caught_up().await?;
    runs_with_finding(&leader, "may be wrong").await?;
    assert!(!is_synced(&scene).await?);

    scene.target.run(&["INSERT INTO shop.t VALUES (1, 1)"]).await?;
    scene.start_anew(&leader, 3, |_| {}).await?;
    until_synced(&scene).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_table_with_unverified_generated_columns_is_a_finding() -> Result<()> {
    let scene = scene_with(MARIADB_TO_MARIADB, &TABLE).await?;
    let leader = scene.sync(1, 1, MetaStage::MetaNone).await?;
    scene
        .source
        .run(&["CREATE TABLE shop.g (a INT, b INT AS (a) STORED)", "INSERT INTO shop.g (a) VALUES (1)"])
        .await?;
    runs_with_finding(&leader, "cannot compare the values with the source's: `shop`.`g`").await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_is_enabled_later_stops_the_task() -> Result<()> {
    let scene = scene_with(MARIADB_TO_80, &TABLE).await?;
    scene
        .target
        .run(&["CREATE EVENT shop.sweep ON SCHEDULE EVERY 1 DAY DISABLE DO DELETE FROM shop.t"])
        .await?;
    let leader = scene.sync(1, 1, MetaStage::MetaNone).await?;
    scene.target.run(&["ALTER EVENT shop.sweep ENABLE"]).await?;
    assert!(stop_error(&leader, 51102).await?.message.contains("`shop`.`sweep`"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgraded_task_reports_its_old_trigger_and_stops_for_a_new_one() -> Result<()> {
    let mut scene = scene_with(MARIADB_TO_MARIADB, &TABLE).await?;
    drop(scene.sync(1, 1, MetaStage::MetaNone).await?);
    let audit = [
        "CREATE TABLE shop.log (id INT)",
        "CREATE TRIGGER shop.audit AFTER INSERT ON shop.t FOR EACH ROW INSERT INTO shop.log VALUES (NEW.id)",
    ];
    let leader = upgrade(&mut scene, &audit).await?;
    runs_with_finding(&leader, "`shop`.`audit`").await?;
    scene.source.run(&["INSERT INTO shop.t VALUES (1, 1)"]).await?;
    until_synced(&scene).await?;
    assert_item(&scene, "target_triggers", "warning", &["audit"]).await?;
    let found = doctor(&scene).await?;
    assert!(found.iter().any(|f| f.kind == "target-triggers" && f.summary.contains("audit")), "{found:?}");

    scene.target.run(&[DOUBLING]).await?;
    let error = stop_error(&leader, 51102).await?;
    assert!(error.message.contains("twice") && !error.message.contains("audit"), "{error:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pre_check_finds_a_parent_that_any_filter_excludes() -> Result<()> {
    let expression =
        |key: &str| format!("expression-filter:\n  e: {{schema: shop, table: p, {key}: v = 1}}\n");
    let with_expression = "    expression-filters: [e]\n";
    for pair in [MARIADB_TO_MARIADB, MYSQL_57_TO_80, MYSQL_80_TO_57] {
        let mut scene = scene_with(pair, &[TABLE[0], PARENT, CHILD]).await?;
        // With only SELECT, MariaDB does not list the referential actions.
        scene
            .source
            .create_user(
                "reader",
                scene.source.password(),
                "SELECT, RELOAD, REPLICATION SLAVE, REPLICATION CLIENT",
            )
            .await?;
        scene.source_user = "reader";
        assert_passes(&scene, "foreign_key_cascades").await?;
        for ((instance, sections), reason) in [
            (WITHOUT_PARENT, "is excluded"),
            (WITHOUT_PARENT_DELETES, "event filter"),
            ((with_expression, &expression("delete-value-expr")), "expression filter"),
            ((with_expression, &expression("insert-value-expr")), "expression filter"),
            (("    mydumper-config-name: m\n", "mydumpers:\n  m: {where: id > 1}\n"), "does not copy"),
        ] {
            scene.with_rules(instance, sections);
            let words = ["`shop`.`c` references `shop`.`p` ON DELETE", reason];
            assert_item(&scene, "foreign_key_cascades", "failure", &words).await?;
        }
        // The key has no ON UPDATE action, and an archive wants no deletes in either table.
        for (instance, sections) in [
            (with_expression, expression("update-old-value-expr").as_str()),
            (
                "    filter-rules: [f]\n",
                "filters:\n  f: {schema-pattern: shop, events: [delete], action: Ignore}\n",
            ),
        ] {
            scene.with_rules(instance, sections);
            assert_passes(&scene, "foreign_key_cascades").await?;
        }
        scene.with_rules("", "");
        for change in ["ALTER TABLE shop.c DROP FOREIGN KEY f", &ADD_KEY.replace("CASCADE", "SET NULL")] {
            scene.target.run(&[change]).await?;
            assert_item(&scene, "foreign_key_cascades", "failure", &["the target has no foreign key"])
                .await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_is_added_later_stops_the_task_before_its_cascade_is_lost() -> Result<()> {
    for (pair, (instance, sections)) in
        [(MARIADB_TO_80, WITHOUT_PARENT), (MYSQL_57_TO_80, WITHOUT_PARENT_DELETES)]
    {
        let mut scene = Scene::start(pair.0, pair.1, true).await?;
        scene.with_rules(instance, sections);
        let leader = scene.sync(1, 1, MetaStage::MetaNone).await?;
        scene.source.run(&[TABLE[0], PARENT, KEYLESS_CHILD, FAMILY_ROWS[0], FAMILY_ROWS[1]]).await?;
        // The stream reads this DELETE when the source already has the key.
        scene.pause(&leader).await?;
        let harmless = [
            "INSERT INTO shop.p VALUES (3, 0)",
            "DELETE FROM shop.p WHERE id = 3",
            ADD_KEY,
            "UPDATE shop.p SET v = 1",
        ];
        scene.source.run(&harmless).await?;
        scene.resume(&leader).await?;
        scene.caught_up().await?;
        runs_with_finding(&leader, "`shop`.`c` references `shop`.`p`").await?;
        scene.source.run(&["DELETE FROM shop.p WHERE id = 1"]).await?;
        let error = stops_without_synced(&scene, &leader, 51103).await?;
        assert!(
            error.message.contains("DELETE on `shop`.`p`") && error.message.contains("startLocation"),
            "{error:?}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cascade_through_an_excluded_table_stops_the_task() -> Result<()> {
    let mut scene = Scene::start(MARIADB_TO_MARIADB.0, MARIADB_TO_MARIADB.1, true).await?;
    scene.with_rules(WITHOUT_PARENT.0, WITHOUT_PARENT.1);
    let leader = scene.sync(1, 1, MetaStage::MetaNone).await?;
    let middle = "CREATE TABLE shop.p (id INT PRIMARY KEY, v INT, FOREIGN KEY (v) REFERENCES shop.t (id) ON DELETE CASCADE)";
    scene.source.run(&[TABLE[0], TABLE[1], middle, CHILD, "INSERT INTO shop.t VALUES (0, 0)"]).await?;
    scene.source.run(&[FAMILY_ROWS[0], FAMILY_ROWS[1], "DELETE FROM shop.t"]).await?;
    assert!(stop_error(&leader, 51103).await?.message.contains("DELETE on `shop`.`t`"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_the_target_loses_or_never_gets_stops_the_task() -> Result<()> {
    for filtered in [false, true] {
        let child = if filtered { KEYLESS_CHILD } else { CHILD };
        let mut scene = scene_with(MARIADB_TO_MARIADB, &[TABLE[0], PARENT, child]).await?;
        let filter = "filters:\n  f: {schema-pattern: shop, sql-pattern: ['FOREIGN KEY'], action: Ignore}\n";
        scene.with_rules("    filter-rules: [f]\n", filter);
        scene.source.run(&FAMILY_ROWS).await?;
        let leader = scene.sync(1, 1, MetaStage::MetaNone).await?;
        until_synced(&scene).await?;
        match filtered {
            true => scene.source.run(&[ADD_KEY]).await?,
            false => scene.target.run(&["ALTER TABLE shop.c DROP FOREIGN KEY f"]).await?,
        }
        scene.source.run(&["DELETE FROM shop.p WHERE id = 1"]).await?;
        let error = stops_without_synced(&scene, &leader, 51103).await?;
        assert!(error.message.contains("the target has no foreign key"), "{error:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgraded_task_reports_a_lost_cascade_and_keeps_running() -> Result<()> {
    let mut scene = Scene::start(MARIADB_TO_MARIADB.0, MARIADB_TO_MARIADB.1, true).await?;
    scene.with_rules(WITHOUT_PARENT.0, WITHOUT_PARENT.1);
    let leader = scene.sync(1, 1, MetaStage::MetaNone).await?;
    scene.source.run(&[TABLE[0], PARENT, CHILD, FAMILY_ROWS[0]]).await?;
    scene.caught_up().await?;
    drop(leader);
    let leader = upgrade(&mut scene, &[]).await?;
    scene.source.run(&["DELETE FROM shop.p WHERE id = 1"]).await?;
    scene.caught_up().await?;
    runs_with_finding(&leader, "DELETE on `shop`.`p`").await?;
    assert_item(&scene, "foreign_key_cascades", "warning", &["is excluded"]).await.map(drop)
}
