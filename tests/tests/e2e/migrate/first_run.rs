//! The first run reports all that the copy, the switch and the way back need.

use anyhow::{Result, ensure};
use dm_tests::Server;

use super::user::{User, run_as, run_in_client, sql_below};

const FLAGS: [&str; 7] = ["--objects", "all", "--cutover", "--reverse", "--yes", "--admin", "root"];
const CONVERSION: &str = "\nConvert ";
const TWO_SCREENS: usize = 60;
const ORDER: &str = "INSERT INTO shop.orders VALUES ()";

/// Runs the command and its scripts until it passes the check, and then switches in both directions. Returns the output.
async fn migrate_in_runs(
    servers: [Server; 2],
    first_grant: &str,
    engine: &str,
    max_runs: usize,
) -> Result<String> {
    let mut user = User::with_vendor_defaults(servers).await?;
    user.source.run(&[
        "CREATE USER app IDENTIFIED BY 'app'",
        "GRANT ALL ON shop.* TO app",
        &format!("CREATE TABLE shop.search (id INT PRIMARY KEY) ENGINE = {engine}"),
        "CREATE DEFINER = app TRIGGER shop.mark BEFORE INSERT ON shop.orders FOR EACH ROW SET NEW.note = 'trigger'",
        "CREATE DEFINER = app EVENT shop.sweep ON SCHEDULE EVERY 1 YEAR STARTS NOW() + INTERVAL 1 DAY DO DELETE FROM shop.search",
    ]).await?;
    for server in [&user.source, &user.target] {
        server
            .run(&[&format!("GRANT {first_grant} ON *.* TO mover"), "ALTER USER owner ACCOUNT LOCK"])
            .await?;
    }
    // The conversion of this many tables goes into a file.
    for n in 0..12 {
        user.source.run(&[&format!("CREATE TABLE shop.search_{n} LIKE shop.search")]).await?;
    }
    let (run, refusals) = user.follow_scripts("shop", &FLAGS, max_runs).await?;
    let grants_to_mover =
        |output: &str| output.lines().any(|line| line.contains("GRANT ") && line.contains("mover"));
    ensure!(grants_to_mover(&refusals[0]), "{}", refusals[0]);
    ensure!(!refusals[1..].iter().any(|output| grants_to_mover(output)), "a second round of grants");

    // The conversion blocks writes, so it must not be among the statements that an administrator runs without a thought.
    let advises_conversion = refusals.iter().any(|output| output.contains(CONVERSION));
    ensure!(advises_conversion == (engine != "InnoDB"), "{refusals:?}");
    for output in &refusals {
        let (scripts, _) = output.split_once(CONVERSION).unwrap_or((output, ""));
        ensure!(
            scripts.contains("Run as an administrator") || output.contains(CONVERSION),
            "no remedy: {output}"
        );
        ensure!(!scripts.contains("ALTER TABLE"), "{output}");
        ensure!(output.lines().count() <= TWO_SCREENS, "{output}");
    }

    run.wait_for(&["has switched", "task shop_reverse, 0 s behind"]).await?;
    let output = run.output()?;
    println!("{output}");
    // A terminal draws the progress in place.
    let is_progress =
        |line: &&str| ["Copying ", "Following ", "Verifying "].iter().any(|phase| line.starts_with(phase));
    ensure!(output.lines().filter(|line| !is_progress(line)).count() <= TWO_SCREENS);
    let barriers = "SELECT 1 FROM information_schema.TABLES WHERE TABLE_NAME = 'shop_barrier'";
    ensure!(
        user.source.rows(barriers).await?.is_empty(),
        "a dedicated server needs no write barrier: {output}"
    );
    run_as(&user.target, "app", ORDER).await?;
    // The application has used no default database, so any statement there would be ours.
    user.beside(&run, "check-queries shop --output table")?
        .expect(0, &["no statement of the application was tried"])
        .await?;
    user.beside(&run, "cutover shop --back --yes")?.expect(0, &[]).await?;
    run_as(&user.source, "app", ORDER).await?;
    assert_eq!(user.source.value::<u32>("SELECT SUM(note = 'trigger') FROM shop.orders").await?, 2);
    let finished = user
        .beside(&run, "cutover shop --finish --output table")?
        .expect(0, &["REVOKE", "To restore the settings", "log_bin = OFF"])
        .await?;
    for server in [&user.source, &user.target] {
        run_in_client(server, &[], sql_below(&finished, &format!(":{}).", server.port())).as_bytes()).await?;
        let grants = run_in_client(server, &[], b"SHOW GRANTS FOR mover").await?;
        ensure!(grants.lines().count() == 1 && grants.starts_with("GRANT USAGE"), "{grants}");
    }
    run_as(&user.source, "app", ORDER).await?;
    Ok(output)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_without_privileges_succeeds_in_the_second_run_without_a_warning() -> Result<()> {
    let output = migrate_in_runs([Server::MariaDb; 2], "USAGE", "InnoDB", 2).await?;
    // Stock MariaDB records no statements, which is the only warning, before the copy and above the prompt.
    let mut warnings = output.lines().filter(|line| line.to_lowercase().contains("warning"));
    assert!(warnings.all(|line| line.contains("performance_schema is OFF")), "{output}");
    assert_eq!(output.matches("PASSED").count(), 1, "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_conversion_and_a_password_need_a_third_run_from_mysql_57_to_84() -> Result<()> {
    migrate_in_runs([Server::MySql57, Server::MySql84], "USAGE", "MyISAM ROW_FORMAT = FIXED", 3)
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_that_sees_everything_succeeds_in_the_second_run() -> Result<()> {
    let output = migrate_in_runs(
        [Server::MariaDb, Server::MySql80],
        "SELECT, SHOW VIEW, TRIGGER, EVENT",
        "Aria TRANSACTIONAL = 1",
        2,
    )
    .await?;
    assert!(output.contains("adds NO_ZERO_DATE") && !output.contains("STRICT_TRANS_TABLES"), "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn ready_comes_from_the_checklist() -> Result<()> {
    let user = User::new().await?;
    user.source.run(&["CREATE USER app IDENTIFIED BY 'app'", "GRANT INSERT ON shop.* TO app"]).await?;
    let mut dry_run = user.migrate(&["--cutover", "--dry-run"])?;
    dry_run
        .expect(
            2,
            &["app@% is missing on the target", "--objects all", "not saved, because it needs passwords"],
        )
        .await?;
    let run = user.migrate(&[])?;
    run.wait_for(&["all equal", "Not ready", "app@% is missing on the target", "--objects all"]).await?;
    assert!(!run.output()?.contains("ready to switch") && !run.output()?.contains("task's `"));
    user.run_scripts(&dry_run).await?;
    run.wait_for(&["ready to switch"]).await?;
    assert!(!user.beside(&run, "doctor")?.expect(0, &[]).await?.contains("three masters"));
    user.beside(&run, "cutover shop --yes --admin root")?.expect(0, &[]).await?;
    Ok(run_as(&user.target, "app", ORDER).await?)
}
