//! Tests `/api/v1` on leaders and followers.
use dm_proto::{
    pb::{CfgType, GetCfgRequest},
    worker::{CheckItem, MetaStage, ProcessError, Stage},
};
use serde_json::{Value, json};

use crate::{
    cluster::{Cluster, Master},
    fake_worker::FakeWorker,
    files,
    wait::until,
};

impl Master {
    /// Sends an API request, and returns the status and the body, which is null if empty. Asserts that no
    /// password leaks.
    pub(crate) async fn api(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        let (status, response) = dm_tests::call_api(&self.client, method, path, &body).await.unwrap();
        assert!(
            !response.to_string().contains("hunter2"),
            "a password is shown: {method} {path}: {response}"
        );
        (status, response)
    }
}

/// Sends requests alternately to a follower and to the leader.
struct AlternatingClient<'a> {
    cluster: &'a Cluster,
    turn: std::cell::Cell<usize>,
}

impl AlternatingClient<'_> {
    async fn send(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        self.turn.set(self.turn.get() + 1);
        let master = match self.turn.get() % 2 {
            0 => self.cluster.leader().await,
            _ => self.cluster.follower().await,
        };
        self.cluster.masters[master].api(method, path, body).await
    }

    async fn get(&self, path: &str) -> Value {
        let (status, body) = self.send("GET", path, Value::Null).await;
        assert_eq!(status, 200, "{path}: {body}");
        body
    }

    async fn expect_status(&self, wanted: u16, method: &str, path: &str, body: Value) -> Value {
        let (status, response) = self.send(method, path, body).await;
        assert_eq!(status, wanted, "{method} {path}: {response}");
        response
    }
}

pub(crate) fn source(name: &str) -> Value {
    json!({
        "source_name": name, "host": "127.0.0.1", "port": 3306, "user": "dm", "password": "hunter2",
        "enable_gtid": true, "enable": true,
    })
}

