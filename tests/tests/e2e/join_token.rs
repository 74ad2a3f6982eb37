//! Tests adding, rotating and enforcing the join token of a cluster without TLS, as described in docs/reference/tls.md.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use dm_tests::{
    Cluster, ClusterOptions, Database, DatabaseOptions, Flavor, Scratch, SourceFile, TaskFile, send_http,
    wait_until,
};
use mysql_async::prelude::Queryable as _;
use serde_json::{Value as Json, json};

const OLD: &str = "0ld0ld0ld0ld0ld0ld0ld0ld0ld0ld0ld";
const NEW: &str = "n3wn3wn3wn3wn3wn3wn3wn3wn3wn3wn3w";
const TOKEN_REFUSED: &str = "code=51054";
const TIMEOUT: Duration = Duration::from_secs(120);

/// Writes `text` to the file `name`, and returns a `--join-token-path` flag that points to it.
fn token_file_flag(scratch: &Scratch, name: &str, text: &str) -> Result<String> {
    let path = scratch.path().join(name);
    std::fs::write(&path, text)?;
    Ok(format!("--join-token-path={}", path.display()))
}

/// Checks what dmctl and HTTP clients may do with and without the join token. `token` is dmctl's flag for it.
async fn check_client_access(cluster: &Cluster, token: &str) -> Result<()> {
    let exported = cluster.dir().join("exported").display().to_string();
    let export = ["config", "export", "--path", &exported];
    let basic = format!("Basic {}", STANDARD.encode(format!("anybody:{OLD}")));
    // One of the two masters forwards the requests to the leader.
    for name in ["m1", "m2"] {
        cluster.dmctl_via(&[name], &["list-member"]).await?.success()?;
        let rejected = cluster.dmctl_via(&[name], &export).await?;
        let output = format!("{}{}", rejected.stdout, rejected.stderr);
        ensure!(rejected.code != 0 && output.contains("presented no join token"), "{rejected:?}");
        let done = cluster.dmctl_via(&[name], &[&[token][..], &export].concat()).await?;
        ensure!(done.code == 0, "{done:?}");

        let address = cluster.member(name)?.addr();
        for path in ["/metrics", "/health", "/status", "/api/v1/sources"] {
            ensure!(send_http(&address, "GET", path, "Host: it", &Json::Null).await?.0 == 200, "{path}");
        }
        let file = json!({ "file": "name: t", "changes": [] });
        for (header, status) in
            [("Accept: */*".to_owned(), 401), (format!("Authorization: Bearer {OLD}"), 200)]
        {
            let headers = format!("Host: {address}\r\n{header}");
            let response = send_http(&address, "POST", "/dashboard/api/edit", &headers, &file).await?;
            ensure!(response.0 == status, "{header}: {response:?}");
        }
        let pause = json!({ "op": "Pause" });
        for (header, status, expected) in [
            ("Accept: */*".to_owned(), 401, "presented no join token"),
            (format!("Authorization: Bearer {NEW}"), 401, "presented a wrong join token"),
            ("raftdm-caller: ada\r\nraftdm-role: admin".to_owned(), 403, "forwarded a request"),
            (format!("Authorization: Bearer {OLD}"), 200, "\"result\""),
            (format!("Authorization: {basic}"), 200, "\"result\""),
        ] {
            let headers = format!("Host: it\r\n{header}");
            let response = send_http(&address, "PUT", "/apis/v1alpha1/tasks/t1", &headers, &pause).await?;
            ensure!(response.0 == status && response.1.contains(expected), "{header}: {response:?}");
        }
    }
    Ok(())
}

