//! Source and target for the commands of a document.
use anyhow::Result;
use dm_tests::{Database, DatabaseOptions, Flavor, Network, Running, compare_databases, wait_until};

use crate::{DEADLINE, command::contained};

/// A server with an administrator, which a member of the network offers at port 3306.
pub async fn database(network: &Network, member: &str, flavor: Flavor) -> Result<(Database, Running)> {
    let options = DatabaseOptions { gtid: true, ..DatabaseOptions::default() };
    let database =
        Database::start(flavor, options.line(format!("bind-address=127.0.0.1,{}", network.host()))).await?;
    let boss = ["CREATE USER boss IDENTIFIED BY 'boss'", "GRANT ALL ON *.* TO boss WITH GRANT OPTION"];
    database.run(&boss).await?;
    let port = contained(network, member)?
        .args(["socat", "TCP-LISTEN:3306,fork,nodelay,backlog=256"])
        .arg(format!("TCP:{}:{},nodelay", network.host(), database.port()))
        .start()?;
    Ok((database, port))
}

/// Rows and DDL arrive, with no more privileges than the page grants.
pub async fn follows(source: &Database, target: &Database, column: &str) {
    let alter = format!("ALTER TABLE shop.orders ADD {column} INT");
    source.run(&[&alter, &format!("INSERT INTO shop.orders ({column}) VALUES (1)")]).await.unwrap();
    wait_until(DEADLINE, &format!("the row `{column}` at the target"), async || {
        let diff = compare_databases(source, target, &["shop"]).await?;
        Ok(diff.is_equal() && diff.rows_compared > 1)
    })
    .await
    .unwrap();
}
