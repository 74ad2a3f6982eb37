//! Errors that stop a task.
use anyhow::{Context, Result, ensure};
use dm_proto::FindingKind;
use dm_tests::{DatabaseOptions, Migration, SOURCE_USER, pairs, wait_until};
use easy_ext::ext;
use mysql_async::{Row, prelude::Queryable};

use super::commands::{ACCOUNT, AdviceCommands as _, TABLE, TIMEOUT, prepare, run, start};

#[ext(Incidents)]
impl Migration {
    /// Runs SQL on the target and then on the source, and returns the workaround of the resulting error.
    async fn provoke(&self, on_target: &str, on_source: &str) -> Result<String> {
        run(&self.target, on_target).await?;
        run(&self.source, on_source).await?;
        self.wait_workaround().await
    }

    /// Works like [`Self::provoke`] while the task is paused, so that the task reads definitions and privileges again.
    async fn provoke_paused(&self, on_target: &str, on_source: &str) -> Result<String> {
        self.operate("pause-task").await?;
        run(&self.target, on_target).await?;
        run(&self.source, on_source).await?;
        self.operate("resume-task").await?;
        self.wait_workaround().await
    }

    async fn fix(&self, advice: &str, expected: &str) -> Result<()> {
        ensure!(advice.contains(&expected.replace("$t", TABLE)), "{expected} is not in: {advice}");
        self.follow(advice).await?;
        self.wait_recovered().await
    }

    /// Works like [`Self::fix`] for an error at which a skip would only lose data.
    async fn fix_without_skip(&self, advice: &str, expected: &str) -> Result<()> {
        let remedies = self.wait_finding(FindingKind::TaskError, "").await?.remedies;
        ensure!(
            !advice.contains("binlog skip") && remedies.iter().all(|r| r.action != "skip"),
            "{advice} {remedies:?}"
        );
        self.fix(advice, expected).await
    }

    /// Runs one of the alternative commands in `advice`.
    async fn choose(&self, advice: &str, command: &str) -> Result<()> {
        let line = advice.split('`').find(|part| part.starts_with(command));
        self.run_in_shell(line.with_context(|| format!("{command} is not in: {advice}"))?).await?;
        self.wait_recovered().await
    }
}

fn insert(id: u32) -> String {
    format!("INSERT INTO $t (id, `resume-task`, n) VALUES ({id}, 'a text of 23 characters', {id})")
}

/// Each defect is found once in the definition, after a pause, and once by the server, while the definition is cached.
async fn table_defects(m: &Migration) -> Result<()> {
    let drop_columns = "ALTER TABLE $t DROP `resume-task`, DROP n";
    let add_column = "ALTER TABLE $t ADD COLUMN `resume-task`";
    m.fix_without_skip(&m.provoke_paused(drop_columns, &insert(10)).await?, add_column).await?;
    m.fix_without_skip(&m.provoke(drop_columns, &insert(11)).await?, add_column).await?;

    m.fix_without_skip(&m.provoke("DROP TABLE $t", &insert(12)).await?, "'; CREATE TABLE $t").await?;
    // The table must get the definition of the failed position, not the source's current one.
    let renamed = format!("{}; ALTER TABLE $t CHANGE n m INT", insert(13));
    m.fix_without_skip(&m.provoke_paused("DROP DATABASE `sh_öp`", &renamed).await?, "CREATE DATABASE")
        .await?;
    run(&m.source, "ALTER TABLE $t CHANGE m n INT").await?;
    m.wait_recovered().await?;

    let (narrow, large) = ("ALTER TABLE $t MODIFY n TINYINT", "UPDATE $t SET n = 1000 WHERE id = 1");
    m.fix(&m.provoke_paused(narrow, large).await?, "MODIFY COLUMN `n`").await?;
    let narrow = "ALTER TABLE $t MODIFY `resume-task` VARCHAR(30) NOT NULL";
    let long = "UPDATE $t SET `resume-task` = REPEAT('ü', 40) WHERE id = 1";
    m.fix(&m.provoke(narrow, long).await?, "MODIFY COLUMN `resume-task`").await?;

    m.follow(&m.provoke("ALTER TABLE $t ADD extra INT NOT NULL", &insert(14)).await?).await?;
    // The target already has the result of this statement.
    run(&m.source, "ALTER TABLE $t ADD extra INT; UPDATE $t SET extra = id").await?;
    m.wait_recovered().await?;

    m.fix_without_skip(&m.provoke_paused("ALTER TABLE $t ENGINE=MyISAM", &insert(15)).await?, "ENGINE=InnoDB")
        .await
}

async fn revoked_privileges(m: &Migration) -> Result<()> {
    for (privilege, change) in [
        ("INSERT ON `sh\\_öp`.*", insert(20)),
        ("ALTER ON `sh\\_öp`.*", "ALTER TABLE $t ADD KEY (n)".to_owned()),
        ("UPDATE ON `dm\\_meta`.*", insert(21)),
    ] {
        let advice = m.provoke_paused(&format!("REVOKE {privilege} FROM {ACCOUNT}"), &change).await?;
        m.fix_without_skip(&advice, &format!("GRANT {privilege} TO {ACCOUNT};")).await?;
    }
    let revoke = format!("{}; REVOKE REPLICATION SLAVE ON *.* FROM {SOURCE_USER}", insert(22));
    m.fix_without_skip(&m.provoke_paused("", &revoke).await?, "GRANT REPLICATION SLAVE").await
}

