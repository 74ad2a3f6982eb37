//! Which workers get a source with credentials, and where its password may go.

use anyhow::{Result, ensure};
use dm_tests::{Cluster, Fixture, FixtureOptions, Migration, SOURCE_USER, pairs, wait_until};

use super::account::{Account, add_worker, source_yaml, submit};
use crate::cutover::commands::TIMEOUT;

const SOURCE: &str = "s1";
const CREATE_SOURCE: [&str; 2] = ["operate-source", "create"];

/// Fails unless a command was rejected with a message that contains `text`.
fn assert_rejected(outcome: Result<()>, text: &str) -> Result<()> {
    let error = format!("{:#}", outcome.expect_err(text));
    ensure!(error.contains(text), "no {text:?} in {error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_further_source_of_a_task_starts_only_if_a_worker_has_the_credentials_of_both() -> Result<()> {
    const SECOND: &str = "s2";
    let mut options = FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 0);
    options.extra_sources.push(options.source.clone());
    let fixture = Fixture::start_with(options).await?;
    let mut task = fixture.task_file("shop", SOURCE, &["shop"]);
    task.sources.push(SECOND.to_owned());
    let Fixture { cluster, source, extra_sources, target } = fixture;

    let scenario = async |m: &mut Migration| {
        m.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.a (id INT PRIMARY KEY)"]).await?;
        m.extra_sources[0].run(&["CREATE DATABASE shop", "CREATE TABLE shop.b (id INT PRIMARY KEY)"]).await?;
        let first = Account::new("source", SOURCE_USER, &m.source, m.cluster.dir()).await?;
        let second = Account::new("second", SOURCE_USER, &m.extra_sources[0], m.cluster.dir()).await?;
        add_worker(&mut m.cluster, "w1", &first.with_file()).await?;
        add_worker(&mut m.cluster, "w2", &second.with_file()).await?;
        let second_file =
            source_yaml(SECOND, &m.extra_sources[0]).replace("credential: source", "credential: second");
        submit(&m.cluster, &CREATE_SOURCE, &source_yaml(SOURCE, &m.source)).await?;
        submit(&m.cluster, &CREATE_SOURCE, &second_file).await?;

        let task_file = m.task.yaml();
        submit(&m.cluster, &["start-task", "-s", SOURCE], &task_file).await?;
        m.cluster.wait_subtask(TIMEOUT, ("shop", SOURCE), ("Running", "Sync")).await?;

        let start_second = ["start-task", "-s", SECOND];
        assert_rejected(submit(&m.cluster, &start_second, &task_file).await, "code=51250")?;
        ensure!(m.cluster.subtask("shop", SECOND).await?.is_none());
        m.source.run(&["INSERT INTO shop.a VALUES (1)"]).await?;
        m.target.wait_for_row("SELECT id FROM shop.a WHERE id = 1").await?;
        ensure!(m.bound_worker().await? == "w1");

        add_worker(&mut m.cluster, "w3", &(first.with_file() + &second.with_file())).await?;
        submit(&m.cluster, &start_second, &task_file).await?;
        m.wait_replicated().await?;
        for id in [SOURCE, SECOND] {
            let worker = m.cluster.bound_worker(id).await?;
            ensure!(worker.as_deref() == Some("w3"), "source {id} is on {worker:?}");
        }

        m.source.run(&["INSERT INTO shop.a VALUES (2)"]).await?;
        m.extra_sources[0].run(&["INSERT INTO shop.b VALUES (2)"]).await?;
        m.target.wait_for_row("SELECT id FROM shop.a JOIN shop.b USING (id) WHERE id = 2").await
    };
    Migration { cluster, source, extra_sources, target, task }.run(scenario).await
}

mod smoke {
    use dm_tests::{Authority, TARGET_USER, call_api};
    use serde_json::{Value, json};

    use super::{super::account::task_yaml, *};

    async fn wait_for_output(cluster: &Cluster, command: &[&str], text: &str) -> Result<()> {
        wait_until(TIMEOUT, text, async || {
            let output = cluster.dmctl(command).await?.stdout;
            ensure!(output.contains(text), "{output}");
            Ok(true)
        })
        .await
    }

