//! Input beyond the documented limits is rejected with a reason, and the master keeps running.

use anyhow::{Result, ensure};
use dm_tests::{Cluster, ClusterOptions, send_http};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn deep_and_large_requests_get_status_413() -> Result<()> {
    let options = ClusterOptions {
        masters: 1,
        workers: 0,
        master_args: vec!["--openapi".into()],
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start_with(options).await?;
    let master = cluster.member("m1")?.addr();
    let post = async |path: &str, body: &Value| {
        send_http(&master, "POST", path, &format!("Host: {master}"), body).await
    };

    let deep_file = "- ".repeat(10_000);
    let (status, body) = post("/dashboard/api/edit", &json!({ "file": deep_file, "changes": [] })).await?;
    ensure!(status == 413 && body.contains("more than 16 levels"), "{status} {body}");
    let path = cluster.write("deep.yaml", &deep_file)?.display().to_string();
    for command in [&["check-task", &path][..], &["operate-source", "create", &path]] {
        let output = cluster.dmctl(command).await?;
        ensure!(format!("{}{}", output.stdout, output.stderr).contains("code=20003"), "{output:?}");
    }

    let deep_json = (0..100).fold(json!(1), |inner, _| json!([inner]));
    // One byte more than the limit with its quotes, so that the master has read everything when it responds.
    let large_json = json!("x".repeat((16 << 20) - 1));
    for path in ["/dashboard/api/edit", "/dashboard/api/StartTask", "/api/v1/tasks", "/apis/v1alpha1/tasks"] {
        for (request, reason) in [(&deep_json, "more than 32 levels"), (&large_json, "larger than 16 MiB")] {
            let (status, body) = post(path, request).await?;
            ensure!(status == 413 && body.contains(reason), "{path}: {status} {body}");
        }
    }
    cluster.dmctl(&["list-member"]).await?.success().map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_data_dir_is_reported_with_the_directory_in_use() -> Result<()> {
    let mut cluster = Cluster::start(1, 1).await?;
    let dir = cluster.dir().to_owned();
    for name in ["m1", "w1"] {
        cluster.stop(name).await?;
        let default = dir.join(format!("default.{name}"));
        std::fs::rename(dir.join(name), &default)?;
        let in_dir = ["-C".as_ref(), dir.as_os_str()];
        cluster.member_mut(name)?.change_command(|program| {
            program.without_args("--data-dir").arg("--data-dir=").wrapped_in("env", in_dir)
        });
        cluster.restart(name)?;
        cluster.wait_ready().await?;
        let log = cluster.member(name)?.log_text()?;
        let warns =
            |line: &str| line.contains("`data-dir` is empty") && line.contains(&*default.to_string_lossy());
        ensure!(log.lines().any(warns), "{log}");
    }
    Ok(())
}
