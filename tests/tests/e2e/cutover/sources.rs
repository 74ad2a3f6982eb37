//! Tasks with several sources, routes and merged shards.

use anyhow::{Result, ensure};
use dm_tests::{FixtureOptions, pairs, wait_until};

use super::commands::{TASK, TIMEOUT, between, strings, with_migration};
use super::{
    application::{self, PASSWORD, is_writable, login},
    commands::CutoverCommands as _,
};

fn two_sources() -> FixtureOptions {
    let options = between(pairs::MARIADB_TO_MARIADB);
    FixtureOptions { extra_sources: vec![options.source.clone()], ..options }
}

#[tokio::test]
async fn two_sources_switch_together_and_routes_are_inverted() -> Result<()> {
    with_migration(two_sources(), async |m| {
        m.grant_everything().await?;
        m.extra_sources[0]
            .run(&[
                "CREATE DATABASE `crm-2019`",
                "CREATE TABLE `crm-2019`.`Größe 'x'` (id INT AUTO_INCREMENT PRIMARY KEY)",
                "CREATE TABLE `crm-2019`.tbl_leads (id INT AUTO_INCREMENT PRIMARY KEY)",
                "CREATE DATABASE wiki; CREATE TABLE wiki.pages (id INT PRIMARY KEY)",
                &format!("CREATE USER `o'brien` IDENTIFIED BY '{PASSWORD}', wiki IDENTIFIED BY '{PASSWORD}'"),
                "GRANT INSERT ON `crm-2019`.* TO `o'brien`; GRANT INSERT ON wiki.* TO wiki",
            ])
            .await?;
        m.target.run(&["CREATE DATABASE crm", "CREATE TABLE crm.only_here (id INT PRIMARY KEY)"]).await?;
        m.task.schemas.push("crm*".to_owned());
        m.task.instance.push("route-rules: [database, table]".to_owned());
        m.task.extra.push(
            "routes: {database: {schema-pattern: 'crm*', target-schema: crm}, \
             table: {schema-pattern: 'crm*', table-pattern: 'tbl_l*', target-schema: crm, target-table: leads}}"
                .to_owned(),
        );
        m.start_task().await?;

        // The loss of one source reopens the other.
        let hold = m.switch_up_to("drained", &["--reverse"]).await?;
        m.extra_sources[0].stop().await?;
        hold.release()?;
        wait_until(TIMEOUT, "the first source to reopen", async || Ok(is_writable(&m.source).await)).await?;
        m.extra_sources[0].restart().await?;
        m.wait_status("the undo", |status| status["stage"] == "undone").await?;
        m.wait_task_synced(TASK).await?;

        let crm = &m.extra_sources[0];
        login(crm, "o'brien").await?;
        let other_application_writes = async || crm.run(&["INSERT INTO wiki.pages VALUES (1)"]).await;
        let report = m.switch_held_at("drained", &["--reverse"], other_application_writes).await?.expect("switched", true)?;
        ensure!(!is_writable(&m.source).await && login(crm, "o'brien").await.is_err());
        ensure!(login(crm, "wiki").await.is_ok() && crm.value::<u8>( "SELECT @@read_only").await? == 0, "a shared server was closed");
        let inserts = ["`Größe 'x'`", "leads", "only_here", "later"].map(|table| format!("INSERT INTO crm.{table} VALUES (1)"));
        m.target.run(&["CREATE TABLE crm.later (id INT PRIMARY KEY)", &inserts.join(";"), "CALL shop.place(1)"]).await?;
        for task in strings(&report.json["reverseTasks"]) {
            m.wait_task_synced(task).await?;
        }
        m.switch(&["--back"]).await?;
        ensure!(crm.value::<u32>( "SELECT COUNT(*) FROM `crm-2019`.`Größe 'x'`, `crm-2019`.tbl_leads, `crm-2019`.later").await? == 1);
        ensure!(is_writable(&m.source).await && login(crm, "o'brien").await.is_ok() && login(&m.target, "o'brien").await.is_err());
        crm.run(&["INSERT INTO `crm-2019`.tbl_leads VALUES ()"]).await?;
        m.wait_task_synced(TASK).await?;
        ensure!(m.target.value::<u32>( "SELECT MAX(id) FROM crm.leads").await? == 2);
        // Only `shop` has the same name on both sides.
        m.task.schemas.truncate(1);
        m.wait_same_data().await
    })
    .await
}

#[tokio::test]
async fn merged_shards_get_the_highest_counter_and_have_no_way_back() -> Result<()> {
    with_migration(two_sources(), async |m| {
        m.grant_everything().await?;
        application::install(&m.extra_sources[0]).await?;
        for source in m.sources() {
            source.run(&["DROP EVENT shop.tick", "DROP TABLE shop.ticks"]).await?;
        }
        m.task.extra.extend(
            ["shard-mode: optimistic", "ignore-checking-items: [auto_increment_ID]"].map(str::to_owned),
        );
        m.start_task().await?;
        for (source, id) in m.sources().zip([900, 500]) {
            source.run(&["BEGIN", &format!("INSERT INTO shop.orders VALUES ({id}, 0)"), "ROLLBACK"]).await?;
        }
        m.dry_run(&["--reverse"]).await?.assert_check("reverse", "blocker", "several shards are merged")?;
        m.switch(&[]).await?;
        ensure!(!is_writable(&m.source).await && !is_writable(&m.extra_sources[0]).await);
        m.target.run(&["CALL shop.place(1)"]).await?;
        ensure!(
            m.target
                .value::<(u32, u32)>("SELECT MAX(orders.id), COUNT(*) FROM shop.orders, shop.history")
                .await?
                == (901, 1)
        );
        Ok(())
    })
    .await
}