    /// The worker `w1` has no credential, `w2` only that of the source, and `w3` that of the target too.
    async fn start_on_the_only_suitable_worker(m: &mut Migration, authority: &Authority) -> Result<Account> {
        let source = Account::new("source", SOURCE_USER, &m.source, m.cluster.dir()).await?;
        let target = Account::new("target", TARGET_USER, &m.target, m.cluster.dir()).await?;
        let source_file = source_yaml(SOURCE, &m.source);
        let task_file = task_yaml(&m.task, &m.target);
        assert_rejected(
            submit(&m.cluster, &CREATE_SOURCE, &source_file).await,
            "is not defined on dm-worker w1",
        )?;

        let trusting = |file: &str, pem: &str| -> Result<String> {
            Ok(format!("{}ssl-ca = '{}'\n", source.with_program(), m.cluster.write(file, pem)?.display()))
        };
        let verified = trusting("ca.pem", &authority.pem)?;
        let distrusting = trusting("other.pem", &Authority::new("another")?.pem)?;
        let distrusting = distrusting.replace("credentials.source", "credentials.distrusting");
        add_worker(&mut m.cluster, "w2", &format!("{verified}{distrusting}")).await?;

        // Only the credential decides where the password goes, and which certificate is trusted.
        let own_ca =
            format!("credential: distrusting\n  security: {{ssl-ca: {}/ca.pem}}", m.cluster.dir().display());
        for (from, to, error) in [
            ("127.0.0.1", "localhost", "instead of dm_source@localhost"),
            (SOURCE_USER, "root", "instead of root@127.0.0.1"),
            ("credential: source", "credential: distrusting", "was not issued by a CA in `ssl-ca`"),
            ("credential: source", &own_ca, "cannot be combined with `security`"),
        ] {
            assert_rejected(submit(&m.cluster, &CREATE_SOURCE, &source_file.replace(from, to)).await, error)?;
        }
        submit(&m.cluster, &CREATE_SOURCE, &source_file).await?;
        ensure!(m.bound_worker().await? == "w2");

        assert_rejected(
            submit(&m.cluster, &["start-task"], &task_file).await,
            "credential target for dm_target",
        )?;
        add_worker(&mut m.cluster, "w3", &(verified + &target.with_file())).await?;
        submit(&m.cluster, &["check-task"], &task_file).await?;
        ensure!(m.bound_worker().await? == "w2", "a check has moved the source");
        submit(&m.cluster, &["start-task"], &task_file).await?;
        m.wait_replicated().await?;
        ensure!(m.bound_worker().await? == "w3");

        assert_rejected(
            m.command(&["transfer-source", SOURCE, "w2"]).await,
            "is not defined on dm-worker w2",
        )?;
        wait_for_output(&m.cluster, &["doctor"], "no other worker has the credentials").await?;
        Ok(target)
    }

    /// Sends back what the HTTP API has returned, with another setting, and then imports an export.
    async fn edit_and_import(m: &Migration) -> Result<()> {
        let master = m.cluster.master_addrs();
        m.command(&["pause-task", "shop"]).await?;
        for (path, key, credential, setting) in [
            ("/sources/s1", "source", "/credential", "/purge/interval"),
            (
                "/tasks/shop",
                "task",
                "/target_config/credential",
                "/source_config/incr_migrate_conf/repl_batch",
            ),
        ] {
            let (_, mut shown) = call_api(&master, "GET", path, &Value::Null).await?;
            ensure!(shown.pointer(credential).is_some_and(Value::is_string), "{shown}");
            *shown.pointer_mut(setting).unwrap() = json!(77);
            let (status, response) = call_api(&master, "PUT", path, &json!({key: shown})).await?;
            ensure!(status == 200, "{response}");
            ensure!(call_api(&master, "GET", path, &Value::Null).await?.1 == shown);
        }
        let (status, response) = call_api(&master, "POST", "/tasks/shop/start", &json!({})).await?;
        ensure!(status == 200, "{response}");
        wait_for_output(&m.cluster, &["config", "task", "shop"], "credential: target").await?;

        // The masters have no key, so a file with a password could not be imported.
        let export = m.cluster.dir().join("export").display().to_string();
        ensure!(m.cluster.dmctl(&["config", "export", "--path", &export]).await?.code == 0);
        m.command(&["stop-task", "shop"]).await?;
        m.command(&["operate-source", "stop", SOURCE]).await?;
        let imported = m.cluster.dmctl(&["config", "import", "--path", &export]).await?;
        ensure!(imported.code == 0, "{}{}", imported.stdout, imported.stderr);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_source_runs_only_where_its_credentials_are() -> Result<()> {
        let authority = Authority::new("the authority")?;
        let mut options = FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1);
        options.source.1.certificate = Some(authority.issue("the source")?);
        options.cluster.master_args.push("--openapi".to_owned());
        let fixture = Fixture::start_with(options).await?;
        let task = fixture.task_file("shop", SOURCE, &["shop"]);
        let Fixture { cluster, source, extra_sources, target } = fixture;

        let scenario = async |m: &mut Migration| {
            let schema = ["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"];
            m.source.run(&schema).await?;
            m.source.run(&["ALTER USER dm_source REQUIRE SSL"]).await?;
            let target = start_on_the_only_suitable_worker(m, &authority).await?;

            m.cluster.kill9("w3")?;
            for command in [&["query-status", "shop"][..], &["doctor"]] {
                wait_for_output(&m.cluster, command, "source s1 needs a worker with its credentials").await?;
            }
            ensure!(m.cluster.bound_worker(SOURCE).await?.is_none());

            // The task waits for a credential that is unavailable, and continues by itself.
            std::fs::remove_file(&target.file)?;
            m.cluster.restart("w3")?;
            wait_for_output(
                &m.cluster,
                &["query-status", "shop"],
                "credential target: cannot read a password",
            )
            .await?;
            target.change_file(0)?;
            m.source.run(&["INSERT INTO shop.t VALUES (1)"]).await?;
            m.wait_same_data().await?;

            edit_and_import(m).await?;
            m.source.run(&["INSERT INTO shop.t VALUES (2)"]).await?;
            m.wait_same_data().await
        };
        Migration { cluster, source, extra_sources, target, task }.run(scenario).await
    }
}

