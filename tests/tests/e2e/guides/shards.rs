//! The guide that merges shards into TiDB.

use anyhow::Result;
use dm_tests::{Cluster, Database, DatabaseOptions, Server, StandIn, Switch};

use super::reader::Reader;
use crate::migrate::user::{PASSWORD, User};

#[tokio::test(flavor = "multi_thread")]
async fn shards_of_mysql_57_and_80_are_merged_into_tidb() -> Result<()> {
    let user = User::privileged([Server::MySql57, Server::MySql84], DatabaseOptions::default()).await?;
    let second = Database::start(Server::MySql80, DatabaseOptions::default()).await?;
    let account = format!("CREATE USER mover IDENTIFIED BY '{PASSWORD}'");
    second.run(&["SET NAMES utf8mb4", &account, "GRANT ALL ON *.* TO mover"]).await?;
    for (number, server) in [(1, &user.source), (2, &second)] {
        server.run(&["DROP USER dm_source, dm_target", &format!("CREATE DATABASE shop_{number}")]).await?;
        for table in [1, 2] {
            let create = format!("CREATE TABLE shop_{number}.orders_{table} (id INT PRIMARY KEY)");
            server
                .run(&[
                    &create,
                    &format!("INSERT INTO shop_{number}.orders_{table} VALUES ({number}{table})"),
                ])
                .await?;
        }
    }
    let tidb = StandIn::start(user.target.port(), &Switch::tidb_8()).await?;
    let cluster = Cluster::start(1, 2).await?;
    let hosts =
        [("shard-1-host", user.source.port()), ("shard-2-host", second.port()), ("tidb-host", tidb.port())];
    let mut reader = Reader::open("merging-shards", &user, &hosts)?;
    reader.export("DM_MASTER_ADDR", &cluster.master_addrs());
    reader.export("DMCTL_EXIT_CODE", "1");

    reader.run_next()?.expect(0, &["shard-1", "shard-2"]).await?;
    reader.run_next()?.expect(0, &["shop_2"]).await?;
    reader.run_next()?.expect(0, &[]).await?;
    reader.run_next()?.expect(0, &["equal"]).await?;
    let ids: String = user.target.value("SELECT GROUP_CONCAT(id ORDER BY id) FROM shop.orders").await?;
    assert_eq!(ids, "11,12,21,22");

    let alter = async |server: &Database, table: &str| {
        let update = format!("UPDATE {table} SET note = '{table}'");
        server.run(&[&format!("ALTER TABLE {table} ADD note BLOB"), &update]).await?;
        user.target.wait_for_row(&format!("SELECT 1 FROM shop.orders WHERE note = '{table}'")).await
    };
    alter(&user.source, "shop_1.orders_1").await?;
    alter(&user.source, "shop_1.orders_2").await?;
    alter(&second, "shop_2.orders_1").await?;
    let lock = reader.run_next()?.expect(0, &[]).await?;
    reader.assert_shown(&lock)?;
    alter(&second, "shop_2.orders_2").await?;
    reader.run_next()?.expect(0, &[]).await?;
    reader.finish()
}
