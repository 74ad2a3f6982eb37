//! The first run reports all that the copy, the switch and the way back need.

use anyhow::{Result, ensure};
use dm_tests::{DatabaseOptions, Server};

use super::user::{User, run_as, value};

const FLAGS: [&str; 7] = ["--objects", "all", "--cutover", "--reverse", "--yes", "--admin", "root"];
const ORDER: &str = "INSERT INTO shop.orders VALUES ()";

/// Runs the command and its scripts until it passes the check, and then switches in both directions. Returns the output.
async fn migrate_in_runs(servers: [Server; 2], first_grant: &str, max_runs: usize) -> Result<String> {
    // Only MySQL 8 has a binlog by default.
    let options = |server| DatabaseOptions {
        binlog: matches!(server, Server::MySql80 | Server::MySql84),
        gtid: false,
        flush: dm_tests::Flush::Durable,
        ..Default::default()
    };
    let mut user = User::between(servers.map(|server| (server, options(server)))).await?;
    user.source.run(&[
        "CREATE USER app IDENTIFIED BY 'app'",
        "GRANT ALL ON shop.* TO app",
        "CREATE TABLE shop.search (id INT PRIMARY KEY) ENGINE = MyISAM",
        "CREATE DEFINER = app TRIGGER shop.mark BEFORE INSERT ON shop.orders FOR EACH ROW SET NEW.note = 'trigger'",
        "CREATE DEFINER = app EVENT shop.sweep ON SCHEDULE EVERY 1 YEAR STARTS NOW() + INTERVAL 1 DAY DO DELETE FROM shop.search",
    ]).await?;
    for server in [&user.source, &user.target] {
        server.run(&[&format!("GRANT {first_grant} ON *.* TO mover")]).await?;
    }
    let mut runs = 0;
    let run = loop {
        runs += 1;
        for server in [&user.source, &user.target] {
            server
                .run(&["DROP USER IF EXISTS dm_source, dm_target", "ALTER USER owner ACCOUNT LOCK"])
                .await?;
        }
        let run = user.migrate(&FLAGS)?;
        if run.passes_check().await? {
            break run;
        }
        ensure!(runs < max_runs, "run {runs} is still refused");
        for (side, server) in [("source", &mut user.source), ("target", &mut user.target)] {
            if run.script(side)?.iter().any(|line| line.starts_with("-- Add log_bin and binlog_format = ROW"))
            {
                server.enable_binlog().await?;
            }
        }
        user.run_scripts(&run).await?;
    };
    run.wait_for(&["has switched", "task shop_reverse, 0 s behind"]).await?;
    let output = run.output()?;
    ensure!(!output.contains("shop_barrier"), "a dedicated server needs no write barrier: {output}");
    run_as(&user.target, "app", ORDER).await?;
    user.beside(&run, "cutover shop --back --yes")?.expect(0, &[]).await?;
    run_as(&user.source, "app", ORDER).await?;
    assert_eq!(value::<u32>(&user.source, "SELECT SUM(note = 'trigger') FROM shop.orders").await?, 2);
    Ok(output)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_without_privileges_succeeds_in_the_third_run_without_a_warning() -> Result<()> {
    let output = migrate_in_runs([Server::MariaDb; 2], "USAGE", 3).await?;
    assert!(!output.to_lowercase().contains("warning") && output.matches("PASSED").count() == 1, "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_holds_from_mysql_57_to_84() -> Result<()> {
    migrate_in_runs([Server::MySql57, Server::MySql84], "USAGE", 3).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_that_sees_everything_succeeds_in_the_second_run() -> Result<()> {
    let output =
        migrate_in_runs([Server::MariaDb, Server::MySql80], "SELECT, SHOW VIEW, TRIGGER, EVENT", 2).await?;
    assert!(output.contains("adds NO_ZERO_DATE") && !output.contains("STRICT_TRANS_TABLES"), "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn ready_comes_from_the_checklist() -> Result<()> {
    let user = User::new().await?;
    user.source.run(&["CREATE USER app IDENTIFIED BY 'app'", "GRANT INSERT ON shop.* TO app"]).await?;
    let mut dry_run = user.migrate(&["--cutover", "--dry-run"])?;
    dry_run.expect(2, &["app@% is missing on the target", "--objects all"]).await?;
    let run = user.migrate(&[])?;
    run.wait_for(&["all equal", "Not ready", "app@% is missing on the target", "--objects all"]).await?;
    assert!(!run.output()?.contains("ready to switch") && !run.output()?.contains("task's `"));
    user.run_scripts(&dry_run).await?;
    run.wait_for(&["ready to switch"]).await?;
    assert!(!user.beside(&run, "doctor")?.expect(0, &[]).await?.contains("three masters"));
    user.beside(&run, "cutover shop --yes --admin root")?.expect(0, &[]).await?;
    Ok(run_as(&user.target, "app", ORDER).await?)
}
