//! Under which names the ports answer, and the switch of the API.

use anyhow::{Result, ensure};
use dm_tests::{Cluster, ClusterOptions, call_http, send_http};
use serde_json::Value as Json;

#[tokio::test]
async fn a_browser_reads_under_allowed_names_and_a_script_under_any() -> Result<()> {
    let allowed = "--allowed-origins=http://dm.example:8261".to_owned();
    let cluster = Cluster::start_with(ClusterOptions {
        masters: 1,
        workers: 1,
        master_args: vec![allowed.clone(), "--openapi".into()],
        worker_args: vec![allowed],
        ..ClusterOptions::default()
    })
    .await?;
    let of_both = ["/metrics", "/status", "/health"];
    let of_master = ["/api/v1/sources", "/apis/v1alpha1/members", "/apis/v1alpha1/subtasks/t", "/dashboard/"];
    for (name, paths) in [("m1", [&of_both[..], &of_master].concat()), ("w1", of_both.into())] {
        let address = cluster.member(name)?.addr();
        for path in paths {
            let ask = async |host: &str, header: &str| {
                send_http(&address, "GET", path, &format!("Host: {host}\r\n{header}"), &Json::Null).await
            };
            let (browser, script) = ("Accept-Language: en", "User-Agent: Prometheus/3.5.0");
            let (status, told) = ask("other.example:8261", browser).await?;
            let setting = "allowed-origins = [\"http://other.example:8261\"]";
            ensure!(status == 403 && told.contains(setting), "{name} {path}: {status} {told}");
            for (host, header) in
                [("other.example:8261", script), ("dm.example:8261", browser), (&address, browser)]
            {
                let (status, told) = ask(host, header).await?;
                ensure!(status == 200, "{name} {path} {host} {header}: {status} {told}");
            }
        }
    }
    Ok(())
}

#[tokio::test]
async fn the_gateway_is_off_only_where_the_api_is_switched_off() -> Result<()> {
    let mut cluster = Cluster::start(1, 0).await?;
    let address = cluster.member("m1")?.addr();
    let ask = async |path| call_http(&address, "GET", path, &Json::Null).await;
    ensure!((ask("/apis/v1alpha1/members").await?.0, ask("/api/v1/sources").await?.0) == (200, 404));
    cluster.member_mut("m1")?.change(|program| program.arg("--openapi=false"));
    cluster.restart("m1")?;
    cluster.wait_ready().await?;
    let (status, told) = ask("/apis/v1alpha1/members").await?;
    ensure!(status == 404 && told.to_string().contains("openapi = true"), "{status} {told}");
    Ok(())
}
