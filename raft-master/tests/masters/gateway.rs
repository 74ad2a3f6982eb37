//! Tests `/apis/v1alpha1` the way DM's scripts use it.
use serde_json::{Value, json};

use crate::{cluster::Cluster, fake_worker::FakeWorker, files};

#[tokio::test(flavor = "multi_thread")]
async fn calls_as_json_at_any_master() {
    let cluster = Cluster::start(3).await;
    let _worker = FakeWorker::join(&cluster, "w1", 101).await;
    let send = async |method: &str, path: &str, body: Value| {
        let address = &cluster.masters[cluster.follower().await].client;
        dm_tests::call_http(address, method, &format!("/apis/v1alpha1{path}"), &body).await.unwrap()
    };
    let expect_success = async |method: &str, path: &str, body: Value| {
        let (status, response) = send(method, path, body).await;
        assert_eq!((status, &response["result"]), (200, &json!(true)), "{method} {path}: {response}");
        response
    };
    expect_success("PUT", "/sources", json!({ "op": "StartSource", "config": [files::source("s1")] })).await;
    let begun = expect_success("POST", "/tasks", json!({ "task": files::task("t1", &["s1"]) })).await;
    assert_eq!(begun["sources"][0]["worker"], "w1", "{begun}");
    let status = expect_success("GET", "/status/t1?sources=s1", Value::Null).await;
    assert_eq!(status["sources"][0]["subTaskStatus"][0]["name"], "t1", "{status}");
    // Numbers of enums, as DM's documentation writes them.
    expect_success("PUT", "/tasks/t1", json!({ "op": 2 })).await;
    let file = expect_success("GET", "/tasks/t1?type=1", Value::Null).await;
    assert!(file["cfg"].as_str().unwrap().contains("name: t1"), "{file}");
    // `sync_diff_inspector` reads these files and logs in with their credentials.
    let files = expect_success("GET", "/subtasks/t1", Value::Null).await;
    let file: toml::Table = toml::from_str(files["cfgs"][0].as_str().unwrap()).unwrap();
    assert_eq!(
        (file["source-id"].as_str(), file["from"]["password"].as_str()),
        (Some("s1"), Some("hunter2"))
    );
    let address = &cluster.masters[0].client;
    let path = "/apis/v1alpha1/subtasks/t1";
    let headers = "Host: evil.example\r\nAccept-Language: en";
    let page = dm_tests::send_http(address, "GET", path, headers, &Value::Null).await.unwrap();
    assert!(page.1.contains("allowed-origins") && !page.1.contains("hunter2"), "{page:?}");
    let members = expect_success("GET", "/members?worker=true&names=w1", Value::Null).await;
    assert_eq!(members["members"][0]["worker"]["workers"][0]["name"], "w1", "{members}");

    let (status, response) = send("GET", "/status/t1?colour=red", Value::Null).await;
    assert_eq!((status, &response["code"]), (400, &json!(3)), "{response}");
    let (status, response) = send("GET", "/tasks/none?type=TaskType", Value::Null).await;
    assert_eq!((status, &response["result"]), (200, &json!(false)), "as over gRPC: {response}");
}

/// DNS rebinding: a foreign page's host name resolves to this master, so the browser treats both as one
/// origin.
#[tokio::test(flavor = "multi_thread")]
async fn requests_from_a_foreign_origin_are_rejected() {
    let cluster = Cluster::start_with(1, &["--openapi"]).await;
    let address = &cluster.masters[0].client;
    let send = async |host: &str, path: &str| {
        let headers = format!("Host: {host}\r\nOrigin: http://{host}");
        let body = json!({ "op": "StartSource", "config": [files::source("s1")] });
        let method = if path.starts_with("/apis/") { "PUT" } else { "POST" };
        dm_tests::send_http(address, method, path, &headers, &body).await.unwrap()
    };
    for path in ["/apis/v1alpha1/sources", "/api/v1/sources", "/pb.Master/OperateSource"] {
        let (status, response) = send("evil.example:8261", path).await;
        assert_eq!(status, 403, "{path}: {response}");
    }
    assert_eq!(send(address, "/apis/v1alpha1/sources").await.0, 403, "the gateway is not for browsers");
    let headers = "Host: it\r\nSec-Fetch-Site: cross-site";
    let sent = dm_tests::send_http(address, "POST", "/apis/v1alpha1/tasks", headers, &json!({})).await;
    assert_eq!(sent.unwrap().0, 403, "a browser without an origin");
    assert_eq!(send(address, "/api/v1/sources").await.0, 400, "a same-origin request reaches the handler");
}
