//! `--tables`, `--exclude`, `--objects` and new database names.

use anyhow::Result;

use super::user::{User, url};

#[tokio::test(flavor = "multi_thread")]
async fn invalid_commands_are_rejected_before_anything_changes() -> Result<()> {
    let user = User::new().await?;
    for (paths, flags, reason) in [
        (["", ""], &[][..], "names no database"),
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
