//! MySQL 9.7 gets deep cascades wrong, unless InnoDB performs them.

use anyhow::{Result, ensure};
use dm_tests::{DatabaseOptions, Server};

use super::{consequences::assert_above_prompt, user::User};

const OPTION: &str = "innodb_native_foreign_keys";

/// Three tables in a chain, and keys that start no further cascade.
const HARMLESS: [&str; 8] = [
    "USE shop",
    "CREATE TABLE t0 (id INT PRIMARY KEY) SELECT 0 id",
    "CREATE TABLE t1 (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES t0 (id) ON DELETE CASCADE ON UPDATE CASCADE)",
    "CREATE TABLE t2 (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES t1 (id) ON DELETE CASCADE ON UPDATE CASCADE)",
    "CREATE TABLE kept (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES t2 (id))",
    "CREATE TABLE staff (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES staff (id) ON DELETE SET NULL)",
    "INSERT INTO t1 VALUES (0, 0), (1, 0)",
    "INSERT INTO t2 VALUES (0, 0), (1, 0), (2, 1), (3, 1)",
];
const DEEP: [&str; 10] = [
    "USE shop",
    "CREATE TABLE t3 (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES t2 (id) ON DELETE CASCADE)",
    "INSERT INTO t3 SELECT id, id FROM t2 UNION SELECT id + 4, id FROM t2",
    "CREATE TABLE tree (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES tree (id) ON DELETE CASCADE)",
    "INSERT INTO tree VALUES (0, NULL), (1, 0), (2, 0), (3, 1), (4, 1), (5, 2), (6, 2)",
    "CREATE TABLE tenants (a INT PRIMARY KEY) SELECT 0 a",
    "CREATE TABLE sites (a INT, b INT, PRIMARY KEY (a, b), FOREIGN KEY (a) REFERENCES tenants (a) ON UPDATE CASCADE)",
    "CREATE TABLE pages (a INT, b INT, PRIMARY KEY (a, b), FOREIGN KEY (a, b) REFERENCES sites (a, b) ON UPDATE CASCADE)",
    "INSERT INTO sites VALUES (0, 0), (0, 1)",
    "INSERT INTO pages SELECT * FROM sites",
];
const CHAINS: [&str; 3] = [
    "DELETE from `shop`.`t0` -> `shop`.`t1` -> `shop`.`t2` -> `shop`.`t3`",
    "DELETE from `shop`.`tree` to itself",
    "UPDATE of `shop`.`tenants` -> `shop`.`sites` -> `shop`.`pages`",
];

async fn user_with_mysql_97_target() -> Result<User> {
    let user = User::privileged([Server::MySql84, Server::MySql97], DatabaseOptions::default()).await?;
    user.source.run(&HARMLESS).await?;
    Ok(user)
}

#[tokio::test(flavor = "multi_thread")]
async fn deep_cascades_block_the_copy_until_innodb_performs_them() -> Result<()> {
    let mut user = user_with_mysql_97_target().await?;
    let output = user.migrate(&["--dry-run"])?.expect(0, &["Checked"]).await?;
    ensure!(!output.contains(OPTION), "{output}");

    user.source.run(&DEEP).await?;
    user.migrate(&["--once"])?.expect(2, &[&["Blocker"], &CHAINS[..], &[OPTION]].concat()).await?;
    user.migrate(&["--dry-run", "--exclude", "t3,tree,pages"])?.expect(0, &["Checked"]).await?;
    user.migrate(&["--dry-run", "--ignore-checks", "deep_cascades"])?.expect(0, &[OPTION]).await?;

    user.target.restart_with(&format!("{OPTION} = ON")).await?;
    user.migrate(&["--once"])?.expect(0, &["all equal"]).await?;
    let changes = ["USE shop", "DELETE FROM t0", "DELETE FROM tree WHERE id = 0", "UPDATE tenants SET a = 1"];
    user.source.run(&changes).await?;
    user.migrate(&["--once", "--no-auto-repair"])?.expect(0, &["all equal"]).await?;
    user.assert_equal(&["shop"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_resumes_only_warns_and_the_server_has_the_faults() -> Result<()> {
    let user = user_with_mysql_97_target().await?;
    user.migrate(&["--once"])?.expect(0, &["all equal"]).await?;
    user.source.run(&DEEP).await?;
    let flags = ["--cutover", "--yes", "--admin", "root"];
    let output = user.migrate(&flags)?.expect(0, &["Warning", CHAINS[0], OPTION, "all equal"]).await?;
    let (_, after_check) = output.split_once("all equal").unwrap();
    assert_above_prompt(after_check, &CHAINS)?;

    // These statements show that the check is still needed for the installed release.
    for (statement, error) in
        [("DELETE FROM tree WHERE id = 0", "6575"), ("UPDATE tenants SET a = 1", "1452")]
    {
        let rejection = user.target.run(&["USE shop", statement]).await.unwrap_err();
        ensure!(format!("{rejection:#}").contains(error), "{rejection:#}");
    }
    user.target.run(&["DELETE FROM shop.t0"]).await?;
    ensure!(user.target.value::<u32>("SELECT COUNT(*) FROM shop.t3").await? > 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_and_a_rejected_cascade_name_the_option() -> Result<()> {
    let mut user = user_with_mysql_97_target().await?;
    // Healing would avoid the stop by copying the table again.
    let run = user.migrate(&["--no-auto-repair"])?;
    run.wait_for(&["all equal"]).await?;
    user.source.run(&DEEP).await?;
    user.wait_until_equal(&["shop"]).await?;
    user.beside(&run, "doctor")?.wait_for(&[CHAINS[1], OPTION]).await?;

    user.source.run(&["DELETE FROM shop.tree WHERE id = 0"]).await?;
    run.wait_for(&["6575", OPTION, "resume-task"]).await?;
    user.target.restart_with(&format!("{OPTION} = ON")).await?;
    user.beside(&run, "resume-task shop")?.expect(0, &[]).await?;
    user.wait_until_equal(&["shop"]).await
}
