//! The source and target against which the manual's commands run.
use anyhow::Result;
use dm_tests::{ChildProcess, Database, DatabaseOptions, Flavor, Network, compare_databases, wait_until};

use crate::install::{TIMEOUT, command::isolated_program};

/// Starts a server with an administrator account, and a process that forwards port 3306 of `member` to it.
pub(super) async fn start_database(
    network: &Network,
    member: &str,
    flavor: Flavor,
) -> Result<(Database, ChildProcess)> {
    let options = DatabaseOptions { gtid: true, ..DatabaseOptions::default() };
    let database =
        Database::start(flavor, options.line(format!("bind-address=127.0.0.1,{}", network.host()))).await?;
    let boss = ["CREATE USER boss IDENTIFIED BY 'boss'", "GRANT ALL ON *.* TO boss WITH GRANT OPTION"];
    database.run(&boss).await?;
    let port = isolated_program(network, member)?
        .args(["socat", "TCP-LISTEN:3306,fork,nodelay,backlog=256"])
        .arg(format!("TCP:{}:{},nodelay", network.host(), database.port()))
        .start()?;
    Ok((database, port))
}

/// Adds `column` and a row to `shop.orders`, and waits until the target has both. This shows that the
/// documented privileges suffice.
pub(super) async fn assert_replicating(source: &Database, target: &Database, column: &str) {
    let alter = format!("ALTER TABLE shop.orders ADD {column} INT");
    source.run(&[&alter, &format!("INSERT INTO shop.orders ({column}) VALUES (1)")]).await.unwrap();
    wait_for_new_row(source, target, column).await;
}

/// Waits until the target has all rows of `shop`, including the new row that `label` describes.
pub(super) async fn wait_for_new_row(source: &Database, target: &Database, label: &str) {
    wait_until(TIMEOUT, &format!("the row `{label}` on the target"), async || {
        let diff = compare_databases(source, target, &["shop"]).await?;
        Ok(diff.is_equal() && diff.rows_compared > 1)
    })
    .await
    .unwrap();
}
