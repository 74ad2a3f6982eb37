//! `--tables`, `--exclude`, `--objects`, `--all-databases` and new database names.

use anyhow::Result;
use dm_tests::{DatabaseOptions, Server};

use super::user::{User, url};

#[tokio::test(flavor = "multi_thread")]
async fn invalid_commands_are_rejected_before_anything_changes() -> Result<()> {
    let user = User::new().await?;
    for (paths, flags, reason) in [
        (["", ""], &[][..], "names no database"),
        (["", ""], &[], "add --all-databases"),
        (["shop", ""], &["--all-databases"], "although all databases"),
        (["*", "store"], &[], "although all databases"),
        (["shop,*", ""], &[], "only name"),
        (["*", ""], &["--max-bytes-per-second", "fast"], "max-bytes-per-second"),
        (["shop,b", "a"], &[], "one for each database"),
        (["mysql", ""], &[], "system database"),
        (["shop?ssl-mode=VERIFY_CA", ""], &[], "needs `ssl-ca`"),
        (["shop", "?ssl-ca=/missing.pem"], &[], "/missing.pem"),
        (["shop", ""], &["--ssl-ca", "ca.pem"], "?ssl-ca="),
        (["shop", ""], &["--max-bytes-per-second", "fast"], "max-bytes-per-second"),
        (["shop", ""], &["--objects", "tables"], "views"),
        (["shop", ""], &["--name", "../x"], "--name"),
        (["shop", ""], &["--cutover"], "--yes"),
        (["shop", ""], &["--cutover", "--yes", "--stop-writes", "hook"], "--cutover-hook"),
        (["shop", ""], &["--defaults-file", "/missing.cnf"], "/missing.cnf"),
        (["shop", ""], &["mysql://third:hunter2@host"], "Error"),
    ] {
        user.migrate_with(&[], paths, flags)?.expect(2, &[reason]).await?;
    }
    let source = url(&user.source, "shop");
    user.dmctl(&[], &["migrate", &source, &source])?.expect(2, &["both source and target"]).await?;
    assert!(!user.home.path().join(".local").exists());
    let alias = source.replace("127.0.0.1", "localhost");
    for mode in ["--once", "--copy-only"] {
        user.dmctl(&[], &["migrate", &source, &alias, "--overwrite", mode])?.expect(2, &["Blocker"]).await?;
    }
    Ok(())
}

