//! Objects under routes, and from several sources.

use anyhow::Result;
use dm_tests::pairs;
use dm_worker_objects::{Tolerance, prepare_switch};

use crate::commands::{ObjectCommands as _, with_migration};

#[tokio::test]
async fn views_are_routed_and_misdirected_programs_are_reported() -> Result<()> {
    with_migration(pairs::MYSQL_80_TO_MARIADB, 1, async |m| {
        m.grant_everything().await?;
        m.task.instance.push("route-rules: [database, table]".to_owned());
        m.task.extra.push(
            "routes: {database: {schema-pattern: shop, target-schema: store}, \
             table: {schema-pattern: shop, table-pattern: t, target-schema: store, target-table: items}}"
                .to_owned(),
        );
        let schema = [
            "USE shop",
            "CREATE TABLE t (id INT PRIMARY KEY, t INT)",
            "CREATE TABLE u (id INT PRIMARY KEY)",
            "INSERT INTO t VALUES (1, 10)",
            "ANALYZE TABLE t UPDATE HISTOGRAM ON t",
            "CREATE FUNCTION f() RETURNS INT READS SQL DATA RETURN (SELECT COUNT(*) FROM u)",
            "CREATE VIEW v AS SELECT t.id, shop.t, shop.f() AS f, '`shop`.`t`' AS s FROM t JOIN t AS shop USING (id)",
            "CREATE VIEW outer_view AS SELECT x.* FROM v AS x",
            "CREATE TRIGGER doubles BEFORE INSERT ON t FOR EACH ROW SET NEW.t = 2 * NEW.id",
            "CREATE PROCEDURE renamed() DELETE FROM t",
            "CREATE PROCEDURE qualified() DELETE FROM shop.u",
            "CREATE PROCEDURE prepared() BEGIN PREPARE s FROM 'DELETE FROM `t`'; EXECUTE s; END",
        ];
        m.source.run(&schema).await?;
        m.start_task().await?;
        m.wait_findings(&["`renamed` cannot", "`qualified` cannot", "`prepared` cannot"]).await?;
        m.assert_target("SELECT * FROM store.outer_view", "1 10 0 `shop`.`t`").await?;
        m.assert_target("SELECT table_name, column_name FROM mysql.column_stats", "items t").await?;

        let (source, subtask) = m.configs()?;
        assert!(prepare_switch(&source, &subtask, &[], Tolerance::Nothing).await.is_err());
        m.change(&["DROP PROCEDURE renamed", "DROP PROCEDURE qualified", "DROP PROCEDURE prepared"]).await?;
        let triggers = prepare_switch(&source, &subtask, &[], Tolerance::Nothing).await?.triggers;
        assert_eq!(Vec::from_iter(triggers.iter().map(|trigger| trigger.table.quoted())), ["`store`.`items`"]);
        Ok(())
    })
    .await
}

#[tokio::test]
async fn sources_share_an_object_until_the_last_drops_it() -> Result<()> {
    with_migration(pairs::MARIADB_TO_MARIADB, 2, async |m| {
        m.grant_everything().await?;
        for (index, source) in m.sources().enumerate() {
            let table = format!("CREATE TABLE shop.t{index} (id INT PRIMARY KEY)");
            source.run(&[&table, "CREATE VIEW shop.v AS SELECT 1 AS n"]).await?;
        }
        let second = &m.extra_sources[0];
        m.start_task().await?;
        m.change(&["ALTER VIEW v AS SELECT 2 AS n"]).await?;
        let package = [
            "SET sql_mode = 'ORACLE'",
            "CREATE PACKAGE shop.k AS FUNCTION f RETURN INT; END",
            "CREATE PACKAGE BODY shop.k AS FUNCTION f RETURN INT AS BEGIN RETURN 1; END; END",
        ];
        second.run(&package).await?;
        m.wait_replicated().await?;
        m.wait_findings(&["comes from another source"]).await?;
        m.assert_target("SELECT n FROM shop.v", "2").await?;
        m.assert_target("SELECT type FROM mysql.proc WHERE db = 'shop'", "PACKAGE; PACKAGE BODY").await?;

        m.change(&["DROP VIEW v"]).await?;
        m.assert_target("SELECT COUNT(*) FROM shop.v", "1").await?;
        m.wait_findings(&[]).await?;
        m.assert_target("SELECT n FROM shop.v", "1").await?;
        second.run(&["DROP VIEW shop.v", package[0], "DROP PACKAGE shop.k"]).await?;
        m.wait_replicated().await?;
        m.assert_target("SELECT type FROM mysql.proc WHERE db = 'shop'", "").await?;
        m.assert_target("SHOW TABLES FROM shop", "t0; t1").await
    })
    .await
}
