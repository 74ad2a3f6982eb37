//! What a new password or certificate does to tasks in each stage.

use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    Authority, Cluster, ClusterOptions, DatabaseOptions, FixtureOptions, Migration, SOURCE_USER, SourceFile,
    TARGET_USER, TaskFile, bin_dir, isolated_command, pairs, wait_until,
};
use mysql_async::prelude::Queryable as _;
use serde_json::Value as Json;
use tokio::io::AsyncWriteExt as _;

use super::{assert_refused, change, new_password, set_password, try_change};
use crate::cutover::commands::{CutoverCommands as _, TIMEOUT};

async fn status(m: &Migration, task: &str) -> Result<Json> {
    m.cluster.subtask(task, "s1").await?.context("no subtask")
}

async fn wait_for_log(m: &Migration, text: &str) -> Result<()> {
    let worker = m.cluster.member("w1")?;
    wait_until(TIMEOUT, text, async || Ok(worker.log_text()?.contains(text))).await
}

async fn create_table(m: &Migration, schema: &str) -> Result<()> {
    let table = format!("CREATE TABLE {schema}.t (id INT PRIMARY KEY, v INT) SELECT 1 id, 1 v");
    m.source.run(&[&format!("CREATE DATABASE {schema}"), &table]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_task_of_the_account_gets_the_password_and_none_is_resumed() -> Result<()> {
    let migration =
        Migration::prepare(FixtureOptions::between(pairs::MARIADB_TO_80, 1), "shop", &["s1"], &["shop"]);
    migration
        .await?
        .run(async |m| {
            m.target.run(&["ALTER USER dm_target FAILED_LOGIN_ATTEMPTS 2 PASSWORD_LOCK_TIME 1"]).await?;
            m.target.create_user("stranger", "own", "ALL").await?;
            for name in ["shop", "paused", "failed", "stranger"] {
                create_table(m, name).await?;
                let mut task = TaskFile::new(name, "s1", &m.target, &[name]);
                if name == "stranger" {
                    task.target_user = ("stranger".into(), "own".into());
                }
                m.cluster.start_task(&task).await?;
                m.wait_task_synced(name).await?;
            }
            m.command(&["diff", "shop"]).await?;
            m.command(&["pause-task", "paused"]).await?;
            m.target.run(&["INSERT INTO failed.t VALUES (2, 0)"]).await?;
            m.source.run(&["INSERT INTO failed.t VALUES (2, 2)"]).await?;
            wait_until(TIMEOUT, "the duplicate key", async || {
                Ok(status(m, "failed").await?["stage"] == "Paused")
            })
            .await?;
            // A retry would succeed now.
            m.target.run(&["DELETE FROM failed.t WHERE id = 2"]).await?;
            let verified = async || anyhow::Ok(status(m, "shop").await?["verification"]["verified"].clone());
            wait_until(TIMEOUT, "the verified table", async || Ok(verified().await? == "1")).await?;

            // A wrong password is not stored, and costs one failed login: a second one would lock the account.
            let typo = try_change(&m.cluster, &["--task", "shop"], "r0tated-typo").await?;
            assert_refused(&typo, 51231)?;
            ensure!(typo.stderr.contains("1045"), "{typo:?}");
            assert_eq!(change(&m.cluster, &["--task", "shop"], m.target.password()).await?, "");
            assert_refused(
                &try_change(&m.cluster, &["--task", "shop", "-s", "s1"], "r0tated").await?,
                51230,
            )?;

            let rotate =
                format!("ALTER USER dm_target IDENTIFIED BY '{}' RETAIN CURRENT PASSWORD", new_password(1));
            m.target.run(&["SET NAMES utf8mb4", &rotate]).await?;
            assert_eq!(
                change(&m.cluster, &["--task", "shop"], &new_password(1)).await?,
                "task failed, task paused, task shop"
            );
            m.target.run(&["ALTER USER dm_target DISCARD OLD PASSWORD"]).await?;

            set_password(&m.source, SOURCE_USER, &new_password(2)).await?;
            let mut piped = isolated_command(bin_dir()?.join("dmctl"));
            piped.args([
                "--master-addr",
                &m.cluster.master_addrs(),
                "change-password",
                "-s",
                "s1",
                "--password-file",
                "-",
            ]);
            let mut piped = piped.stdin(Stdio::piped()).kill_on_drop(true).spawn()?;
            piped.stdin.take().context("no pipe")?.write_all(new_password(2).as_bytes()).await?;
            ensure!(piped.wait().await?.success());

            m.source.run(&["INSERT INTO paused.t VALUES (3, 3)", "INSERT INTO shop.t VALUES (3, 3)"]).await?;
            m.target.wait_for_row("SELECT 1 FROM shop.t WHERE id = 3").await?;
            assert_eq!(verified().await?, "1");
            // A diff of the paused task logs in to both servers, and finds the row that is not applied.
            m.source.run(&["DELETE FROM paused.t WHERE id = 3"]).await?;
            m.command(&["diff", "paused"]).await?;
            for name in ["paused", "failed"] {
                assert_eq!(status(m, name).await?["stage"], "Paused");
                assert_eq!(m.target.rows(&format!("SELECT id FROM {name}.t")).await?, ["'1'"]);
                m.command(&["resume-task", name]).await?;
                m.wait_task_synced(name).await?;
            }
            m.wait_task_synced("stranger").await
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_from_one_snapshot_does_not_start_again() -> Result<()> {
    let options = FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1);
    Migration::prepare(options, "shop", &["s1"], &["shop"])
        .await?
        .run(async |m| {
            create_table(m, "shop").await?;
            let fill = "ALTER TABLE shop.t ADD padding TEXT; INSERT INTO shop.t SELECT seq, seq, REPEAT('x', 2000) FROM shop.seq_2_to_5000";
            m.source.run(&[fill, "REVOKE REPLICATION SLAVE ON *.* FROM dm_source"]).await?;
            m.task.mode = "full".into();
            let limits = "max-rows-per-second: 20, max-target-latency: 10s, max-source-threads-running: 1000";
            m.task.instance.push(format!("loader: {{{limits}}}"));
            m.source.run(&["SET GLOBAL log_output = 'TABLE', GLOBAL general_log = ON"]).await?;
            m.cluster.start_task(&m.task).await?;
            wait_until(TIMEOUT, "the first rows", async || {
                Ok(m.target.value::<u32>("SELECT COUNT(*) FROM shop.t").await? > 0)
            })
            .await?;

            // A new snapshot would have this change.
            m.source.run(&["UPDATE shop.t SET v = 0"]).await?;
            set_password(&m.target, TARGET_USER, &new_password(1)).await?;
            wait_for_log(m, "max-target-latency no longer throttles").await?;

            // Only the running attempt logs this, after its probe has logged in with the new password.
            assert_eq!(change(&m.cluster, &["--task", "shop"], &new_password(1)).await?, "task shop");
            wait_for_log(m, "max-target-latency throttles this copy again").await?;

            // The source's probe logs in again only after it has lost its connection.
            let probe = "SELECT MAX(thread_id) FROM mysql.general_log WHERE argument LIKE 'SHOW%Threads_running%'";
            let probe: u64 = m.source.value(probe).await?;
            set_password(&m.source, SOURCE_USER, &new_password(2)).await?;
            m.source.run(&[&format!("KILL {probe}")]).await?;
            wait_for_log(m, "the source's load no longer throttles").await?;
            assert_eq!(change(&m.cluster, &["--source", "s1"], &new_password(2)).await?, "source s1");
            wait_for_log(m, "the source's load throttles this copy again").await?;

            ensure!(status(m, "shop").await?["stage"] == "Running", "the copy has ended too early");
            m.command(&["limit-load", "shop", "--rows", "0"]).await?;

            wait_until(TIMEOUT, "the copy", async || Ok(status(m, "shop").await?["stage"] == "Finished"))
                .await?;
            assert_eq!(m.target.value::<u32>("SELECT COUNT(*) FROM shop.t WHERE v = id").await?, 5000);
            Ok(())
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_admin_replaces_the_tls_files_and_the_verification_stays() -> Result<()> {
    let members = Authority::new("the cluster")?;
    let directory = dm_tests::Scratch::new("certificates")?;
    std::fs::write(directory.path().join("ca.pem"), &members.pem)?;
    members.write_node_certificate(directory.path(), "node", "dm")?;
    members.write_client_certificate(directory.path(), "olga")?;
    let config = directory.path().join("master.toml");
    std::fs::write(&config, "cert-allowed-cn = [\"dm\"]\n[roles]\noperator = [\"olga\"]\n")?;
    let cluster = ClusterOptions {
        masters: 1,
        workers: 1,
        certificates: Some(directory.path().to_owned()),
        master_args: vec![format!("--config={}", config.display())],
        ..ClusterOptions::default()
    };

    let authority = Authority::new("the databases")?;
    let mut options = FixtureOptions { cluster, ..FixtureOptions::between(pairs::MYSQL_80_TO_MARIADB, 1) };
    options.source.1 =
        DatabaseOptions { certificate: Some(authority.issue("db")?), ..DatabaseOptions::default() }
            .line("require-secure-transport=OFF");
    Migration::prepare(options, "shop", &["plain"], &["shop"])
        .await?
        .run(async |m| {
            let mut file = SourceFile::new("s1", &m.source);
            file.extra.push(format!(
                "  security: {}",
                authority.security_yaml(Some(&authority.issue("old")?), "cert-allowed-cn: [db]")
            ));
            m.cluster.create_source(&file).await?;
            create_table(m, "shop").await?;
            m.task.sources = vec!["s1".into()];
            m.start_task().await?;

            let write = |name: &str, pem: &str| anyhow::Ok(m.cluster.write(name, pem)?.display().to_string());
            let renewed = authority.issue("new")?;
            let cert = write("cert.pem", &renewed.cert)?;
            let key = write("key.pem", &renewed.key)?;
            let other_ca = write("other.pem", &members.pem)?;
            let renew = ["change-password", "-s", "s1", "--new-ssl-cert", &cert, "--new-ssl-key", &key];
            let denied = m.cluster.dmctl_as("olga", &renew).await?;
            ensure!(denied.code == 1 && denied.stderr.contains("admin"), "{denied:?}");
            assert_refused(
                &m.cluster.dmctl(&["change-password", "-s", "s1", "--new-ssl-ca", &other_ca]).await?,
                51231,
            )?;
            assert_refused(
                &m.cluster.dmctl(&["change-password", "-s", "s1", "--new-ssl-ca", &key]).await?,
                11112,
            )?;

            m.source.run(&["ALTER USER dm_source REQUIRE SUBJECT '/CN=new'"]).await?;
            let response = m.cluster.dmctl(&renew).await?.success()?;
            ensure!(response["changed"] == serde_json::json!(["source s1"]), "{response}");
            ensure!(response["msg"].to_string().contains("keep them: source plain"), "{response}");
            m.source.run(&["INSERT INTO shop.t VALUES (2, 2)"]).await?;
            m.wait_task_synced("shop").await?;
            m.command(&["diff", "shop"]).await?;

            let shown = m.cluster.dmctl(&["config", "source", "s1"]).await?.stdout;
            ensure!(
                ["/elsewhere/ca.pem", "cert-allowed-cn", &key].iter().all(|text| shown.contains(text)),
                "{shown}"
            );
            Ok(())
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_was_paused_after_losing_its_target_is_fenced_with_the_new_password() -> Result<()> {
    let options = FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1);
    Migration::prepare(options, "shop", &["s1"], &["shop"])
        .await?
        .run(async |m| {
            create_table(m, "shop").await?;
            m.start_task().await?;

            // The connection is lost while a write is in flight, so only a new takeover can rule that write out.
            let mut blocker = m.target.conn().await?;
            blocker.query_drop("BEGIN; INSERT INTO shop.t VALUES (2, 0)").await?;
            m.source.run(&["INSERT INTO shop.t VALUES (2, 2)"]).await?;
            m.target.wait_for_row("SELECT 1 FROM information_schema.PROCESSLIST WHERE USER = 'dm_target' AND INFO LIKE '%INSERT%shop%' AND STATE = 'Update' AND TIME > 0").await?;
            set_password(&m.target, TARGET_USER, &new_password(1)).await?;
            m.target.run(&["KILL USER dm_target"]).await?;
            blocker.query_drop("ROLLBACK").await?;
            m.wait_for_status_with("shop", "Access denied").await?;
            // The command reports the refused login, but the stage is committed.
            m.cluster.dmctl(&["pause-task", "shop"]).await?;

            assert_eq!(change(&m.cluster, &["--task", "shop"], &new_password(1)).await?, "task shop");
            wait_for_log(m, "previous owners are fenced").await?;
            assert_eq!(m.target.rows("SELECT id FROM shop.t").await?, ["'1'"]);
            m.command(&["resume-task", "shop"]).await?;
            m.wait_same_data().await
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_has_stopped_at_a_locked_target_account_continues() -> Result<()> {
    let options = FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1);
    Migration::prepare(options, "shop", &["s1"], &["shop"])
        .await?
        .run(async |m| {
            create_table(m, "shop").await?;
            m.start_task().await?;
            m.target.run(&["ALTER USER dm_target ACCOUNT LOCK", "KILL USER dm_target"]).await?;
            m.source.run(&["INSERT INTO shop.t VALUES (2, 2)"]).await?;
            wait_until(TIMEOUT, "the stop", async || Ok(status(m, "shop").await?["stage"] == "Paused"))
                .await?;

            set_password(&m.target, TARGET_USER, &new_password(1)).await?;
            m.target.run(&["ALTER USER dm_target ACCOUNT UNLOCK"]).await?;
            assert_eq!(change(&m.cluster, &["--task", "shop"], &new_password(1)).await?, "task shop");
            m.target.wait_for_row("SELECT 1 FROM shop.t WHERE id = 2").await?;
            Ok(())
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_with_a_credential_is_refused_and_left_alone() -> Result<()> {
    let cluster = Cluster::start(1, 0).await?;
    for (id, login) in [("stored", "password: old"), ("outside", "credential: vault")] {
        let text = format!("source-id: {id}\nfrom: {{host: 127.0.0.1, port: 1, user: u, {login}}}\n");
        let file = cluster.write("source.yaml", &text)?.display().to_string();
        cluster.dmctl(&["operate-source", "create", &file]).await?.success()?;
    }

    let refusal = try_change(&cluster, &["-s", "outside"], &new_password(1)).await?;
    assert_refused(&refusal, 51230)?;
    ensure!(refusal.stderr.contains("credential `vault`"), "{refusal:?}");
    assert_eq!(change(&cluster, &["-s", "stored"], &new_password(1)).await?, "source stored");
    Ok(())
}

mod extended {
    use dm_tests::{InstalledPrograms, Release};

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_command_is_refused_until_the_worker_of_the_task_is_upgraded() -> Result<()> {
        let installed = InstalledPrograms::new(&Release::V0_4.programs()?)?;
        installed.install("dmctl", &bin_dir()?)?;
        installed.install("dm-master", &bin_dir()?)?;
        let mut options = FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1);
        options.cluster.programs = Some(installed.path().to_owned());
        Migration::prepare(options, "shop", &["s1"], &["shop"])
            .await?
            .run(async |m| {
                create_table(m, "shop").await?;
                m.start_task().await?;
                set_password(&m.target, TARGET_USER, &new_password(1)).await?;
                let refusal = try_change(&m.cluster, &["--task", "shop"], &new_password(1)).await?;
                assert_refused(&refusal, 51233)?;
                ensure!(refusal.stderr.contains("Upgrade dm-worker w1"), "{refusal:?}");

                installed.install("dm-worker", &bin_dir()?)?;
                m.cluster.stop("w1").await?;
                m.cluster.restart("w1")?;
                m.cluster.wait_ready().await?;
                wait_until(TIMEOUT, "the upgraded worker", async || {
                    Ok(change(&m.cluster, &["--task", "shop"], &new_password(1)).await? == "task shop")
                })
                .await
            })
            .await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_command_is_refused_until_all_masters_are_upgraded() -> Result<()> {
        let installed = InstalledPrograms::new(&Release::V0_4.programs()?)?;
        installed.install("dmctl", &bin_dir()?)?;
        let programs = Some(installed.path().to_owned());
        let mut cluster =
            Cluster::start_with(ClusterOptions { masters: 3, programs, ..ClusterOptions::default() }).await?;
        let file = cluster
            .write("s1.yaml", "source-id: s1\nfrom: {host: 127.0.0.1, port: 1, user: u, password: old}\n")?;
        cluster.dmctl(&["operate-source", "create", &file.display().to_string()]).await?.success()?;

        installed.install("dm-master", &bin_dir()?)?;
        for name in ["m1", "m2", "m3"] {
            // The first round has only earlier masters, and the others have an upgraded leader.
            cluster.dmctl(&["cluster", "transfer-leader", "m1"]).await?;
            assert_refused(&try_change(&cluster, &["-s", "s1"], &new_password(1)).await?, 51233)?;
            cluster.stop(name).await?;
            cluster.restart(name)?;
            cluster.wait_ready().await?;
        }
        wait_until(TIMEOUT, "version 14", async || {
            Ok(change(&cluster, &["-s", "s1"], &new_password(1)).await? == "source s1")
        })
        .await
    }
}
