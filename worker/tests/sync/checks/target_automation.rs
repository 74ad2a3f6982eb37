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
    DatabaseOptions,
    pairs::{MARIADB_TO_80, MARIADB_TO_MARIADB, MYSQL_57_TO_80, MYSQL_80_TO_57, Pair},
    wait_until,
};

use crate::harness::{
    fixture::{CATCH_UP_TIMEOUT, TASK, WorkerFixture, assert_same_rows, run_pre_check},
    leader::Leader,
};

const DOUBLING_TRIGGER: &str =
    "CREATE TRIGGER shop.twice BEFORE INSERT ON shop.t FOR EACH ROW SET NEW.v = NEW.v * 2";
const TABLE: [&str; 2] = ["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT)"];
const PARENT: &str = "CREATE TABLE shop.p (id INT PRIMARY KEY, v INT)";
const CHILD: &str = "CREATE TABLE shop.c (id INT PRIMARY KEY, p INT, CONSTRAINT f FOREIGN KEY (p) REFERENCES shop.p (id) ON DELETE CASCADE)";
const KEYLESS_CHILD: &str = "CREATE TABLE shop.c (id INT PRIMARY KEY, p INT)";
const ADD_KEY: &str = "ALTER TABLE shop.c ADD FOREIGN KEY (p) REFERENCES shop.p (id) ON DELETE CASCADE";
const PARENT_AND_CHILD_ROWS: [&str; 2] =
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
pub(super) async fn warnings_and_failures(fixture: &WorkerFixture, name: &str) -> Result<Vec<CheckItem>> {
    let items = run_pre_check(fixture).await?.items;
    assert!(items.iter().any(|item| item.name == name), "no item {name}: {items:?}");
    Ok(items.into_iter().filter(|item| item.name == name && item.state != "success").collect())
}

/// Asserts that pre-check item `name` has a result in `state` whose message contains all the `words`, and
/// returns it.
pub(super) async fn assert_item(
    fixture: &WorkerFixture,
    name: &str,
    state: &str,
    words: &[&str],
) -> Result<CheckItem> {
    let items = warnings_and_failures(fixture, name).await?;
    let found =
        items.iter().find(|item| item.state == state && words.iter().all(|word| item.message.contains(word)));
    found.cloned().with_context(|| format!("no {state} with {words:?}: {items:?}"))
}

pub(super) async fn assert_passes(fixture: &WorkerFixture, name: &str) -> Result<()> {
    assert_eq!(warnings_and_failures(fixture, name).await?, []);
    Ok(())
}

/// Waits until the task has stopped, and returns its error.
pub(super) async fn stop_error(leader: &Leader, code: i32) -> Result<ProcessError> {
    let stopped = leader.wait_for_subtask("the task stops", CATCH_UP_TIMEOUT, |s| {
        s.stage() == Stage::Paused && !s.errors.is_empty()
    });
    let error = stopped.await?.errors.remove(0);
    assert_eq!(error.code, code, "{error:?}");
    Ok(error)
}

/// Waits until the task runs and has a finding with these words.
pub(super) async fn wait_for_finding(leader: &Leader, words: &str) -> Result<()> {
    let reported = leader.wait_for_subtask(words, CATCH_UP_TIMEOUT, |s| {
        s.stage() == Stage::Running && s.findings.iter().any(|finding| finding.message.contains(words))
    });
    reported.await.map(drop)
}

/// Returns `synced` as `query-status` shows it.
pub(super) async fn is_synced(fixture: &WorkerFixture) -> Result<bool> {
    let mut client = WorkerClient::connect(format!("http://{}", fixture.address)).await?;
    let status = client.query_status(QueryStatusRequest { name: TASK.to_owned() }).await?.into_inner();
    Ok(status.sub_task_status.iter().any(|s| matches!(&s.status, Some(Status::Sync(sync)) if sync.synced)))
}

