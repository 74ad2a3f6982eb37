//! `/apis/v1alpha1`, as scripts for DM ask it.
use serde_json::{Value, json};

use crate::{cluster::Cluster, fake_worker::FakeWorker, files};

#[tokio::test(flavor = "multi_thread")]
async fn calls_as_json_at_any_master() {
    let cluster = Cluster::start(3).await;
    let _worker = FakeWorker::join(&cluster, "w1", 101).await;
    let ask = async |method: &str, path: &str, body: Value| {
        let address = &cluster.masters[cluster.follower().await].client;
        dm_tests::call_http(address, method, &format!("/apis/v1alpha1{path}"), &body).await.unwrap()
    };
    let does = async |method: &str, path: &str, body: Value| {
        let (status, answer) = ask(method, path, body).await;
        assert_eq!((status, &answer["result"]), (200, &json!(true)), "{method} {path}: {answer}");
        answer
    };
    does("PUT", "/sources", json!({ "op": "StartSource", "config": [files::source("s1")] })).await;
    let begun = does("POST", "/tasks", json!({ "task": files::task("t1", &["s1"]) })).await;
    assert_eq!(begun["sources"][0]["worker"], "w1", "{begun}");
    let status = does("GET", "/status/t1?sources=s1", Value::Null).await;
    assert_eq!(status["sources"][0]["subTaskStatus"][0]["name"], "t1", "{status}");
    // Numbers of enums, as DM's documentation writes them.
    does("PUT", "/tasks/t1", json!({ "op": 2 })).await;
    let file = does("GET", "/tasks/t1?type=1", Value::Null).await;
    assert!(file["cfg"].as_str().unwrap().contains("name: t1"), "{file}");
    // As `sync_diff_inspector` reads them, which logs in with the accounts.
    let files = does("GET", "/subtasks/t1", Value::Null).await;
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
    let members = does("GET", "/members?worker=true&names=w1", Value::Null).await;
    assert_eq!(members["members"][0]["worker"]["workers"][0]["name"], "w1", "{members}");

    let (status, answer) = ask("GET", "/status/t1?colour=red", Value::Null).await;
    assert_eq!((status, &answer["code"]), (400, &json!(3)), "{answer}");
    let (status, answer) = ask("GET", "/tasks/none?type=TaskType", Value::Null).await;
    assert_eq!((status, &answer["result"]), (200, &json!(false)), "as over gRPC: {answer}");
}

/// The name of the page's own host leads to this master's address: to the browser both are one.
#[tokio::test(flavor = "multi_thread")]
async fn a_page_of_another_name_operates_nothing() {
    let cluster = Cluster::start_with(1, &["--openapi"]).await;
    let address = &cluster.masters[0].client;
    let ask = async |host: &str, path: &str| {
        let headers = format!("Host: {host}\r\nOrigin: http://{host}");
        let body = json!({ "op": "StartSource", "config": [files::source("s1")] });
        let method = if path.starts_with("/apis/") { "PUT" } else { "POST" };
        dm_tests::send_http(address, method, path, &headers, &body).await.unwrap()
    };
    for path in ["/apis/v1alpha1/sources", "/api/v1/sources", "/pb.Master/OperateSource"] {
        let (status, answer) = ask("evil.example:8261", path).await;
        assert_eq!(status, 403, "{path}: {answer}");
    }
    assert_eq!(ask(address, "/apis/v1alpha1/sources").await.0, 403, "scripts are no pages");
    let headers = "Host: it\r\nSec-Fetch-Site: cross-site";
    let sent = dm_tests::send_http(address, "POST", "/apis/v1alpha1/tasks", headers, &json!({})).await;
    assert_eq!(sent.unwrap().0, 403, "a browser without an origin");
    assert_eq!(ask(address, "/api/v1/sources").await.0, 400, "a page of ours is heard");
}