async fn target_conflicts(m: &Migration) -> Result<()> {
    run(&m.target, "SET GLOBAL read_only = ON").await?;
    run(&m.source, &insert(30)).await?;
    m.fix(&m.wait_finding(FindingKind::TaskRetrying, "1290").await?.advice, "read_only").await?;

    let trigger = "CREATE TRIGGER `sh_öp`.`a on ``b` BEFORE INSERT ON $t FOR EACH ROW SET NEW.n = 0";
    m.fix_without_skip(&m.provoke(trigger, &insert(31)).await?, "DROP TRIGGER").await?;
    let event = "CREATE EVENT `sh_öp`.e ON SCHEDULE AT NOW() + INTERVAL 1 DAY DO DELETE FROM $t";
    m.fix_without_skip(&m.provoke_paused(event, &insert(32)).await?, "ALTER EVENT").await?;

    let advice = m
        .provoke("ALTER TABLE $t ADD z BIGINT", "ALTER TABLE $t ADD z INT; ALTER TABLE $t MODIFY z BIGINT")
        .await?;
    m.choose(&advice, "dmctl binlog skip").await?;
    m.choose(&m.provoke(&insert(33), &insert(33)).await?, "dmctl binlog skip").await?;
    m.choose(&m.provoke("INSERT INTO $t (id) VALUES (34)", &insert(34)).await?, "dmctl binlog overwrite")
        .await
}

async fn purged_binlog(m: &Migration) -> Result<()> {
    m.operate("pause-task").await?;
    run(&m.source, "DELETE FROM $t WHERE id = 2; FLUSH BINARY LOGS").await?;
    // The server keeps a file until it has noticed that its reader is gone.
    wait_until(TIMEOUT, "the binlog to be purged", async || {
        let mut conn = run(&m.source, "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY").await?;
        Ok(conn.query::<Row, _>("SHOW BINARY LOGS").await?.len() == 1)
    })
    .await?;
    m.operate("resume-task").await?;
    m.fix_without_skip(&m.wait_workaround().await?, "TRUNCATE TABLE $t").await
}

#[tokio::test]
async fn advised_ddl_accepts_zero_dates_from_mysql_57_to_80() -> Result<()> {
    let m = start(pairs::MYSQL_57_TO_80).await?;
    let lenient = |sql: &str| format!("SET sql_mode = ''; {sql}");
    run(&m.source, &lenient("ALTER TABLE $t ADD day DATE NOT NULL DEFAULT '0000-00-00'")).await?;
    m.wait_recovered().await?;
    for (id, defect, fix) in [
        (1000, "ALTER TABLE $t MODIFY n TINYINT", "MODIFY COLUMN `n`"),
        (1001, "ALTER TABLE $t ENGINE=MyISAM", "ENGINE=InnoDB"),
        (1002, "DROP TABLE $t", "CREATE TABLE $t"),
    ] {
        m.fix(&m.provoke_paused(&lenient(defect), &lenient(&insert(id))).await?, fix).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_change_that_safe_mode_cannot_replay_is_not_offered_for_a_skip() -> Result<()> {
    let m = prepare(pairs::MARIADB_TO_MARIADB, DatabaseOptions::default()).await?;
    let mut task = m.task.clone();
    task.instance.push("syncer: {safe-mode: true}".to_owned());
    m.cluster.start_task(&task).await?;
    m.wait_recovered().await?;
    let advice = m.provoke_paused("ALTER TABLE $t ADD extra INT", &insert(3)).await?;
    let finding = m.wait_finding(FindingKind::TaskError, "safe-mode").await?;
    ensure!(finding.code == 51023 && !advice.contains("binlog skip"), "{advice} {finding:?}");
    Ok(())
}

#[tokio::test]
async fn advice_does_not_repeat_a_statement_that_the_target_has_rejected() -> Result<()> {
    let m = start(pairs::MARIADB_TO_MARIADB).await?;
    let duplicates = "INSERT INTO $t (id, n) VALUES (8, 8), (9, 8)";
    let workaround = m.provoke(duplicates, "ALTER TABLE $t ADD UNIQUE refused (n)").await?;
    ensure!(!workaround.contains("refused"), "{workaround}");
    for command in [&["binlog", "show"][..], &["query-status"]] {
        let output = m.cluster.dmctl(&[command, &[&m.task.name, "--output", "table"]].concat()).await?.stdout;
        let replace = output.lines().find(|line| line.contains("$ dmctl binlog replace"));
        ensure!(replace.is_some_and(|line| line.ends_with(" STATEMENT")), "{output}");
    }
    Ok(())
}

#[tokio::test]
async fn advice_fixes_the_definitions_of_tables() -> Result<()> {
    Box::pin(table_defects(&start(pairs::MYSQL_57_TO_84).await?)).await
}

#[tokio::test]
async fn advice_fixes_revoked_privileges_and_a_purged_binlog() -> Result<()> {
    let migration = start(pairs::MYSQL_80_TO_57).await?;
    revoked_privileges(&migration).await?;
    purged_binlog(&migration).await
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn advice_fixes_conflicts_on_the_target() -> Result<()> {
        Box::pin(target_conflicts(&start(pairs::MARIADB_TO_MARIADB).await?)).await
    }
}