pub(crate) fn task(name: &str, sources: &[&str]) -> Value {
    let rule = |s: &&str| {
        json!({
            "source": { "source_name": s, "schema": "shop", "table": "orders" },
            "target": { "schema": "d", "table": "orders" },
        })
    };
    json!({
        "name": name, "task_mode": "all", "enhance_online_schema_change": true, "on_duplicate": "replace",
        "target_config": { "host": "127.0.0.1", "port": 4000, "user": "root", "password": "hunter2" },
        "table_migrate_rule": sources.iter().map(rule).collect::<Vec<_>>(),
        "source_config": { "source_conf": sources.iter().map(|s| json!({ "source_name": s })).collect::<Vec<_>>() },
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn sources_over_http() {
    let cluster = Cluster::start_with(3, &["--openapi"]).await;
    let worker = FakeWorker::join(&cluster, "w1", 101).await;
    let (name, state, message) = ("flavor".into(), "success".into(), "mariadb".into());
    worker.with(|s| s.check = vec![CheckItem { name, state, message, ..Default::default() }]);
    let client = AlternatingClient { cluster: &cluster, turn: Default::default() };

    let created = client.expect_status(201, "POST", "/sources", json!({ "source": source("s1") })).await;
    assert_eq!((&created["source_name"], &created["password"]), (&json!("s1"), &json!("******")));
    assert_eq!(
        (&created["flavor"], &created["purge"]["interval"]),
        (&json!("mariadb"), &json!(3600)),
        "{created}"
    );
    for _ in 0..2 {
        let taken = client.expect_status(409, "POST", "/sources", json!({ "source": source("s1") })).await;
        assert_eq!(taken["error_code"], 46007, "{taken}");
        assert_eq!(client.expect_status(404, "GET", "/sources/s9", Value::Null).await["error_code"], 46008);
    }
    let bad =
        client.expect_status(400, "POST", "/sources", json!({ "source": { "password": "hunter2" } })).await;
    assert!(bad["error_msg"].as_str().unwrap().contains("missing field"), "{bad}");
    let epoch = worker.wait_epoch_above("s1", 0).await;
    let found = client.get("/sources?with_status=true").await;
    assert_eq!(
        (&found["total"], &found["data"][0]["status_list"][0]["worker_name"]),
        (&json!(1), &json!("w1"))
    );
    assert_eq!(client.get("/sources/s1/status").await["data"][0]["source_name"], "s1");
    assert_eq!(client.get("/sources/s1/schemas").await, json!(["shop"]));
    assert_eq!(client.get("/sources/s1/schemas/shop").await, json!(["orders"]));

    // A redacted password is kept unless the server changes. The worker receives the new configuration
    // immediately.
    let mut changed = found["data"][0].clone();
    changed["enable_gtid"] = json!(found["data"][0]["enable_gtid"] != json!(true));
    client.expect_status(200, "PUT", "/sources/s1", json!({ "source": changed })).await;
    changed["host"] = json!("127.0.0.2");
    let elsewhere = client.expect_status(400, "PUT", "/sources/s1", json!({ "source": changed })).await;
    assert!(elsewhere["error_msg"].as_str().unwrap().contains("password is ******"), "{elsewhere}");
    changed["password"] = json!("hunter2");
    client.expect_status(200, "PUT", "/sources/s1", json!({ "source": changed })).await;
    let config = until("the worker to have the new file", || async {
        worker
            .with(|s| s.assignment.sources.first().map(|s| s.config.clone()))
            .filter(|c| c.contains("127.0.0.2"))
    });
    assert!(config.await.contains("hunter2"));
    assert_eq!(worker.epoch("s1"), Some(epoch), "it stays where it is");
    client.expect_status(409, "PUT", "/sources/s1", json!({ "source": source("s2") })).await;
    client.expect_status(404, "PUT", "/sources/s9", json!({ "source": source("s9") })).await;

    // Disabling the source pauses its tasks, and enabling it resumes them.
    assert!(cluster.start_task(files::task("t1", &["s1"]), &[]).await.result);
    let stage = async || client.get("/tasks/t1/status").await["data"][0]["stage"].clone();
    client.expect_status(200, "POST", "/sources/s1/disable", Value::Null).await;
    assert_eq!((stage().await, &client.get("/sources/s1").await["enable"]), (json!("Paused"), &json!(false)));
    let off = client.expect_status(409, "POST", "/tasks/t1/start", Value::Null).await;
    assert!(off["error_msg"].as_str().unwrap().contains("/api/v1/sources/s1/enable"), "{off}");
    assert!(!cluster.start_task(files::task("t2", &["s1"]), &[]).await.result, "no new one either");
    assert_eq!(stage().await, "Paused");
    client.expect_status(200, "POST", "/sources/s1/enable", Value::Null).await;
    assert_eq!((stage().await, &client.get("/sources/s1").await["enable"]), (json!("Running"), &json!(true)));
    assert_eq!(client.get("/sources/s1").await["task_name_list"], json!(["t1"]));

    check_optional_fields(&client).await;

    let other = FakeWorker::join(&cluster, "w2", 102).await;
    client.expect_status(404, "POST", "/sources/s1/transfer", json!({ "worker_name": "w9" })).await;
    client.expect_status(200, "POST", "/sources/s1/transfer", json!({ "worker_name": "w2" })).await;
    other.wait_epoch_above("s1", epoch).await;

    client.expect_status(200, "POST", "/sources/s1/relay/enable", Value::Null).await;
    client
        .expect_status(200, "POST", "/sources/s1/relay/purge", json!({ "relay_binlog_name": "b.000001" }))
        .await;
    let kept = client.get("/sources?enable_relay=true&with_status=true").await;
    let (source, status) = (&kept["data"][0], &kept["data"][0]["status_list"][0]["relay_status"]);
    assert!(source["relay_config"]["enable_relay"] == true && status["stage"] == "Running", "{kept}");
    client.expect_status(200, "POST", "/sources/s1/relay/disable", Value::Null).await;
    let begin =
        json!({ "relay_binlog_name": "b.000002", "relay_binlog_gtid": "0-1-2", "relay_dir": "elsewhere" });
    client.expect_status(200, "POST", "/sources/s1/relay/enable", begin).await;
    let stored = client.get("/sources/s1").await;
    let relay =
        ["relay_binlog_name", "relay_binlog_gtid", "relay_dir"].map(|key| &stored["relay_config"][key]);
    assert_eq!(relay, ["b.000002", "0-1-2", "elsewhere"]);
    client.expect_status(200, "POST", "/sources/s1/relay/disable", Value::Null).await;
    assert_eq!(client.get("/sources?enable_relay=true").await["total"], 0);
    assert_eq!(client.expect_status(409, "DELETE", "/sources/s1", Value::Null).await["error_code"], 46010);
    client.expect_status(204, "DELETE", "/sources/s1?force=true", Value::Null).await;
    client.expect_status(404, "DELETE", "/sources/s1", Value::Null).await;
    assert_eq!(client.get("/sources").await, json!({ "total": 0, "data": [] }));
    assert!(!cluster.logs().contains("hunter2"), "no password in any log");
}

/// Needs the source `s1` with the running task `t1`.
async fn check_optional_fields(client: &AlternatingClient<'_>) {
    for (enable, stage) in [(false, "Paused"), (true, "Running")] {
        let mut changed = client.get("/sources/s1").await;
        changed["enable"] = json!(enable);
        client.expect_status(200, "PUT", "/sources/s1", json!({ "source": changed })).await;
        assert_eq!(client.get("/tasks/t1/status").await["data"][0]["stage"], stage);
    }
    for path in ["/sources/s1", "/tasks/t1"] {
        assert!(client.get(path).await["status_list"].is_null());
        assert!(client.get(&format!("{path}?with_status=True")).await["status_list"].is_array());
    }
    client.expect_status(404, "POST", "/sources", json!({"source": source("s2"), "worker_name": "w9"})).await;
    client.expect_status(404, "POST", "/tasks/t1/stop", json!({"source_name_list": ["s9"]})).await;
    for path in ["/sources/s1/relay/enable", "/sources/s1/relay/disable"] {
        client.expect_status(404, "POST", path, json!({"worker_name_list": ["w9"]})).await;
    }
    for (body, list) in [(Value::Null, "success_task_list"), (json!({}), "failed_task_list")] {
        let import = client.expect_status(202, "POST", "/tasks/templates/import", body).await;
        assert_eq!(import[list].as_array().unwrap().len(), 1, "{import}");
    }
    client.expect_status(200, "PUT", "/cluster/info", Value::Null).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_over_http() {
    let cluster = Cluster::start_with(3, &["--openapi"]).await;
    let worker = FakeWorker::join(&cluster, "w1", 101).await;
    let client = AlternatingClient { cluster: &cluster, turn: Default::default() };
    for name in ["s1", "s2"] {
        client.expect_status(201, "POST", "/sources", json!({ "source": source(name) })).await;
    }
    let assigned = |task: &str| {
        worker.with(|s| {
            s.assignment
                .sources
                .iter()
                .flat_map(|s| &s.subtasks)
                .filter(|t| t.task == task)
                .cloned()
                .collect::<Vec<_>>()
        })
    };
    let stages = async |path: &str| {
        let found = client.get(path).await["data"].clone();
        found.as_array().unwrap().iter().map(|s| s["stage"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };

    let created =
        client.expect_status(201, "POST", "/tasks", json!({ "task": task("t1", &["s1", "s2"]) })).await;
    assert!(created["check_result"].as_str().unwrap().contains("passed"), "{created}");
    assert_eq!(created["task"]["target_config"]["password"], "******");
    assert_eq!(
        client.expect_status(409, "POST", "/tasks", json!({ "task": task("t1", &["s1"]) })).await["error_code"],
        46014
    );
    assert_eq!(
        client.expect_status(404, "POST", "/tasks", json!({ "task": task("t2", &["s9"]) })).await["error_code"],
        20031
    );
    assert_eq!(stages("/tasks/t1/status").await, ["Stopped", "Stopped"]);
    assert!(assigned("t1").is_empty(), "a stopped task is not assigned");

    // The task is updated before it starts, and is then started one source at a time.
    let mut changed = client.get("/tasks/t1").await;
    changed["target_config"]["port"] = json!(4001);
    client.expect_status(400, "PUT", "/tasks/t1", json!({ "task": changed })).await;
    changed["target_config"]["password"] = json!("hunter2");
    client.expect_status(200, "PUT", "/tasks/t1", json!({ "task": changed })).await;
    client.expect_status(404, "POST", "/tasks/t9/start", Value::Null).await;
    client.expect_status(404, "POST", "/tasks/t1/start", json!({ "source_name_list": ["s9"] })).await;
    // A task with a full load cannot have a start time. The rejected request changes nothing.
    let time = json!({ "start_time": "2026-01-01T00:00:00+08:00" });
    assert_eq!(client.expect_status(400, "POST", "/tasks/t1/start", time).await["error_code"], 51025);
    client.expect_status(200, "POST", "/tasks/t1/start", json!({ "source_name_list": ["s1"] })).await;
    assert_eq!(stages("/tasks/t1/status").await, ["Running", "Stopped"]);
    assert!(
        assigned("t1").len() == 1
            && assigned("t1")[0].config.contains("hunter2")
            && assigned("t1")[0].config.contains("4001")
    );
    client.expect_status(200, "POST", "/tasks/t1/start", Value::Null).await;
    assert_eq!(stages("/tasks/t1/status").await, ["Running", "Running"]);
    assert_eq!(stages("/tasks/t1/status?source_name_list=s2").await, ["Running"]);
    assert_eq!(
        client.get("/tasks?stage=Running&with_status=true").await["data"][0]["status_list"][0]["unit"],
        "Sync"
    );
    assert_eq!(client.get("/tasks?stage=Paused").await["total"], 0);
    assert_eq!(client.get("/tasks?source_name_list=s1&source_name_list=s7").await["total"], 1);
    assert_eq!(client.get("/tasks?source_name_list=s7").await["total"], 0);
    assert_eq!(client.get("/tasks?stage=&source_name_list=").await, client.get("/tasks").await);
    client.expect_status(400, "GET", "/tasks?stage=Jumping", Value::Null).await;

    // A running task cannot be updated, restarted from scratch, or deleted without `force`.
    client.expect_status(409, "PUT", "/tasks/t1", json!({ "task": task("t1", &["s1"]) })).await;
    client.expect_status(409, "POST", "/tasks/t1/start", json!({ "remove_meta": true })).await;
    client.expect_status(409, "DELETE", "/tasks/t1", Value::Null).await;
    client.expect_status(200, "POST", "/tasks/t1/stop", Value::Null).await;
    assert_eq!(stages("/tasks/t1/status").await, ["Paused", "Paused"]);
    client.expect_status(200, "PUT", "/tasks/t1", json!({ "task": task("t1", &["s1"]) })).await;
    assert_eq!(stages("/tasks/t1/status").await, ["Stopped"]);
    client.expect_status(200, "POST", "/tasks/t1/start", Value::Null).await;
    assert!(!assigned("t1")[0].remove_meta, "the task resumes from its checkpoint");
    client.expect_status(200, "POST", "/tasks/t1/stop", Value::Null).await;
    client.expect_status(200, "POST", "/tasks/t1/start", json!({ "remove_meta": true })).await;
    assert!(assigned("t1")[0].remove_meta);

    // An error that stops a subtask comes with the status.
    worker.with(|s| s.fail = Some(ProcessError { code: 10006, message: "no".into(), ..Default::default() }));
    client.expect_status(200, "POST", "/tasks/t1/start", Value::Null).await;
    assert!(client.get("/tasks/t1/status").await["data"][0]["error_msg"].as_str().unwrap().contains("10006"));
    worker.with(|s| s.fail = None);

    // After a deletion, a new task of the same name starts from scratch. With `keep_meta` it resumes.
    for (query, from_scratch) in [("force=true", true), ("force=true&keep_meta=true", false)] {
        client.expect_status(204, "DELETE", &format!("/tasks/t1?{query}"), Value::Null).await;
        client.expect_status(404, "GET", "/tasks/t1", Value::Null).await;
        client.expect_status(404, "DELETE", "/tasks/t1", Value::Null).await;
        client.expect_status(201, "POST", "/tasks", json!({ "task": task("t1", &["s1"]) })).await;
        assert_eq!(worker.with(|s| s.checks.last().unwrap().begins_anew), from_scratch);
        worker.with(|s| s.remove_meta_tasks.clear());
        client.expect_status(200, "POST", "/tasks/t1/start", Value::Null).await;
        assert_eq!(worker.with(|s| s.remove_meta_tasks.contains("t1")), from_scratch);
        let subtask = assigned("t1").remove(0);
        assert_eq!((subtask.meta(), subtask.desired()), (MetaStage::MetaCreated, Stage::Running));
    }

    // dmctl can replace a task that was created but never started.
    client.expect_status(201, "POST", "/tasks", json!({ "task": task("t2", &["s2"]) })).await;
    assert!(cluster.start_task(files::task("t2", &["s2"]), &[]).await.result);
    assert!(!cluster.start_task(files::task("t2", &["s2"]), &[]).await.result, "and what runs stays");

    let at = "/tasks/t1/sources/s1";
    assert_eq!(client.get(&format!("{at}/schemas")).await, json!(["shop"]));
    assert_eq!(client.get(&format!("{at}/schemas/shop")).await, json!(["orders"]));
    assert_eq!(
        client.get(&format!("{at}/migrate_targets?table_pattern=^ord")).await["data"][0]["target_schema"],
        "d"
    );
    assert_eq!(client.get(&format!("{at}/migrate_targets?schema_pattern=x")).await["total"], 0);
    client.expect_status(404, "GET", "/tasks/t1/sources/s9/schemas", Value::Null).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn templates_and_members_over_http() {
    let mut cluster = Cluster::start_with(3, &["--openapi"]).await;
    let mut worker = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    {
        let client = AlternatingClient { cluster: &cluster, turn: Default::default() };
        client.expect_status(201, "POST", "/tasks/templates", task("a", &["s1"])).await;
        client.expect_status(409, "POST", "/tasks/templates", task("a", &["s1"])).await;
        let mut template = client.get("/tasks/templates/a").await;
        template["target_config"]["user"] = json!("other");
        client.expect_status(200, "PUT", "/tasks/templates/a", template).await;
        assert_eq!(client.get("/tasks/templates/a").await["target_config"]["user"], "other");
        let mut rpc = cluster.via_follower().await;
        for (name, shown) in [("a", "user: other"), ("t1", "")] {
            let template = GetCfgRequest { r#type: CfgType::TaskTemplateType.into(), name: name.into() };
            let response = rpc.get_cfg(template).await.unwrap().into_inner();
            // The running task t1 is not a template.
            assert!(response.result != shown.is_empty() && response.cfg.contains(shown), "{response:?}");
        }
        for (overwrite, key) in [(false, "success"), (true, "success"), (false, "failed")] {
            let import = client
                .expect_status(202, "POST", "/tasks/templates/import", json!({ "overwrite": overwrite }))
                .await;
            assert_eq!(import[format!("{key}_task_list")].as_array().unwrap().len(), 1, "{import}");
        }
        assert_eq!(client.get("/tasks/templates").await["total"], 2);
        client.expect_status(204, "DELETE", "/tasks/templates/a", Value::Null).await;
        client.expect_status(404, "GET", "/tasks/templates/a", Value::Null).await;

        // DM's web page sends the task in this form.
        let mut form = task("c", &["s1"]);
        form["binlog_filter_rule_array"] = json!([{ "name": "r", "ignore_event": [] }]);
        let file = client.expect_status(201, "POST", "/tasks/converters", json!({ "task": form })).await;
        assert_eq!(file["task"]["target_config"]["password"], "******");
        let back = json!({ "task_config_file": file["task_config_file"] });
        let back = client.expect_status(201, "POST", "/tasks/converters", back).await;
        assert_eq!(back["task"]["table_migrate_rule"], task("c", &["s1"])["table_migrate_rule"]);
        client.expect_status(400, "POST", "/tasks/converters", json!({})).await;

        let topology = json!({ "grafana_topology": { "host": "g", "port": 3000 } });
        let id = client.get("/cluster/info").await["cluster_id"].clone();
        assert_eq!(
            client.expect_status(200, "PUT", "/cluster/info", topology.clone()).await["topology"],
            topology
        );
        assert_eq!(client.get("/cluster/info").await, json!({ "cluster_id": id, "topology": topology }));
        assert_ne!(id, 0);
        let masters = client.get("/cluster/masters").await;
        assert_eq!(masters["data"].as_array().unwrap().iter().filter(|m| m["leader"] == true).count(), 1);
        assert_eq!(client.get("/cluster/workers").await["data"][0]["bound_source_name"], "s1");
        client.expect_status(409, "DELETE", "/cluster/workers/w1", Value::Null).await;
        client.expect_status(404, "DELETE", "/cluster/workers/w9", Value::Null).await;
        client.expect_status(404, "DELETE", "/cluster/masters/m9", Value::Null).await;
        worker.kill();
        cluster.wait_stage("w1", "offline").await;
        let left = client.get("/tasks/t1/status").await;
        assert!(left["data"][0]["error_msg"].as_str().unwrap().contains("no online dm-worker"), "{left}");
        client.expect_status(204, "DELETE", "/cluster/workers/w1", Value::Null).await;
    }
    // Without a majority, the remaining master responds with an error.
    let last = cluster.follower().await;
    for lost in (0..3).filter(|i| *i != last) {
        cluster.masters[lost].kill9();
    }
    let (status, response) = cluster.masters[last].api("GET", "/sources", Value::Null).await;
    assert_eq!((status, &response["error_code"]), (503, &json!(38043)), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_api_is_served_only_with_the_openapi_flag() {
    let off = Cluster::start(1).await;
    let (status, response) = off.masters[0].api("GET", "/sources", Value::Null).await;
    assert!(status == 404 && response["error_msg"].as_str().unwrap().contains("--openapi"), "{response}");
    assert!(off.masters[0].get("/api/v1/progress").await.unwrap().contains("\"leader\""));
    let on = Cluster::start_with(1, &["--openapi=true"]).await;
    let (status, document) = on.masters[0].api("GET", "/dm.json", Value::Null).await;
    assert_eq!((status, &document["openapi"]), (200, &json!("3.0.3")));
    let operations =
        document["paths"].as_object().unwrap().values().map(|item| item.as_object().unwrap().len());
    assert_eq!(operations.sum::<usize>() + 2, 56, "with the document itself and the page about it");
    let page = on.masters[0].get("/api/v1/docs").await.unwrap();
    assert!(
        page.contains("/api/v1/tasks/{task-name}/start")
            && !page.contains("http://")
            && !page.contains("https://")
    );
    assert_eq!(on.masters[0].api("GET", "/nowhere", Value::Null).await.0, 404);
    assert!(on.masters[0].get("/api/v1/progress").await.unwrap().contains("\"leader\""));
}

/// Responses never contain the certificates, so a client cannot send them back.
#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_is_changed_keeps_the_certificates_of_its_target() {
    let cluster = Cluster::start_with(1, &["--openapi"]).await;
    let worker = FakeWorker::join(&cluster, "w1", 101).await;
    assert!(cluster.create_source(files::source("s1")).await.0);
    let security = dm_tests::Authority::new("of databases").unwrap().security_yaml(None, "");
    let file = files::task("t1", &["s1"])
        .replace("  user: root\n", &format!("  user: root\n  security: {security}\n"));
    assert!(cluster.start_task(file, &[]).await.result);
    let client = AlternatingClient { cluster: &cluster, turn: Default::default() };
    client.expect_status(200, "POST", "/tasks/t1/stop", Value::Null).await;
    let mut changed = client.get("/tasks/t1").await;
    changed["source_config"]["incr_migrate_conf"]["repl_threads"] = json!(3);
    client.expect_status(200, "PUT", "/tasks/t1", json!({ "task": changed })).await;
    client.expect_status(200, "POST", "/tasks/t1/start", Value::Null).await;
    let config = worker.with(|s| s.assignment.sources[0].subtasks[0].config.clone());
    let target = dm_proto::config::TaskConfig::parse(&config).unwrap().subtasks.remove(0);
    assert!(target.syncer.worker_count == 3 && target.target.tls.is_some(), "{config}");
}
