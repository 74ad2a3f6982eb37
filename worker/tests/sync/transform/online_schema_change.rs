//! Runs the real pt-online-schema-change on a table that has rules.
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::Result;
use dm_proto::worker::MetaStage;
use dm_tests::Server;

use crate::{
    ddl::{online_ddl::spawn_writer, online_ddl_tool::run_tool},
    harness::{
        fixture::{WorkerFixture, assert_same_rows},
        leader::Leader,
    },
    stream::source_changes::wait_for_error_text,
};

const TIMEOUT: Duration = Duration::from_secs(180);
const RULES: &str = "transform:
  charset: utf8mb4
  tables:
    - {schema: shop, table: t, alter: ['MODIFY id BIGINT', 'MODIFY w BIGINT', 'ADD INDEX own (w)'], exclude-columns: [card]}
";
const COLUMNS: &str = "SELECT CONCAT_WS(' ', TABLE_NAME, COLUMN_NAME, COLUMN_TYPE, CHARACTER_SET_NAME, COLUMN_DEFAULT) \
                       FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = 'shop'";

async fn start_ruled_task() -> Result<(WorkerFixture, Leader)> {
    let mut fixture = WorkerFixture::start(Server::MySql57, Server::MySql84, true).await?;
    let double = "INSERT INTO shop.t (v, w, card) SELECT v, id, card FROM shop.t";
    let setup = [
        "CREATE DATABASE shop CHARSET latin1",
        "CREATE TABLE shop.t (id INT PRIMARY KEY AUTO_INCREMENT, v VARCHAR(20), w INT, card CHAR(16), KEY (card))",
        "INSERT INTO shop.t (v, w, card) VALUES (_latin1 x'E9', 1, '4111'), ('e', 2, '4222')",
    ];
    fixture.source.run(&setup).await?;
    fixture.source.run(&[double; 9]).await?;

    fixture.load_first();
    fixture.set_rules("", RULES);
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    Ok((fixture, leader))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rules_apply_to_the_change_and_no_shadow_table_arrives() -> Result<()> {
    let (fixture, _leader) = start_ruled_task().await?;

    let stop = Arc::new(AtomicBool::new(false));
    let writer = spawn_writer(&fixture.source, &stop);
    let changes = async {
        let alter = "ADD note TEXT AFTER card, MODIFY w INT DEFAULT 7, MODIFY v VARCHAR(40)";
        run_tool(&fixture.source, "shop", alter, &[]).await?;
        fixture.source.run(&["UPDATE shop.t SET note = _latin1 x'80' WHERE id % 7 = 0"]).await?;
        // Nothing of this change concerns the target.
        run_tool(&fixture.source, "shop", "MODIFY card CHAR(19)", &["--no-drop-old-table"]).await
    };
    let changed = changes.await;
    stop.store(true, Ordering::Relaxed);
    let written = tokio::time::timeout(TIMEOUT, writer).await???;
    changed?;
    assert!(written > 0, "there were no concurrent writes");

    fixture.source.run(&["INSERT INTO shop.t (v, card) VALUES ('last', '4333')"]).await?;
    fixture.wait_caught_up().await?;
    assert_eq!(
        fixture.target.rows(COLUMNS).await?,
        ["'t id bigint'", "'t note mediumtext utf8mb4'", "'t v varchar(40) utf8mb4'", "'t w bigint 7'"]
    );
    let indexes = "SELECT INDEX_NAME FROM information_schema.STATISTICS WHERE TABLE_SCHEMA = 'shop'";
    assert_eq!(fixture.target.rows(indexes).await?, ["'PRIMARY'", "'own'"]);
    let on_source =
        "SELECT id, HEX(CONVERT(v USING utf8mb4)), w, HEX(CONVERT(note USING utf8mb4)) FROM shop.t";
    assert_same_rows(&fixture, on_source, "SELECT id, HEX(v), w, HEX(note) FROM shop.t").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_excluded_column_stops_the_task_at_the_swap() -> Result<()> {
    let (fixture, leader) = start_ruled_task().await?;
    fixture.wait_caught_up().await?;
    let before = fixture.target.rows(COLUMNS).await?;

    run_tool(&fixture.source, "shop", "CHANGE card pan CHAR(16)", &["--no-check-alter"]).await?;

    let error = wait_for_error_text(&leader, 51263).await?;
    assert!(error.contains("renames column `card` to `pan`"), "{error}");
    assert_eq!(fixture.target.rows(COLUMNS).await?, before);
    Ok(())
}
