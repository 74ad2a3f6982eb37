//! Values and definitions that servers print or parse with a loss.
use anyhow::Result;
use dm_proto::worker::MetaStage;
use dm_tests::{Server, StandIn, Switch, TARGET_USER, wait_until};

use crate::scene::{CAUGHT_UP, Scene, same};

/// Starts a source, and MySQL behind the stand-in for TiDB as the target.
async fn into_tidb(source: Server, more: &[Switch]) -> Result<(Scene, StandIn)> {
    let mut scene = Scene::start(source, Server::MySql80, true).await?;
    scene.target.run(&[&format!("GRANT PROCESS ON *.* TO {TARGET_USER}")]).await?;
    let tidb = StandIn::start(scene.target.port(), &[&Switch::tidb_8()[..], more].concat()).await?;
    scene.target_port = Some(tidb.port());
    Ok((scene, tidb))
}

async fn assert_same(scene: &Scene, query: &str) -> Result<()> {
    same(scene, query, query).await
}

/// The stand-in has no `@@datadir` either.
#[tokio::test(flavor = "multi_thread")]
async fn a_task_waits_for_a_tiproxy_without_a_backend() -> Result<()> {
    let (scene, tidb) = into_tidb(Server::MariaDb, &[]).await?;
    let _leader = scene.sync(1, 1, MetaStage::MetaNone).await?;
    scene
        .source
        .run(&[
            "CREATE DATABASE d",
            "CREATE TABLE d.p (id INT PRIMARY KEY)",
            "CREATE TABLE d.c (p INT, FOREIGN KEY (p) REFERENCES d.p (id) ON UPDATE CASCADE)",
            "INSERT INTO d.p VALUES (1)",
            "INSERT INTO d.c VALUES (1)",
        ])
        .await?;
    scene.caught_up().await?;
    tidb.refuse_logins(true);
    tidb.kill_all();
    scene.source.run(&["UPDATE d.p SET id = 2"]).await?;
    // One attempt opens two connections at first, so these are several attempts.
    wait_until(CAUGHT_UP, "repeated logins", || async { Ok(tidb.refused_logins() > 6) }).await?;
    tidb.refuse_logins(false);
    scene.caught_up().await?;
    assert_same(&scene, "SELECT * FROM d.c").await
}
