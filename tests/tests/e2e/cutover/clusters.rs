//! Galera and Group Replication as either side of a switch.
use anyhow::{Result, ensure};
use dm_tests::{Cluster, Database, DatabaseOptions, Migration, Server, SourceFile, TaskFile};
use mysql_async::prelude::Queryable as _;

use super::{
    application::{self, Client, is_writable, login},
    commands::{ALL_OBJECTS, CutoverCommands as _, SOURCES, TASK},
};

async fn migration(source: Database, target: Database) -> Result<Migration> {
    application::install(&source).await?;
    let cluster = Cluster::start(1, 1).await?;
    cluster.create_source(&SourceFile::new(SOURCES[0], &source)).await?;
    let mut task = TaskFile::new(TASK, SOURCES[0], &target, &["shop"]);
    task.extra.push(ALL_OBJECTS.to_owned());
    let migration = Migration { cluster, source, extra_sources: Vec::new(), target, task };
    migration.grant_everything().await?;
    Ok(migration)
}

/// Fails unless the pre-check rejects what `create` adds to the source, with `text`.
async fn assert_refused(m: &Migration, create: &str, text: &str) -> Result<()> {
    m.source.run(&[create]).await?;
    let file = m.cluster.write("refused.yaml", &m.task.yaml())?.display().to_string();
    let output = m.cluster.dmctl(&["check-task", &file]).await?;
    ensure!(output.stdout.contains(text), "{}", output.stdout);
    m.source.run(&["DROP TABLE shop.refused"]).await
}

#[tokio::test]
async fn galera_is_closed_on_every_node() -> Result<()> {
    let [node, peer] = Database::start_galera(DatabaseOptions::default()).await?;
    let source = Database::start(Server::MariaDb, DatabaseOptions::default()).await?;
    migration(source, node)
        .await?
        .run(async |m| {
            assert_refused(m, "CREATE SEQUENCE shop.refused", "1235").await?;
            m.start_task().await?;
            let client = Client::start(&m.source, &peer);
            m.switch(&["--reverse"]).await?;
            client.wait_for_orders_on(&peer).await?;
            let mut session = login(&peer, "app").await?;
            m.wait_task_synced("shop_reverse").await?;
            m.switch(&["--back"]).await?;
            ensure!(session.query_drop("INSERT INTO shop.invoices VALUES ()").await.is_err());
            client.wait_for_orders_on(&m.source).await?;
            client.stop_and_verify(&m.source).await?;
            m.wait_same_data().await
        })
        .await
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn move_to_a_galera_node_with_shifted_gtids_stops_the_task() -> Result<()> {
        let [node, peer] = Database::start_galera(DatabaseOptions::default()).await?;
        let target = Database::start(Server::MariaDb, DatabaseOptions::default()).await?;
        migration(node, target)
            .await?
            .run(async |m| {
                let address = m.put_source_behind_proxy().await?;
                m.source.run(&["CREATE TABLE shop.keyless (n INT)"]).await?;
                m.start_task().await?;
                peer.run(&["SET wsrep_on = OFF", "CREATE DATABASE local", "DROP DATABASE local"]).await?;
                m.source.run(&["INSERT INTO shop.keyless VALUES (1)"; 8]).await?;
                m.wait_same_data().await?;
                address.redirect(peer.port());
                m.wait_for_status_with(TASK, "wsrep_gtid_mode").await?;
                m.assert_same_data().await
            })
            .await
    }

    #[tokio::test]
    async fn group_is_switched_on_its_primary_only() -> Result<()> {
        let [primary, secondary] = Database::start_group(Server::MySql84, DatabaseOptions::default()).await?;
        primary.run(&["SET GLOBAL group_replication_transaction_size_limit = 200000"]).await?;
        let source = Database::start(Server::MySql80, DatabaseOptions::default()).await?;
        migration(source, primary).await?.run(async |m| {
            assert_refused(m, "CREATE TABLE shop.refused (n INT)", "3098").await?;
            let mut on_secondary = m.task.clone();
            on_secondary.target_port = secondary.port();
            secondary.catch_up_with(&m.target).await?;
            let file = m.cluster.write("secondary.yaml", &on_secondary.yaml())?.display().to_string(); let refusal = m.cluster.dmctl(&["check-task", &file]).await?.stdout;
            ensure!(refusal.contains("not a primary") && !refusal.contains("read_only = OFF"), "{refusal}");

            let fill = "INSERT INTO shop.wide (text) SELECT REPEAT('x', 10000) FROM information_schema.COLLATIONS LIMIT 100";
            m.source.run(&["CREATE TABLE shop.wide (id SERIAL PRIMARY KEY, text TEXT)", fill]).await?;
            m.start_task().await?;
            m.source.run(&[fill]).await?;
            let client = Client::start(&m.source, &m.target);
            m.switch(&["--reverse"]).await?;
            client.wait_for_orders_on(&m.target).await?;
            m.wait_task_synced("shop_reverse").await?;
            m.switch(&["--back"]).await?;
            ensure!(!is_writable(&m.target).await && secondary.value::<bool>( "SELECT @@super_read_only").await?);
            client.stop_and_verify(&m.source).await?;
            m.wait_same_data().await
        }).await
    }
}
