//! The rolling procedure that replaces the secret key.

use std::fs;

use anyhow::{Result, ensure};
use dm_tests::{
    Cluster, ClusterOptions, FixtureOptions, Migration, Scratch, Workload, WorkloadOptions, call_api,
};
use serde_json::{Value, json};

use super::{roles, run, wait_for_finding};

async fn restart(cluster: &mut Cluster, masters: &[String]) -> Result<()> {
    for name in masters {
        cluster.stop(name).await?;
        cluster.member_mut(name)?.start()?;
        run(cluster, &["cluster", "status", "--wait"]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_is_replaced_under_writes_and_a_step_out_of_order_is_stopped() -> Result<()> {
    let scratch = Scratch::new("key")?;
    let key_file = scratch.path().join("secret.key");
    let [old, new] = ["1", "2"].map(|digit| digit.repeat(64) + "\n");
    fs::write(&key_file, &old)?;
    let master_args = vec![format!("--secret-key-path={}", key_file.display()), "--openapi".into()];
    let options =
        FixtureOptions::new(ClusterOptions { masters: 3, workers: 1, master_args, ..Default::default() });
    let migration = Migration::prepare(options, "shop", &["s1"], &["work"]).await?;
    migration
        .run(async |m| {
            let workload =
                Workload::start(m.source.opts(), WorkloadOptions { tps: 20, ..Default::default() }).await?;
            m.task.target_user.1 =
                run(&m.cluster, &["encrypt", &m.task.target_user.1]).await?.trim().to_owned();
            m.start_task().await?;
            let api = m.cluster.member("m1")?.addr();
            call_api(&api, "POST", "/tasks/templates/import", &json!({ "overwrite": true })).await?;
            let [leader, hasty, other] = roles(&m.cluster).await?;

            // The operator removes the old key too early.
            fs::write(&key_file, &new)?;
            m.cluster.restart(&hasty)?;
            wait_for_finding(&m.cluster, "secret-key-differs", &hasty).await?;
            let waited = m.cluster.dmctl(&["cluster", "status", "--wait=0s"]).await?;
            ensure!(waited.code == 1 && waited.stderr.contains("lacks the secret key"), "{waited:?}");
            ensure!(m.cluster.member(&hasty)?.http_status("/readyz").await? == 503);

            fs::write(&key_file, old + &new)?;
            restart(&mut m.cluster, &[hasty.clone(), leader]).await?;
            run(&m.cluster, &["cluster", "transfer-leader", &hasty]).await?;
            let early = m.cluster.dmctl(&["cluster", "rotate-key"]).await?;
            ensure!(
                early.code == 1 && early.stderr.contains(&format!("{other} has other keys")),
                "{early:?}"
            );
            // This file has a password under the old key, and must stay readable for the master that has only that key.
            m.command(&["stop-task", "shop"]).await?;
            m.start_task().await?;
            run(&m.cluster, &["cluster", "transfer-leader", &other]).await?;

            restart(&mut m.cluster, &[other]).await?;
            for expected in ["(2 changed)", "(0 changed)"] {
                let output = run(&m.cluster, &["cluster", "rotate-key"]).await?;
                ensure!(output.contains(expected), "{output}");
            }
            fs::write(&key_file, &new)?;
            let masters = m.cluster.names(true);
            restart(&mut m.cluster, &masters).await?;

            // A new worker process needs every file from the masters.
            m.cluster.restart("w1")?;
            m.source.run(&["CREATE TABLE work.rotated (id INT PRIMARY KEY)"]).await?;
            let (_, template) = call_api(&api, "GET", "/tasks/templates/shop", &Value::Null).await?;
            ensure!(template["name"] == "shop", "{template}");
            workload.stop().await?;
            m.wait_same_data().await
        })
        .await
}
