//! The guide that changes the schema on the way.

use anyhow::Result;
use dm_tests::Server;

use super::{
    migrations::{assert_in_charge, follow_scripts, start_servers},
    reader::Reader,
};

#[tokio::test(flavor = "multi_thread")]
async fn latin1_of_mysql_57_becomes_utf8mb4_of_84() -> Result<()> {
    let user = start_servers([Server::MySql57, Server::MySql84]).await?;
    user.grant_everything().await?;
    let tables = [
        "SET NAMES utf8mb4",
        "CREATE TABLE shop.line (id INT PRIMARY KEY, order_id INT, FOREIGN KEY (order_id) REFERENCES shop.orders (id))",
        "INSERT INTO shop.line VALUES (1, 1)",
        "UPDATE shop.orders SET note = 'Ã© is garbled text' WHERE id = 1",
        "CREATE DATABASE crm",
        "CREATE TABLE crm.customer (id INT PRIMARY KEY, card CHAR(16))",
        "INSERT INTO crm.customer VALUES (1, '4000000000000002')",
        "CREATE TABLE crm.audit_log (id INT PRIMARY KEY, tenant_id INT)",
        "INSERT INTO crm.audit_log VALUES (1, 6), (2, 7), (3, NULL)",
    ];
    user.source.run(&tables).await?;

    let mut reader = Reader::open("changing-the-schema", &user, &[])?;
    reader.run_next()?.expect(2, &["shop.line: MODIFY", "look like UTF-8"]).await?;
    let mut migration = follow_scripts(&mut reader, &user).await?;
    migration.wait_for(&["all equal", "ready to switch"]).await?;
    let note = "SELECT HEX(note) FROM shop.orders WHERE id = 1";
    assert!(user.target.value::<String>(note).await?.starts_with("C383C2A9"));
    reader.confirm_next()?.expect(0, &[]).await?;
    assert_in_charge(&user.target, &user.source).await?;
    reader.run_next()?.expect(0, &["finished"]).await?;
    migration.expect(0, &["is finished"]).await?;

    let partial_copy = reader.run_next()?;
    partial_copy.wait_for(&["all equal"]).await?;
    assert_eq!(user.target.value::<String>("SELECT GROUP_CONCAT(id) FROM crm.audit_log").await?, "2");
    let columns =
        "SELECT GROUP_CONCAT(column_name) FROM information_schema.columns WHERE table_name = 'customer'";
    assert_eq!(user.target.value::<String>(columns).await?, "id");
    reader.finish()
}