pub(super) async fn wait_for_synced(fixture: &WorkerFixture) -> Result<()> {
    wait_until(CATCH_UP_TIMEOUT, "synced", async || is_synced(fixture).await).await
}

/// Polls `query-status` until the task stops, and fails if it ever reports `synced`.
pub(super) async fn stops_without_synced(
    fixture: &WorkerFixture,
    leader: &Leader,
    code: i32,
) -> Result<ProcessError> {
    wait_until(CATCH_UP_TIMEOUT, "the task stops", async || {
        assert!(!is_synced(fixture).await?, "the task reports synced");
        Ok(leader.reports.borrow().sources[0].subtasks[0].stage() == Stage::Paused)
    })
    .await?;
    stop_error(leader, code).await
}

/// Returns what `doctor` finds about the task.
pub(super) async fn doctor(fixture: &WorkerFixture) -> Result<Vec<Finding>> {
    let request = ExamineRequest {
        source_id: "s1".to_owned(),
        source_config: fixture.source_config(),
        tasks: vec![ExaminedTask { config: fixture.task_config(), ..ExaminedTask::default() }],
        ..ExamineRequest::default()
    };
    let mut client = WorkerSessionClient::connect(format!("http://{}", fixture.address)).await?;
    Ok(client.examine(request).await?.into_inner().findings)
}

/// Restarts the worker with the task marked as created by an earlier release. `change` runs on the target in
/// between.
pub(super) async fn simulate_upgrade(fixture: &mut WorkerFixture, change: &[&str]) -> Result<Leader> {
    fixture.worker().kill9()?;
    fixture.target.run(&[&format!("ALTER TABLE dm_meta.{TASK}_lane COMMENT ''")]).await?;
    fixture.target.run(change).await?;
    fixture.start_worker()?;
    fixture.start_sync(2, 2, MetaStage::MetaCreated).await
}

/// Returns a fixture whose task loads first, with the same tables on both servers.
async fn fixture_with((source, target): Pair, tables: &[&str]) -> Result<WorkerFixture> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    fixture.load_first();
    tokio::try_join!(fixture.source.run(tables), fixture.target.run(tables))?;
    Ok(fixture)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_writes_no_row_into_a_routed_table_with_a_trigger() -> Result<()> {
    let mut fixture = fixture_with(MARIADB_TO_MARIADB, &TABLE).await?;
    fixture
        .source
        .run(&["RENAME TABLE shop.t TO shop.shard", "INSERT INTO shop.shard VALUES (1, 1)"])
        .await?;
    fixture.target.run(&[DOUBLING_TRIGGER]).await?;
    fixture.set_rules(
        "    route-rules: [r]\n",
        "routes:\n  r: {schema-pattern: shop, table-pattern: shard, target-schema: shop, target-table: t}\n",
    );
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    stop_error(&leader, 51102).await?;
    assert_eq!(fixture.target.rows("SELECT * FROM shop.t").await?, [""; 0]);

    // No row was harmed, so the task is synced once the trigger is gone.
    fixture.target.run(&["DROP TRIGGER shop.twice"]).await?;
    fixture.resume(&leader).await?;
    wait_for_synced(&fixture).await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.shard", "SELECT * FROM shop.t").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_trigger_stops_the_task_which_is_never_synced_with_its_rows() -> Result<()> {
    for pair in [MARIADB_TO_MARIADB, MYSQL_57_TO_80, MYSQL_80_TO_57] {
        let fixture = fixture_with(pair, &TABLE).await?;
        let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        wait_for_synced(&fixture).await?;
        fixture.target.run(&[DOUBLING_TRIGGER]).await?;
        fixture.source.run(&["INSERT INTO shop.t VALUES (1, 1)"]).await?;
        let error = stops_without_synced(&fixture, &leader, 51102).await?;
        assert!(error.message.contains("`shop`.`twice`"), "{error:?}");

        fixture.target.run(&["DROP TRIGGER shop.twice"]).await?;
        // A periodic check may have found the trigger before the row arrived.
        let harmed = !fixture.target.rows("SELECT * FROM shop.t").await?.is_empty();
        fixture.resume(&leader).await?;
        fixture.wait_caught_up().await?;
        if harmed {
            wait_for_finding(&leader, "may be wrong").await?;
            assert!(!is_synced(&fixture).await?);
            fixture.target.run(&["UPDATE shop.t SET v = 1"]).await?;
            fixture.recreate_task(&leader, 2, |_| {}).await?;
        }
        wait_for_synced(&fixture).await?;
        assert_same_rows(&fixture, "SELECT * FROM shop.t", "SELECT * FROM shop.t").await?;
    }
    Ok(())
}