mod extended {
    use dm_tests::{
        ClusterOptions, Database, DatabaseOptions, Flavor, InstalledPrograms, Release, SourceFile, bin_dir,
    };

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn members_of_0_4_never_get_a_file_with_a_credential() -> Result<()> {
        let programs = InstalledPrograms::new(&Release::V0_4.programs()?)?;
        let options = ClusterOptions {
            masters: 2,
            workers: 1,
            programs: Some(programs.path().to_owned()),
            master_args: vec!["--openapi".into()],
            ..Default::default()
        };
        let mut cluster = Cluster::start_with(options).await?;
        let server = Database::start(Flavor::MariaDb, DatabaseOptions::default()).await?;
        let account = Account::new("source", SOURCE_USER, &server, cluster.dir()).await?;
        let file = source_yaml(SOURCE, &server);
        let wait_for_rejection = async |cluster: &Cluster, text: &str| {
            let attempt =
                async || assert_rejected(submit(cluster, &CREATE_SOURCE, &file).await, text).map(|()| true);
            wait_until(TIMEOUT, text, attempt).await
        };

        for program in ["dm-master", "dm-worker", "dmctl"] {
            programs.install(program, &bin_dir()?)?;
        }
        cluster.kill9("m1")?;
        cluster.restart("m1")?;
        cluster.wait_ready().await?;
        cluster.dmctl_at("m2", &["operate-leader", "evict"]).await?.success()?;
        wait_for_rejection(&cluster, "the key `credential`: a master of the cluster runs an earlier version")
            .await?;
        let api = cluster.member("m1")?.addr();
        let template = serde_json::json!({
            "name": "shop", "task_mode": "all", "enhance_online_schema_change": true, "on_duplicate": "error",
            "target_config": { "host": "127.0.0.1", "port": 1, "user": "dm", "password": "", "credential": "target" },
            "table_migrate_rule": [{ "source": { "source_name": SOURCE, "schema": "shop", "table": "*" } }],
            "source_config": { "source_conf": [{ "source_name": SOURCE }] },
        });
        let (_, response) = dm_tests::call_api(&api, "POST", "/tasks/templates", &template).await?;
        ensure!(response.to_string().contains("runs an earlier version"), "{response}");

        cluster.kill9("m2")?;
        cluster.restart("m2")?;
        wait_for_rejection(&cluster, "is not defined on dm-worker w1").await?;
        let (status, response) = dm_tests::call_api(&api, "POST", "/tasks/templates", &template).await?;
        ensure!(status == 201, "{response}");

        add_worker(&mut cluster, "w2", &account.with_file()).await?;
        submit(&cluster, &CREATE_SOURCE, &file).await?;
        ensure!(cluster.bound_worker(SOURCE).await?.as_deref() == Some("w2"));

        // A source that changes from a stored password to the credential leaves the earlier worker.
        let user = (SOURCE_USER.to_owned(), account.password(0));
        cluster.create_source(&SourceFile { user, ..SourceFile::new("s2", &server) }).await?;
        ensure!(cluster.bound_worker("s2").await?.as_deref() == Some("w1"));
        submit(&cluster, &["operate-source", "update"], &source_yaml("s2", &server)).await?;
        ensure!(cluster.bound_worker("s2").await?.as_deref() == Some("w2"));
        Ok(())
    }
}
