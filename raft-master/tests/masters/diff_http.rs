//! Tests the diff endpoints of `/api/v1`.
use dm_proto::pb::{DiffTableState, Verification};
use serde_json::{Value, json};

use crate::diff::{start_cluster, table};

#[tokio::test(flavor = "multi_thread")]
async fn a_diff_is_started_read_and_stopped_over_http() {
    let (cluster, workers) = start_cluster("").await;
    let master = &cluster.masters[cluster.follower().await];
    let send = async |expected, method, path: &str, body| {
        let (status, response) = master.api(method, &format!("/tasks/t1{path}"), body).await;
        assert_eq!(status, expected, "{method} {path}: {response}");
        response
    };
    let get = async |expected, path: &str| send(expected, "GET", path, Value::Null).await;
    let finish = |started: Value, state| {
        for worker in &workers {
            worker.with(|s| {
                s.diff.tables = vec![table("d.orders", state, "a ")];
                s.diff.verification = Some(Verification { outdated: 3, ..Default::default() });
                s.diff.finished_up_to = started["id"].as_u64().unwrap();
            });
        }
    };
    assert_eq!(get(200, "/diff").await["state"], "not-compared");
    get(400, "/diff?wait_ms=-1").await;
    send(400, "POST", "/diff/repair", json!({ "tables": [""] })).await;
    send(400, "POST", "/diff", json!({ "tables": [""] })).await;
    send(404, "POST", "/diff", json!({ "source_name_list": ["s9"] })).await;
    send(404, "POST", "/diff/repair", json!({ "source_name_list": ["s9"] })).await;
    get(404, "/diff?source_name_list=s9").await;

    let started = send(202, "POST", "/diff", json!({ "fix_sql": true })).await;
    let script = format!("/diff/{}/sql/s2", started["id"]);
    get(409, &script).await;
    send(409, "POST", "/diff/repair", Value::Null).await;
    finish(started, DiffTableState::DiffTableDifferent);
    let diff = get(200, "/diff?wait_ms=60000&with_samples=true").await;
    assert_eq!([&diff["mode"], &diff["stage"], &diff["state"]], ["fix-sql", "finished", "different"]);
    assert_eq!(diff["tables"][0]["samples"][0]["columns"][0]["source"]["text"], "a ");
    assert_eq!(get(200, "/diff?with_tables=true").await["tables"][0]["samples"], json!([]));
    assert_eq!(get(200, &script).await, json!({ "sql": "-- s2 0", "next_page": 1 }));
    assert_eq!(get(200, &format!("{script}?page=1")).await, json!({ "sql": "-- s2 1", "next_page": 0 }));
    let status = get(200, "/status").await["data"][0].take();
    assert_eq!([&status["diff_status"]["tables_different"], &status["verification"]["outdated"]], [1, 3]);

    finish(send(202, "POST", "/diff/repair", Value::Null).await, DiffTableState::DiffTableEqual);
    let diff = get(200, "/diff?wait_ms=60000").await;
    assert_eq!([&diff["mode"], &diff["state"]], ["repair", "equal"]);
    get(409, &script).await;

    assert_eq!(send(202, "POST", "/diff/repair", Value::Null).await["attached"], false);
    send(200, "POST", "/diff/stop", Value::Null).await;
    let diff = get(200, "/diff").await;
    assert_eq!([&diff["stage"], &diff["state"]], ["stopped", "not-compared"]);
}