/// Runs statements on the target between two polls of the guards, and returns whether the task then suspects a
/// trigger.
async fn suspects_trigger_after(
    fixture: &mut WorkerFixture,
    writes_rows: bool,
    statements: &[&str],
) -> Result<bool> {
    if writes_rows {
        fixture.source.run(&["UPDATE shop.t SET v = v + 1"]).await?;
        fixture.wait_caught_up().await?;
    }
    fixture.worker().freeze()?;
    fixture.target.run(statements).await?;
    fixture.worker().thaw()?;
    // The task reports `synced` for a new position only after another poll.
    fixture.source.run(&["CREATE DATABASE IF NOT EXISTS shop"]).await?;
    wait_for_synced(fixture).await?;
    let mut client = WorkerClient::connect(format!("http://{}", fixture.address)).await?;
    let status = client.query_status(QueryStatusRequest { name: TASK.to_owned() }).await?.into_inner();
    Ok(status.sub_task_status.iter().flat_map(|s| &s.findings).any(|finding| finding.err_code == 51102))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_trigger_is_a_finding_only_if_it_may_have_changed_migrated_rows() -> Result<()> {
    const CREATE: &str = "CREATE TRIGGER crm.x BEFORE INSERT ON crm.t FOR EACH ROW SET NEW.v = 0";
    const DROP: &str = "DROP TRIGGER crm.x";
    const FIRE: &str = "INSERT INTO crm.t VALUES (1)";
    for (pair, has_digests) in [(MARIADB_TO_MARIADB, false), (MARIADB_TO_80, true), (MYSQL_80_TO_57, true)] {
        let options =
            DatabaseOptions::default().line(format!("performance-schema={}", u8::from(has_digests)));
        let mut fixture =
            WorkerFixture::start_between((pair.0, DatabaseOptions::default()), (pair.1, options)).await?;
        if has_digests {
            // The default account cannot read the system databases.
            fixture.target.create_user("admin", fixture.target.password(), "ALL").await?;
            fixture.target_user = "admin";
        }
        fixture.target.run(&["CREATE DATABASE crm", "CREATE TABLE crm.t (v INT)", CREATE]).await?;
        let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        fixture.source.run(&[TABLE[0], TABLE[1], "INSERT INTO shop.t VALUES (1, 1)"]).await?;
        fixture.wait_caught_up().await?;
        wait_for_synced(&fixture).await?;
        if has_digests {
            let unqualified = ["USE crm", DROP, &CREATE.replace("crm.", ""), FIRE, DROP, CREATE, DROP];
            assert!(
                !suspects_trigger_after(&mut fixture, true, &unqualified).await?,
                "the digests name the table"
            );
        } else {
            assert!(
                !suspects_trigger_after(&mut fixture, true, &[DROP, CREATE, FIRE]).await?,
                "it is listed"
            );
            assert!(
                !suspects_trigger_after(&mut fixture, true, &[DROP, CREATE, DROP]).await?,
                "it never fired"
            );
            assert!(
                !suspects_trigger_after(&mut fixture, false, &[CREATE, FIRE, DROP]).await?,
                "the task was idle"
            );
        }
        // An unrelated trigger in the same interval must not hide the harmful trigger.
        let harmful = [
            DOUBLING_TRIGGER,
            "REPLACE INTO shop.t VALUES (2, 1)",
            "DROP TRIGGER shop.twice",
            "DROP TRIGGER IF EXISTS crm.x",
            CREATE,
        ];
        // A periodic poll can fall between the task's write and the trigger, but not twice in a row.
        assert!(
            suspects_trigger_after(&mut fixture, true, &harmful).await?
                || suspects_trigger_after(&mut fixture, true, &harmful).await?
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_an_event_changed_withhold_synced_after_a_worker_restart() -> Result<()> {
    let mut fixture = fixture_with(MARIADB_TO_MARIADB, &TABLE).await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (1, 1)"]).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    // The guard does not see through the view, so it finds the event only after that has run.
    let job = [
        "CREATE DATABASE jobs",
        "CREATE VIEW jobs.v AS SELECT * FROM shop.t",
        "SET GLOBAL event_scheduler = ON",
        "CREATE EVENT jobs.sweep ON SCHEDULE EVERY 1 DAY DO DELETE FROM v",
    ];
    fixture.target.run(&job).await?;
    wait_until(CATCH_UP_TIMEOUT, "the event", async || {
        Ok(fixture.target.rows("SELECT * FROM shop.t").await?.is_empty())
    })
    .await?;
    fixture.target.run(&["ALTER EVENT jobs.sweep DO DELETE FROM shop.t"]).await?;
    stop_error(&leader, 51102).await?;

    fixture.worker().kill9()?;
    fixture.target.run(&["DROP DATABASE jobs"]).await?;
    fixture.start_worker()?;
    let leader = fixture.start_sync(2, 2, MetaStage::MetaCreated).await?;
    fixture.wait_caught_up().await?;
    wait_for_finding(&leader, "may be wrong").await?;
    assert!(!is_synced(&fixture).await?);

    fixture.target.run(&["INSERT INTO shop.t VALUES (1, 1)"]).await?;
    fixture.recreate_task(&leader, 3, |_| {}).await?;
    wait_for_synced(&fixture).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_table_with_unverified_generated_columns_is_a_finding() -> Result<()> {
    let fixture = fixture_with(MARIADB_TO_MARIADB, &TABLE).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&["CREATE TABLE shop.g (a INT, b INT AS (a) STORED)", "INSERT INTO shop.g (a) VALUES (1)"])
        .await?;
    wait_for_finding(&leader, "cannot compare the values with the source's: `shop`.`g`").await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_is_enabled_later_stops_the_task() -> Result<()> {
    let fixture = fixture_with(MARIADB_TO_80, &TABLE).await?;
    fixture
        .target
        .run(&["CREATE EVENT shop.sweep ON SCHEDULE EVERY 1 DAY DISABLE DO DELETE FROM shop.t"])
        .await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.target.run(&["ALTER EVENT shop.sweep ENABLE"]).await?;
    assert!(stop_error(&leader, 51102).await?.message.contains("`shop`.`sweep`"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgraded_task_reports_its_old_trigger_and_stops_for_a_new_one() -> Result<()> {
    let mut fixture = fixture_with(MARIADB_TO_MARIADB, &TABLE).await?;
    drop(fixture.start_sync(1, 1, MetaStage::MetaNone).await?);
    let audit = [
        "CREATE TABLE shop.log (id INT)",
        "CREATE TRIGGER shop.audit AFTER INSERT ON shop.t FOR EACH ROW INSERT INTO shop.log VALUES (NEW.id)",
    ];
    let leader = simulate_upgrade(&mut fixture, &audit).await?;
    wait_for_finding(&leader, "`shop`.`audit`").await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (1, 1)"]).await?;
    wait_for_synced(&fixture).await?;
    assert_item(&fixture, "target_triggers", "warning", &["audit"]).await?;
    let found = doctor(&fixture).await?;
    assert!(found.iter().any(|f| f.kind == "target-triggers" && f.summary.contains("audit")), "{found:?}");

    fixture.target.run(&[DOUBLING_TRIGGER]).await?;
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
        let mut fixture = fixture_with(pair, &[TABLE[0], PARENT, CHILD]).await?;
        // With only SELECT, MariaDB does not list the referential actions.
        fixture
            .source
            .create_user(
                "reader",
                fixture.source.password(),
                "SELECT, RELOAD, REPLICATION SLAVE, REPLICATION CLIENT",
            )
            .await?;
        fixture.source_user = "reader";
        assert_passes(&fixture, "foreign_key_cascades").await?;
        for ((instance, sections), reason) in [
            (WITHOUT_PARENT, "is excluded"),
            (WITHOUT_PARENT_DELETES, "event filter"),
            ((with_expression, &expression("delete-value-expr")), "expression filter"),
            ((with_expression, &expression("insert-value-expr")), "expression filter"),
            (("    mydumper-config-name: m\n", "mydumpers:\n  m: {where: id > 1}\n"), "does not copy"),
        ] {
            fixture.set_rules(instance, sections);
            let words = ["`shop`.`c` references `shop`.`p` ON DELETE", reason];
            assert_item(&fixture, "foreign_key_cascades", "failure", &words).await?;
        }
        // The key has no ON UPDATE action, and an archive wants no deletes in either table.
        for (instance, sections) in [
            (with_expression, expression("update-old-value-expr").as_str()),
            (
                "    filter-rules: [f]\n",
                "filters:\n  f: {schema-pattern: shop, events: [delete], action: Ignore}\n",
            ),
        ] {
            fixture.set_rules(instance, sections);
            assert_passes(&fixture, "foreign_key_cascades").await?;
        }
        fixture.set_rules("", "");
        for change in ["ALTER TABLE shop.c DROP FOREIGN KEY f", &ADD_KEY.replace("CASCADE", "SET NULL")] {
            fixture.target.run(&[change]).await?;
            assert_item(&fixture, "foreign_key_cascades", "failure", &["the target has no foreign key"])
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
        let mut fixture = WorkerFixture::start(pair.0, pair.1, true).await?;
        fixture.set_rules(instance, sections);
        let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        fixture
            .source
            .run(&[TABLE[0], PARENT, KEYLESS_CHILD, PARENT_AND_CHILD_ROWS[0], PARENT_AND_CHILD_ROWS[1]])
            .await?;
        // The stream reads this DELETE when the source already has the key.
        fixture.pause(&leader).await?;
        let harmless = [
            "INSERT INTO shop.p VALUES (3, 0)",
            "DELETE FROM shop.p WHERE id = 3",
            ADD_KEY,
            "UPDATE shop.p SET v = 1",
        ];
        fixture.source.run(&harmless).await?;
        fixture.resume(&leader).await?;
        fixture.wait_caught_up().await?;
        wait_for_finding(&leader, "`shop`.`c` references `shop`.`p`").await?;
        fixture.source.run(&["DELETE FROM shop.p WHERE id = 1"]).await?;
        let error = stops_without_synced(&fixture, &leader, 51103).await?;
        assert!(
            error.message.contains("DELETE on `shop`.`p`") && error.message.contains("startLocation"),
            "{error:?}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cascade_through_an_excluded_table_stops_the_task() -> Result<()> {
    let mut fixture = WorkerFixture::start(MARIADB_TO_MARIADB.0, MARIADB_TO_MARIADB.1, true).await?;
    fixture.set_rules(WITHOUT_PARENT.0, WITHOUT_PARENT.1);
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    let middle = "CREATE TABLE shop.p (id INT PRIMARY KEY, v INT, FOREIGN KEY (v) REFERENCES shop.t (id) ON DELETE CASCADE)";
    fixture.source.run(&[TABLE[0], TABLE[1], middle, CHILD, "INSERT INTO shop.t VALUES (0, 0)"]).await?;
    fixture.source.run(&[PARENT_AND_CHILD_ROWS[0], PARENT_AND_CHILD_ROWS[1], "DELETE FROM shop.t"]).await?;
    assert!(stop_error(&leader, 51103).await?.message.contains("DELETE on `shop`.`t`"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_the_target_loses_or_never_gets_stops_the_task() -> Result<()> {
    for filtered in [false, true] {
        let child = if filtered { KEYLESS_CHILD } else { CHILD };
        let mut fixture = fixture_with(MARIADB_TO_MARIADB, &[TABLE[0], PARENT, child]).await?;
        let filter = "filters:\n  f: {schema-pattern: shop, sql-pattern: ['FOREIGN KEY'], action: Ignore}\n";
        fixture.set_rules("    filter-rules: [f]\n", filter);
        fixture.source.run(&PARENT_AND_CHILD_ROWS).await?;
        let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        wait_for_synced(&fixture).await?;
        match filtered {
            true => fixture.source.run(&[ADD_KEY]).await?,
            false => fixture.target.run(&["ALTER TABLE shop.c DROP FOREIGN KEY f"]).await?,
        }
        fixture.source.run(&["DELETE FROM shop.p WHERE id = 1"]).await?;
        let error = stops_without_synced(&fixture, &leader, 51103).await?;
        assert!(error.message.contains("the target has no foreign key"), "{error:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgraded_task_reports_a_lost_cascade_and_keeps_running() -> Result<()> {
    let mut fixture = WorkerFixture::start(MARIADB_TO_MARIADB.0, MARIADB_TO_MARIADB.1, true).await?;
    fixture.set_rules(WITHOUT_PARENT.0, WITHOUT_PARENT.1);
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&[TABLE[0], PARENT, CHILD, PARENT_AND_CHILD_ROWS[0]]).await?;
    fixture.wait_caught_up().await?;
    drop(leader);
    let leader = simulate_upgrade(&mut fixture, &[]).await?;
    fixture.source.run(&["DELETE FROM shop.p WHERE id = 1"]).await?;
    fixture.wait_caught_up().await?;
    wait_for_finding(&leader, "DELETE on `shop`.`p`").await?;
    assert_item(&fixture, "foreign_key_cascades", "warning", &["is excluded"]).await.map(drop)
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_pre_check_names_triggers_and_enabled_events() -> Result<()> {
        for pair in [MARIADB_TO_MARIADB, MYSQL_57_TO_80, MYSQL_80_TO_57] {
            let mut fixture = fixture_with(pair, &TABLE).await?;
            let event = |name: &str, state: &str, table: &str| {
                format!(
                    "CREATE EVENT {name} ON SCHEDULE EVERY 1 DAY STARTS NOW() + INTERVAL 1 DAY {state} DO DELETE FROM {table}"
                )
            };
            fixture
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
                assert_passes(&fixture, item).await?;
            }
            fixture
                .target
                .run(&[
                    DOUBLING_TRIGGER,
                    &event("shop.inside", "ENABLE", "t"),
                    &event("jobs.outside", "ENABLE", "shop.t"),
                ])
                .await?;
            let item = assert_item(&fixture, "target_triggers", "failure", &["`shop`.`twice` on `shop`.`t`"])
                .await?;
            assert_eq!(item.error.context("no error")?.code, 51102);
            assert_item(&fixture, "target_events", "failure", &["`jobs`.`outside`, `shop`.`inside`"]).await?;

            fixture.set_rules("", "ignore-checking-items: [target_triggers, target_events]\n");
            assert_item(&fixture, "target_triggers", "warning", &["twice"]).await?;
            let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
            wait_for_synced(&fixture).await?;
        }
        Ok(())
    }
}
