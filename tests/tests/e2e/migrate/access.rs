//! After a switch, the application can log in and has its privileges. Otherwise the switch is blocked.

use anyhow::Result;
use dm_tests::{DatabaseOptions, Server};

use super::user::{User, run_as};

const SWITCH: [&str; 6] = ["--cutover", "--yes", "--admin", "root", "--objects", "all"];

#[tokio::test(flavor = "multi_thread")]
async fn existing_accounts_need_their_hosts_and_grants_and_are_unlocked() -> Result<()> {
    let user = User::new().await?;
    let reader = [
        "CREATE USER app IDENTIFIED BY 'app', reader IDENTIFIED BY 'app'",
        "GRANT SELECT ON `sh%`.* TO reader",
    ];
    user.source.run(&reader).await?;
    user.source.run(&["GRANT SELECT, EXECUTE ON shop.* TO app, batch@'127.%' IDENTIFIED BY 'app'"]).await?;
    user.target.run(&reader).await?;
    user.target
        .run(&[
            "ALTER USER reader ACCOUNT LOCK",
            "GRANT ALL ON shop.* TO batch@'10.%' IDENTIFIED BY 'app'",
            "REVOKE INSERT ON shop.* FROM owner",
        ])
        .await?;
    let mut run = user.migrate(&SWITCH[..4])?;
    let expected = ["app@% lacks EXECUTE, SELECT", "batch@127.% is missing", "definer owner@% lacks INSERT"];
    assert!(!run.expect(2, &expected).await?.contains("reader@% is locked"));
    user.run_scripts(&run).await?;
    let manual = ["--cutover", "--dry-run", "--stop-writes", "manual"];
    user.migrate(&manual)?.expect(2, &["reader@% is locked on the target"]).await?;
    user.migrate(&[&manual[..], &["--allow", "accounts"]].concat())?.expect(0, &["Warning"]).await?;

    user.migrate(&SWITCH[..4])?.expect(0, &["has switched"]).await?;
    for (name, sql) in [
        ("app", "CALL shop.place()"),
        ("batch", "CALL shop.place()"),
        ("reader", "SELECT * FROM shop.totals"),
    ] {
        run_as(&user.target, name, sql).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_that_uses_root_needs_it_with_its_password() -> Result<()> {
    let user = User::new().await?;
    user.source
        .run(&[
            "DROP USER dm_target",
            "ALTER USER owner ACCOUNT LOCK",
            "GRANT ALL ON *.* TO root IDENTIFIED BY 'app'",
        ])
        .await?;
    user.migrate(&SWITCH)?.expect(2, &["root@% is missing on the target"]).await?;
    user.target.run(&["GRANT ALL ON *.* TO root IDENTIFIED BY 'other'"]).await?;
    user.migrate(&SWITCH)?.expect(2, &["appears to use root@%"]).await?;
    user.target.run(&["ALTER USER root IDENTIFIED BY 'app'"]).await?;
    user.migrate(&SWITCH)?.expect(0, &["has switched"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn harmless_differences_of_accounts_raise_no_alarm() -> Result<()> {
    let user = User::privileged([Server::MariaDb, Server::MySql80], DatabaseOptions::default()).await?;
    user.source.run(&[
        "GRANT SELECT, PROCESS ON *.* TO monitor IDENTIFIED BY 'old'",
        "GRANT FILE ON *.* TO app IDENTIFIED BY 'app'",
        "ALTER TABLE shop.orders ADD gone INT",
        "GRANT INSERT, SELECT (id, gone) ON shop.orders TO app",
        "ALTER TABLE shop.orders DROP gone",
        "CREATE ROLE keeper",
        "GRANT ALL ON shop.* TO keeper",
        "CREATE DEFINER = keeper VIEW shop.ids AS SELECT id FROM shop.orders",
        "CREATE DEFINER = keeper TRIGGER shop.mark BEFORE INSERT ON shop.orders FOR EACH ROW SET NEW.note = 'a'",
        "GRANT SELECT ON shop.ids TO app",
    ]).await?;
    user.target
        .run(&[
            "CREATE USER monitor IDENTIFIED BY 'new'",
            "GRANT SELECT, RELOAD ON *.* TO monitor",
            "REVOKE FILE ON *.* FROM mover",
        ])
        .await?;
    user.migrate(&["--once", "--objects", "all"])?.expect(0, &["all equal"]).await?;
    let run = user.migrate(&[&SWITCH[..], &["--reverse"]].concat())?;
    run.wait_for(&["has switched", "task shop_reverse, 0 s behind"]).await?;
    let request = "INSERT INTO shop.orders (id) SELECT MAX(id) + 1 FROM shop.ids";
    run_as(&user.target, "app", request).await?;
    user.beside(&run, "cutover shop --back --yes")?.expect(0, &[]).await?;
    Ok(run_as(&user.source, "app", request).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_root_definer_is_judged_by_the_targets_accounts() -> Result<()> {
    let user = User::privileged([Server::MariaDb, Server::MySql80], DatabaseOptions::default()).await?;
    user.source.run(&["CREATE DEFINER = root@localhost VIEW shop.ids AS SELECT id FROM shop.orders"]).await?;
    user.target
        .run(&["RENAME USER root@localhost TO root", "REVOKE SYSTEM_USER ON *.* FROM mover, root"])
        .await?;
    let flags = ["--once", "--objects", "all", "--definer", "root@localhost=root@%"];
    let refused = user.migrate(&flags[..3])?.expect(2, &["Blocker", "--definer", flags[4]]).await?;
    assert!(!refused.contains("SYSTEM_USER") && !refused.contains("Copied"));
    user.migrate(&flags)?.expect(0, &["all equal"]).await?;
    user.target.run(&["SELECT * FROM shop.ids"]).await
}