/// Expects a refusal because of hidden databases, and runs the advised grant.
async fn follow_listing_advice(user: &User) -> Result<()> {
    let mut run = user.migrate_with(&[], ["*", ""], &["--once"])?;
    run.expect(2, &["51104", "may not see every database"]).await?;
    let advice = run.after("As an administrator, run \"")?;
    user.source.run(&[advice.split('"').next().unwrap_or_default()]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn all_databases_are_listed_once_and_only_if_none_is_hidden() -> Result<()> {
    let user = User::between([Server::MariaDb; 2].map(|server| (server, DatabaseOptions::default()))).await?;
    let create = async |database: &str| {
        let table = format!("CREATE TABLE {database}.t (id INT PRIMARY KEY) SELECT 1 AS id");
        user.source.run(&[&format!("CREATE DATABASE {database}"), &table]).await
    };
    user.source.run(&["DROP DATABASE IF EXISTS test", "GRANT ALL ON shop.* TO mover"]).await?;
    create("`b[1]`").await?;
    create("dm_meta").await?;

    follow_listing_advice(&user).await?;
    let mut run = user.migrate_with(&[], ["*", ""], &["--dry-run"])?;
    run.expect(2, &["Source    all databases on", "Databases b[1], shop\n", "GRANT SELECT"]).await?;

    user.grant_everything().await?;
    let mut run = user.migrate_with(&[], ["", ""], &["--all-databases", "--print-config"])?;
    run.expect(0, &["name: all-databases", "do-dbs", "shop"]).await?;
    user.migrate_with(&[], ["*", ""], &["--once"])?
        .expect(0, &["Databases b[1], shop\n", "all equal"])
        .await?;
    user.assert_equal(&["b[1]", "shop"]).await?;

    // The new database sorts first, so it would also change a task name that is taken from the list.
    create("archive").await?;
    let mut run = user.migrate_with(&[], ["", ""], &["--all-databases", "--once"])?;
    let expected = [
        "Databases b[1], shop\n",
        "omits 1 database: archive.",
        "Resumed   task all-databases\n",
        "all equal",
    ];
    run.expect(0, &expected).await?;
    assert!(user.target.rows("SHOW DATABASES LIKE 'archive'").await?.is_empty());

    let mut run =
        user.migrate_with(&[], ["archive,b[1],shop", ""], &["--name", "all-databases", "--once"])?;
    run.expect(0, &["with the changed options", "all equal"]).await?;
    user.assert_equal(&["archive", "b[1]", "shop"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partial_revoke_hides_no_database_on_mysql_80() -> Result<()> {
    let user =
        User::between([Server::MySql80, Server::MariaDb].map(|server| (server, DatabaseOptions::default())))
            .await?;
    user.source.run(&["CREATE DATABASE payroll", "GRANT SELECT ON *.* TO mover"]).await?;
    let dry_run = || user.migrate_with(&[], ["*", ""], &["--dry-run"]);
    dry_run()?.expect(2, &["Databases payroll, shop\n"]).await?;

    user.source.run(&["SET GLOBAL partial_revokes = ON", "REVOKE SELECT ON payroll.* FROM mover"]).await?;
    follow_listing_advice(&user).await?;
    dry_run()?.expect(2, &["Databases payroll, shop\n"]).await.map(drop)
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn only_the_selected_tables_reach_the_renamed_databases() -> Result<()> {
        let user = User::new().await?;
        user.source
            .run(&["CREATE DATABASE Shop", "CREATE DATABASE `店,[1]`", "CREATE DATABASE `店,1`"])
            .await?;
        for table in [
            "shop.orders_2",
            "shop.orders_tmp",
            "shop.orders_tmp2",
            "shop.log",
            "Shop.orders_3",
            "`店,[1]`.t",
            "`店,1`.u",
        ] {
            user.source.run(&[&format!("CREATE TABLE {table} (id INT PRIMARY KEY) SELECT 1 AS id")]).await?;
        }
        let tables = async |database: &str| {
            let list = "GROUP_CONCAT(TABLE_NAME ORDER BY BINARY TABLE_NAME)";
            user.target
                .value::<String>(&format!(
                    "SELECT {list} FROM information_schema.TABLES WHERE TABLE_SCHEMA = '{database}'"
                ))
                .await
        };
        let migrate = |flags: &[&str]| user.migrate_with(&[], ["shop", "store"], flags);
        let flags =
            ["--once", "--tables", "orders*,shop.totals", "--exclude", "orders_tmp", "--objects", "views"];
        migrate(&[&flags[..], &["--dry-run"]].concat())?
            .expect(0, &["3 tables, views", "shop.orders -> store.orders"])
            .await?;
        migrate(&["--exclude", "logs"])?.expect(2, &["Blocker", "shop.logs"]).await?;
        user.migrate_with(&[], ["shopp", ""], &[])?
            .expect(2, &["no database `shopp`", "did you mean"])
            .await?;
        user.target.run(&["GRANT ALL ON store.* TO owner"]).await?;
        migrate(&flags)?.expect(0, &["not migrated: stored routines", "all equal"]).await?;
        assert_eq!(tables("store").await?, "orders,orders_2,orders_tmp2,totals");

        migrate(&["--once", "--exclude", "*tmp"])?
            .expect(0, &["with the changed options", "6 rows in 4 tables"])
            .await?;
        assert_eq!(tables("store").await?, "log,orders,orders_2,orders_tmp2,totals");
        migrate(&["--copy-only"])?.expect(2, &["already exists", "--copy-only"]).await?;

        user.migrate_with(&[], ["%E5%BA%97%2C[1],Shop", "新店,upper"], &["--once"])?
            .expect(0, &["all equal"])
            .await?;
        assert_eq!([tables("新店").await?, tables("upper").await?], ["t", "orders_3"]);
        Ok(())
    }
}
