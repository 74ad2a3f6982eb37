//! Tests which host names the HTTP ports accept, and the `openapi` setting.

use anyhow::{Result, ensure};
use dm_tests::{Cluster, ClusterOptions, call_http, send_http};
use serde_json::Value as Json;

#[tokio::test]
async fn browsers_need_an_allowed_host_name_and_scripts_do_not() -> Result<()> {
    let allowed = "--allowed-origins=http://dm.example:8261".to_owned();
    let cluster = Cluster::start_with(ClusterOptions {
        masters: 1,
        workers: 1,
        master_args: vec![allowed.clone(), "--openapi".into()],
        worker_args: vec![allowed],
        ..ClusterOptions::default()
    })
    .await?;
    let common_paths = ["/metrics", "/status", "/health"];
    let master_paths =
        ["/api/v1/sources", "/apis/v1alpha1/members", "/apis/v1alpha1/subtasks/t", "/dashboard/"];
    for (name, paths) in [("m1", [&common_paths[..], &master_paths].concat()), ("w1", common_paths.into())] {
        let address = cluster.member(name)?.addr();
        for path in paths {
            let get = async |host: &str, header: &str| {
                send_http(&address, "GET", path, &format!("Host: {host}\r\n{header}"), &Json::Null).await
            };
            let (browser, script) = ("Accept-Language: en", "User-Agent: Prometheus/3.5.0");
            let (status, body) = get("other.example:8261", browser).await?;
            let setting = "allowed-origins = [\"http://other.example:8261\"]";
            ensure!(status == 403 && body.contains(setting), "{name} {path}: {status} {body}");
            for (host, header) in
                [("other.example:8261", script), ("dm.example:8261", browser), (&address, browser)]
            {
                let (status, body) = get(host, header).await?;
                ensure!(status == 200, "{name} {path} {host} {header}: {status} {body}");
            }
        }
    }
    Ok(())
}

#[tokio::test]
async fn the_gateway_is_disabled_only_if_openapi_is_explicitly_false() -> Result<()> {
    let mut cluster = Cluster::start(1, 0).await?;
    let address = cluster.member("m1")?.addr();
    let get = async |path| call_http(&address, "GET", path, &Json::Null).await;
    ensure!((get("/apis/v1alpha1/members").await?.0, get("/api/v1/sources").await?.0) == (200, 404));
    cluster.member_mut("m1")?.change_command(|program| program.arg("--openapi=false"));
    cluster.restart("m1")?;
    cluster.wait_ready().await?;
    let (status, body) = get("/apis/v1alpha1/members").await?;
    ensure!(status == 404 && body.to_string().contains("openapi = true"), "{status} {body}");
    Ok(())
}
