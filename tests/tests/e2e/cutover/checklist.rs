//! The dry run: what it reports, and that its advice works.

use anyhow::{Result, ensure};
use dm_tests::{Database, StandIn, Switch, TARGET_PRIVILEGES, pairs};
use mysql_async::prelude::Queryable;

use super::commands::{TASK, between, strings, with_migration};
use super::{
    application::{PASSWORD, is_writable},
    commands::CutoverCommands as _,
};

async fn count_changes(server: &Database) -> Result<Vec<(String, u64)>> {
    let sql = "SHOW GLOBAL STATUS WHERE Variable_name REGEXP '^Com_(create|alter|drop|grant|revoke|lock)'";
    Ok(server.conn().await?.query(sql).await?)
}

#[tokio::test]
async fn advised_grants_are_enough_for_the_accounts_of_the_cluster_guide() -> Result<()> {
    let mut options = between(pairs::MYSQL_80_TO_84);
    options.target.1.extra.extend(
        ["default-time-zone=+02:00", "sql-mode=ANSI_QUOTES", "collation-server=utf8mb4_bin"]
            .map(str::to_owned),
    );
    with_migration(options, async |m| {
        // On MySQL 8.4, a grant on `mysql` has no effect for the default account, whose grants use a pattern.
        let create = format!("CREATE USER dm_target IDENTIFIED BY '{}'", m.target.password());
        let grant = |database| format!("GRANT {TARGET_PRIVILEGES} ON {database}.* TO dm_target");
        m.target
            .run(&["DROP USER dm_target", "FLUSH PRIVILEGES", &create, &grant("shop"), &grant("dm_meta")])
            .await?;
        let file = m.cluster.write("objects.yaml", &m.task.yaml())?.display().to_string();
        let pre_check = m.cluster.dmctl(&["check-task", &file]).await?.stdout;
        ensure!(
            pre_check.contains("cannot read the accounts"),
            "no advice for copying accounts: {pre_check}"
        );
        m.task.extra.clear();
        m.start_task().await?;
        m.target
            .run(&[
                &format!("CREATE USER app IDENTIFIED BY '{PASSWORD}' ACCOUNT LOCK"),
                "GRANT ALL ON shop.* TO app",
            ])
            .await?;
        let before = (count_changes(&m.source).await?, count_changes(&m.target).await?);
        let report = m.dry_run(&["--reverse"]).await?;
        report.assert_check("privileges", "blocker", "lock and unlock accounts")?;
        report.assert_check("reverse", "blocker", "read the binlog")?;
        report.assert_check("objects", "blocker", "record")?;
        report.assert_check("diff", "warning", "")?;
        report.assert_check("lag", "passed", "")?;
        for setting in ["time_zone", "sql_mode", "collation_server"] {
            report.assert_check("settings", "warning", setting)?;
        }
        ensure!(report.code != 0 && m.try_switch(&["--reverse"]).await?.code != 0);
        assert_eq!((count_changes(&m.source).await?, count_changes(&m.target).await?), before);

        m.source.run(&["DROP TRIGGER shop.record"]).await?;
        m.grant_as_advised(&["--reverse"]).await?;
        m.cutover(&["--dry-run"]).await?.assert_check("privileges", "blocker", "SYSTEM_USER")?;
        m.target.run(&["INSERT INTO shop.invoices VALUES (7)"]).await?;
        m.cluster.dmctl(&["diff", TASK]).await?;
        m.dry_run(&[]).await?.assert_check("diff", "blocker", "")?;
        m.cluster.dmctl(&["diff", TASK, "--repair", "--yes"]).await?;

        let before = (count_changes(&m.source).await?, count_changes(&m.target).await?);
        let report = m.dry_run(&["--reverse"]).await?;
        assert_eq!((count_changes(&m.source).await?, count_changes(&m.target).await?), before);
        report.assert_check("accounts", "passed", "will have their privileges on the target: app@%")?;
        let locked = strings(&report.json["servers"][0]["accounts"]);
        ensure!(locked == ["app@%", "caller@%", "dm_target@%", "owner@%"], "{locked:?}");
        m.switch(&["--reverse"]).await?;
        ensure!(is_writable(&m.target).await && !is_writable(&m.source).await);
        m.wait_task_synced("shop_reverse").await?;
        m.grant_as_advised(&["--back"]).await?;
        m.switch(&["--back"]).await?;
        ensure!(!is_writable(&m.target).await && is_writable(&m.source).await);
        m.cutover(&["--finish"]).await?.expect("finished", true)?;
        ensure!(m.source.value::<String>("SELECT STATUS FROM information_schema.EVENTS").await? == "ENABLED");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn filtered_rows_have_no_way_back_and_a_paused_task_does_not_switch() -> Result<()> {
    with_migration(between(pairs::MARIADB_TO_MARIADB), async |m| {
        m.grant_everything().await?;
        m.task.instance.push("filter-rules: [archive]".to_owned());
        m.task.extra.push("filters: {archive: {schema-pattern: shop, table-pattern: history, events: [delete], action: Ignore}}".to_owned());
        m.start_task().await?;
        let reason = "no way back: the task filters rows of `shop`.`history`";
        m.dry_run(&[]).await?.assert_check("reverse", "warning", reason)?;
        m.try_switch(&["--reverse"]).await?.assert_check("reverse", "blocker", reason)?;
        m.dry_run(&["--stop-writes", "hook"]).await?.assert_check("hook", "blocker", "`cutover-hook` is not set")?;
        m.cluster.dmctl(&["pause-task", TASK]).await?.success()?;
        m.try_switch(&[]).await?.assert_check("task", "blocker", "")?;
        ensure!(is_writable(&m.source).await);
        Ok(())
    })
    .await
}

#[tokio::test]
async fn switch_into_the_tidb_stand_in_has_no_way_back() -> Result<()> {
    with_migration(between(pairs::MARIADB_TO_80), async |m| {
        let tidb = StandIn::start(m.target.port(), &Switch::tidb_8()).await?;
        m.grant_everything().await?;
        m.task.target_port = tidb.port();
        m.task.extra = vec!["objects: [views, accounts]".to_owned()];
        m.source.run(&["DROP USER caller", "ALTER USER owner REQUIRE SSL"]).await?;
        m.source
            .run(&[
                "CREATE USER clerk",
                "CREATE TABLE shop.notes (id INT PRIMARY KEY)",
                "GRANT SELECT (id) ON shop.notes TO clerk",
            ])
            .await?;
        let latin1_view = b"SET NAMES latin1; CREATE DEFINER = owner VIEW shop.accents \
            AS SELECT id, '\xe9' AS c FROM shop.notes";
        m.source.conn().await?.query_drop(latin1_view.as_slice()).await?;
        m.start_task().await?;
        let report = m.dry_run(&["--reverse"]).await?;
        report.assert_check("reverse", "blocker", "TiDB")?;
        report.assert_check("objects", "blocker", "record")?;
        report.assert_check("application", "warning", "read-only on TiDB: `shop`.`accents`")?;
        report.assert_check("accounts", "blocker", "clerk@% lacks SELECT ON `shop`.`notes`")?;
        m.target.run(&["GRANT SELECT ON shop.notes TO clerk"]).await?;
        m.source.run(&["DROP TRIGGER shop.record"]).await?;
        m.switch(&[]).await?;
        ensure!(tidb.hits(Switch::AutoRandom) > 0, "the AUTO_RANDOM caches were not discarded");
        let charset = "SELECT CHARACTER_SET_CLIENT FROM information_schema.VIEWS \
            WHERE VIEW_DEFINITION LIKE '%é%notes%'";
        assert_eq!(m.target.value::<String>(charset).await?, "utf8mb4");
        ensure!(is_writable(&m.target).await && !is_writable(&m.source).await);
        assert_eq!(
            m.target
                .value::<String>(
                    "SELECT ssl_type FROM mysql.user WHERE User = 'owner' AND account_locked = 'N'"
                )
                .await?,
            "ANY"
        );
        m.wait_same_data().await
    })
    .await
}
