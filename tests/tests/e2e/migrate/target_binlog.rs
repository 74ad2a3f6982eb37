//! `--no-target-binlog`: what stays out of the target's binlog, and the servers that depend on that binlog.

use anyhow::{Result, ensure};
use dm_tests::{Database, DatabaseOptions, Proxy, Server, wait_until};

use super::user::{TIMEOUT, User, url, url_at};

const FLAG: &str = "--no-target-binlog";
const COPIED_NOTE: &str = "a copied note";
const ADD_COPIED_ROW: &str = "INSERT INTO shop.orders (note) VALUES ('a copied note')";

fn is_in_binlog(server: &Database, text: &str) -> Result<bool> {
    let binlog = std::fs::read(server.newest_binlog()?)?;
    Ok(binlog.windows(text.len()).any(|window| window == text.as_bytes()))
}

async fn omit_only_the_first_copy(servers: [Server; 2]) -> Result<()> {
    let user = User::privileged(servers, DatabaseOptions::default().line("local-infile=ON")).await?;
    user.source.run(&[ADD_COPIED_ROW]).await?;

    let mut run = user.migrate(&[FLAG])?;
    run.wait_for(&["cannot be rolled forward", "Copied", "all equal"]).await?;
    user.source.run(&["INSERT INTO shop.orders (note) VALUES ('a replicated note')"]).await?;
    user.wait_until_equal(&["shop"]).await?;
    ensure!(is_in_binlog(&user.target, "a replicated note")? && is_in_binlog(&user.target, "`orders`")?);
    ensure!(!is_in_binlog(&user.target, COPIED_NOTE)?);

    user.beside(&run, "reload shop --tables shop.orders --yes")?.expect(0, &[]).await?;
    wait_until(TIMEOUT, "the reloaded row", async || is_in_binlog(&user.target, COPIED_NOTE)).await?;
    run.interrupt(0).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_first_copy_is_omitted_from_57_to_80() -> Result<()> {
    omit_only_the_first_copy([Server::MySql57, Server::MySql80]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_first_copy_is_omitted_on_mariadb() -> Result<()> {
    omit_only_the_first_copy([Server::MariaDb; 2]).await
}

async fn wait_for_replica(primary: &Database) -> Result<()> {
    primary
        .wait_for_row("SELECT 1 FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%'")
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_is_a_blocker_even_if_the_account_cannot_see_it_at_first() -> Result<()> {
    let mut user =
        User::between([Server::MySql57, Server::MySql80].map(|server| (server, Default::default()))).await?;
    let _replica = user.target.start_replica().await?;
    wait_for_replica(&user.target).await?;

    let mut run = user.migrate(&[FLAG, "--once"])?;
    run.expect(2, &["on the target:", "PROCESS, SESSION_VARIABLES_ADMIN"]).await?;
    user.run_scripts(&run).await?;

    user.migrate(&[FLAG, "--once"])?.expect(2, &["would not get the rows: root@", FLAG]).await?;
    ensure!(user.target.rows("SHOW DATABASES LIKE 'shop'").await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_connects_during_the_copy_stops_it() -> Result<()> {
    let mut user = User::new().await?;
    let double = "INSERT INTO shop.orders (note) SELECT REPEAT('x', 200) FROM shop.orders";
    user.source.run(&[double; 15]).await?;
    let replica = user.target.start_replica().await?;
    replica.run_on_replica("STOP REPLICA").await?;
    // The server notices the end of a replica's connection only when it has something to send.
    user.target.stop().await?;
    user.target.restart().await?;

    let mut run = user.migrate(&[FLAG, "--once", "--max-bytes-per-second", "100k"])?;
    user.target.wait_for_row("SELECT 1 FROM shop.orders LIMIT 1").await?;
    replica.run_on_replica("START REPLICA").await?;
    run.expect(2, &["51270", "would not get the rows", "must be created again"]).await?;

    replica.run_on_replica("STOP REPLICA").await?;
    user.migrate(&["--once"])?.expect(0, &["Resumed", "all equal"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promoted_replica_is_not_trusted_to_have_the_copied_rows() -> Result<()> {
    let options = DatabaseOptions::default().line("log-slave-updates");
    let mut user = User::privileged([Server::MariaDb; 2], options).await?;
    let backup = user.target.copy_datadir()?;
    let address = Proxy::start(user.target.port()).await?;
    let urls = [url(&user.source, "shop"), url_at(address.port(), "")];
    let mut run = user.dmctl(&[], &["migrate", &urls[0], &urls[1], FLAG])?;
    run.wait_for(&["all equal"]).await?;

    // The replica is rolled forward from a backup, against the warning.
    let replica = user.target.start_copy(backup).await?;
    replica.replicate_from(&user.target).await?;
    user.target.fail_over_to(&replica).await?;
    address.redirect(replica.port());
    address.reset_connections();
    assert_eq!(replica.value::<u32>("SELECT COUNT(*) FROM shop.orders").await?, 0);

    let status = async || user.beside(&run, "query-status shop")?.expect(0, &[]).await;
    let is_distrusted = async || Ok(status().await?.contains("may lack the rows that were copied"));
    wait_until(TIMEOUT, "the finding", is_distrusted).await?;
    ensure!(!status().await?.contains(r#""synced": true"#));
    user.beside(&run, "cutover shop --dry-run --admin root")?.expect(1, &["may lack the rows"]).await?;
    run.wait_for(&["Not ready"]).await?;

    user.beside(&run, "diff shop --repair --yes")?.expect(0, &[]).await?;
    assert_eq!(replica.value::<u32>("SELECT COUNT(*) FROM shop.orders").await?, 3);
    let is_synced = async || Ok(status().await?.contains(r#""synced": true"#));
    wait_until(TIMEOUT, "a synced task", is_synced).await?;
    run.wait_for(&["Not ready", "is ready to switch"]).await?;
    run.interrupt(0).await.map(drop)
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_member_of_a_cluster_is_a_blocker() -> Result<()> {
        let mut user = User::new().await?;
        let [member, _other] = Database::start_galera(DatabaseOptions::default()).await?;
        user.target = member;
        let create = format!("CREATE USER mover IDENTIFIED BY '{}'", super::super::user::PASSWORD);
        user.target.run(&["SET NAMES utf8mb4", &create, "GRANT ALL ON *.* TO mover"]).await?;

        user.migrate(&[FLAG, "--once"])?.expect(2, &["the target belongs to a cluster"]).await.map(drop)
    }
}