/// Checks that members with no token, or with the wrong token of the flag `other`, are rejected and that the
/// reason is logged.
async fn check_member_access(cluster: &mut Cluster, other: &str) -> Result<()> {
    let logged = async |cluster: &Cluster, names: &[&str], text: &str| {
        let has =
            |name: &&str| cluster.member(name).and_then(|m| m.log_text()).is_ok_and(|log| log.contains(text));
        wait_until(TIMEOUT, &format!("{names:?} to log `{text}`"), async || Ok(names.iter().all(has))).await
    };
    cluster.start_worker("none", &["--join-token-path=".into()])?;
    logged(cluster, &["none"], "presented no join token, but registering a worker requires").await?;
    cluster.kill9("none")?;
    cluster.start_worker("wrong", &[other.into()])?;
    logged(cluster, &["wrong", "m1"], "has a different join token").await?;
    logged(cluster, &["none", "m1"], TOKEN_REFUSED).await?;
    cluster.kill9("wrong")?;
    cluster.add_master("m3")?;
    cluster.wait_ready().await?;
    let members = cluster.list_member().await?.to_string();
    ensure!(!members.contains("\"none\"") && !members.contains("\"wrong\""), "{members}");

    // A member that has lost its token can neither send nor receive messages.
    cluster.member_mut("m3")?.change_command(|program| program.without_args("--join-token"));
    cluster.restart("m3")?;
    logged(cluster, &["m3"], "a client has a join token, but this process has none").await?;
    logged(cluster, &["m3"], "presented no join token, but access to this port requires").await?;
    logged(cluster, &[&cluster.leader().await?], "has no join token").await?;
    cluster.kill9("m3")?;

    let worker = cluster.member("w1")?.addr();
    let session =
        send_http(&worker, "POST", "/raftdm.worker.v1.WorkerSession/Session", "Host: it", &Json::Null);
    let session = session.await?;
    ensure!(session.0 == 403 && session.1.contains("presented no join token"), "{session:?}");
    ensure!(send_http(&worker, "GET", "/metrics", "Host: it", &Json::Null).await?.0 == 200);
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_caller_without_the_token_is_read_only_and_gets_a_clear_error() -> Result<()> {
        let scratch = Scratch::new("tokens")?;
        let (ours, other) =
            (token_file_flag(&scratch, "ours", OLD)?, token_file_flag(&scratch, "other", NEW)?);
        let mut cluster = Cluster::start_with(ClusterOptions {
            masters: 2,
            workers: 1,
            master_args: vec![ours.clone(), "--openapi".into()],
            worker_args: vec![ours.clone()],
            ..ClusterOptions::default()
        })
        .await?;
        let outcome = async {
            check_client_access(&cluster, &ours).await?;
            check_member_access(&mut cluster, &other).await?;
            let mut shown = String::new();
            for (kind, name) in [("master", "m1"), ("worker", "w1")] {
                let file = cluster.dmctl(&[&ours, "config", kind, name]).await?;
                ensure!(file.stdout.contains("join-token-path"), "{file:?}");
                shown += &(file.stdout + &cluster.member(name)?.log_text()?);
            }
            ensure!(
                !shown.contains(OLD) && !shown.contains(NEW),
                "a token leaked into a log or a configuration"
            );

            let short = token_file_flag(&scratch, "short", "secret\n")?;
            cluster.start_worker("short", &[short])?;
            let worker = cluster.member_mut("short")?;
            wait_until(TIMEOUT, "the worker to exit", || {
                std::future::ready(worker.exit_status().map(|e| e.is_some()))
            })
            .await?;
            ensure!(worker.log_tail(5).contains("too short"));
            Ok(())
        };
        outcome.await.with_context(|| cluster.log_tails())
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_token_is_added_and_rotated_while_a_task_runs() -> Result<()> {
        let (source, target, mut cluster) = tokio::try_join!(
            Database::start(Flavor::MariaDb, DatabaseOptions::default()),
            Database::start(Flavor::MariaDb, DatabaseOptions::default()),
            Cluster::start(3, 2),
        )?;
        source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
        cluster.create_source(&SourceFile::new("s1", &source)).await?;
        cluster.start_task(&TaskFile::new("t1", "s1", &target, &["shop"])).await?;
        let scratch = Scratch::new("tokens")?;
        let (old, new) = (token_file_flag(&scratch, "old", OLD)?, token_file_flag(&scratch, "new", NEW)?);
        let both = token_file_flag(&scratch, "both", &format!("\u{feff}{OLD}\r\n{NEW}\r\n"))?;
        let outcome = async {
            let mut id = 0;
            // The test cluster's own dmctl calls have no token, and are read-only.
            for (flags, dmctl_flag) in [
                (vec![old.as_str(), "--join-token-optional"], &old),
                (vec![&old], &old),
                (vec![&both], &old),
                (vec![&new], &new),
            ] {
                for name in ["m1", "w1", "m2", "w2", "m3"] {
                    cluster.stop(name).await?;
                    cluster
                        .member_mut(name)?
                        .change_command(|program| program.without_args("--join-token").args(&flags));
                    cluster.restart(name)?;
                    cluster.wait_ready().await?;
                    for master in ["m1", "m2", "m3"] {
                        let listed = async || {
                            let command = [dmctl_flag, "operate-source", "show"];
                            cluster.dmctl_via(&[master], &command).await?.success().map(|_| true)
                        };
                        wait_until(TIMEOUT, &format!("{master} after {name} got {flags:?}"), listed).await?;
                    }
                    id += 1;
                    source.run(&[&format!("INSERT INTO shop.t VALUES ({id})")]).await?;
                    wait_until(TIMEOUT, "the row to arrive", async || {
                        Ok(target.conn().await?.query_first("SELECT COUNT(*) FROM shop.t").await? == Some(id))
                    })
                    .await?;
                }
            }
            for name in [cluster.names(true), cluster.names(false)].concat() {
                let log = cluster.member(&name)?.log_text()?;
                ensure!(!log.contains(TOKEN_REFUSED), "{name} logged a rejected join token");
            }
            let rejected = cluster.dmctl(&[&old, "pause-task", "t1"]).await?;
            ensure!((rejected.stdout + &rejected.stderr).contains("has a different join token"));
            cluster.dmctl(&[&new, "pause-task", "t1"]).await?.success().map(drop)
        };
        outcome.await.with_context(|| cluster.log_tails())
    }
}
