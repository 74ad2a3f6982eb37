//! `/api/v1`, at masters that lead and at masters that don't.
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
    /// Status and body of an answer; null where there is no body.
    pub async fn api(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        let (status, answer) = dm_tests::call_api(&self.client, method, path, &body).await.unwrap();
        assert!(!answer.to_string().contains("hunter2"), "a password is shown: {method} {path}: {answer}");
        (status, answer)
    }
}

/// Asks a follower and the leader in turns.
struct Anyone<'a> {
    cluster: &'a Cluster,
    turn: std::cell::Cell<usize>,
}

impl Anyone<'_> {
    async fn ask(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        self.turn.set(self.turn.get() + 1);
        let master = match self.turn.get() % 2 {
            0 => self.cluster.leader().await,
            _ => self.cluster.follower().await,
        };
        self.cluster.masters[master].api(method, path, body).await
    }

    async fn gets(&self, path: &str) -> Value {
        let (status, body) = self.ask("GET", path, Value::Null).await;
        assert_eq!(status, 200, "{path}: {body}");
        body
    }

    async fn does(&self, wanted: u16, method: &str, path: &str, body: Value) -> Value {
        let (status, answer) = self.ask(method, path, body).await;
        assert_eq!(status, wanted, "{method} {path}: {answer}");
        answer
    }
}

pub fn source(name: &str) -> Value {
    json!({
        "source_name": name, "host": "127.0.0.1", "port": 3306, "user": "dm", "password": "hunter2",
        "enable_gtid": true, "enable": true,
    })
}

pub fn task(name: &str, sources: &[&str]) -> Value {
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
    let any = Anyone { cluster: &cluster, turn: Default::default() };

    let made = any.does(201, "POST", "/sources", json!({ "source": source("s1") })).await;
    assert_eq!((&made["source_name"], &made["password"]), (&json!("s1"), &json!("******")));
    assert_eq!((&made["flavor"], &made["purge"]["interval"]), (&json!("mariadb"), &json!(3600)), "{made}");
    for _ in 0..2 {
        let taken = any.does(409, "POST", "/sources", json!({ "source": source("s1") })).await;
        assert_eq!(taken["error_code"], 46007, "{taken}");
        assert_eq!(any.does(404, "GET", "/sources/s9", Value::Null).await["error_code"], 46008);
    }
    let bad = any.does(400, "POST", "/sources", json!({ "source": { "password": "hunter2" } })).await;
    assert!(bad["error_msg"].as_str().unwrap().contains("missing field"), "{bad}");
    let epoch = worker.wait_epoch_above("s1", 0).await;
    let found = any.gets("/sources?with_status=true").await;
    assert_eq!(
        (&found["total"], &found["data"][0]["status_list"][0]["worker_name"]),
        (&json!(1), &json!("w1"))
    );
    assert_eq!(any.gets("/sources/s1/status").await["data"][0]["source_name"], "s1");
    assert_eq!(any.gets("/sources/s1/schemas").await, json!(["shop"]));
    assert_eq!(any.gets("/sources/s1/schemas/shop").await, json!(["orders"]));

    // A password that was not shown is kept, but not for another server; the worker has the new file at once.
    let mut changed = found["data"][0].clone();
    changed["enable_gtid"] = json!(found["data"][0]["enable_gtid"] != json!(true));
    any.does(200, "PUT", "/sources/s1", json!({ "source": changed })).await;
    changed["host"] = json!("127.0.0.2");
    let elsewhere = any.does(400, "PUT", "/sources/s1", json!({ "source": changed })).await;
    assert!(elsewhere["error_msg"].as_str().unwrap().contains("password is ******"), "{elsewhere}");
    changed["password"] = json!("hunter2");
    any.does(200, "PUT", "/sources/s1", json!({ "source": changed })).await;
    let config = until("the worker to have the new file", || async {
        worker
            .with(|s| s.assignment.sources.first().map(|s| s.config.clone()))
            .filter(|c| c.contains("127.0.0.2"))
    });
    assert!(config.await.contains("hunter2"));
    assert_eq!(worker.epoch("s1"), Some(epoch), "it stays where it is");
    any.does(409, "PUT", "/sources/s1", json!({ "source": source("s2") })).await;
    any.does(404, "PUT", "/sources/s9", json!({ "source": source("s9") })).await;

    // Its tasks follow the switch.
    assert!(cluster.start_task(files::task("t1", &["s1"]), &[]).await.result);
    let stage = async || any.gets("/tasks/t1/status").await["data"][0]["stage"].clone();
    any.does(200, "POST", "/sources/s1/disable", Value::Null).await;
    assert_eq!((stage().await, &any.gets("/sources/s1").await["enable"]), (json!("Paused"), &json!(false)));
    let off = any.does(409, "POST", "/tasks/t1/start", Value::Null).await;
    assert!(off["error_msg"].as_str().unwrap().contains("/api/v1/sources/s1/enable"), "{off}");
    assert!(!cluster.start_task(files::task("t2", &["s1"]), &[]).await.result, "no new one either");
    assert_eq!(stage().await, "Paused");
    any.does(200, "POST", "/sources/s1/enable", Value::Null).await;
    assert_eq!((stage().await, &any.gets("/sources/s1").await["enable"]), (json!("Running"), &json!(true)));
    assert_eq!(any.gets("/sources/s1").await["task_name_list"], json!(["t1"]));

    let other = FakeWorker::join(&cluster, "w2", 102).await;
    any.does(404, "POST", "/sources/s1/transfer", json!({ "worker_name": "w9" })).await;
    any.does(200, "POST", "/sources/s1/transfer", json!({ "worker_name": "w2" })).await;
    other.wait_epoch_above("s1", epoch).await;

    any.does(200, "POST", "/sources/s1/relay/enable", Value::Null).await;
    any.does(200, "POST", "/sources/s1/relay/purge", json!({ "relay_binlog_name": "b.000001" })).await;
    let kept = any.gets("/sources?enable_relay=true&with_status=true").await;
    let (source, status) = (&kept["data"][0], &kept["data"][0]["status_list"][0]["relay_status"]);
    assert!(source["relay_config"]["enable_relay"] == true && status["stage"] == "Running", "{kept}");
    any.does(200, "POST", "/sources/s1/relay/disable", Value::Null).await;
    let begin = json!({ "relay_binlog_name": "b.000002" });
    any.does(200, "POST", "/sources/s1/relay/enable", begin).await;
    assert_eq!(any.gets("/sources/s1").await["relay_config"]["relay_binlog_name"], "b.000002");
    any.does(200, "POST", "/sources/s1/relay/disable", Value::Null).await;
    assert_eq!(any.gets("/sources?enable_relay=true").await["total"], 0);
    assert_eq!(any.does(409, "DELETE", "/sources/s1", Value::Null).await["error_code"], 46010);
    any.does(204, "DELETE", "/sources/s1?force=true", Value::Null).await;
    any.does(404, "DELETE", "/sources/s1", Value::Null).await;
    assert_eq!(any.gets("/sources").await, json!({ "total": 0, "data": [] }));
    assert!(!cluster.logs().contains("hunter2"), "no password in any log");
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_over_http() {
    let cluster = Cluster::start_with(3, &["--openapi"]).await;
    let worker = FakeWorker::join(&cluster, "w1", 101).await;
    let any = Anyone { cluster: &cluster, turn: Default::default() };
    for name in ["s1", "s2"] {
        any.does(201, "POST", "/sources", json!({ "source": source(name) })).await;
    }
    let told = |task: &str| {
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
        let found = any.gets(path).await["data"].clone();
        found.as_array().unwrap().iter().map(|s| s["stage"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };

    let made = any.does(201, "POST", "/tasks", json!({ "task": task("t1", &["s1", "s2"]) })).await;
    assert!(made["check_result"].as_str().unwrap().contains("passed"), "{made}");
    assert_eq!(made["task"]["target_config"]["password"], "******");
    assert_eq!(
        any.does(409, "POST", "/tasks", json!({ "task": task("t1", &["s1"]) })).await["error_code"],
        46014
    );
    assert_eq!(
        any.does(404, "POST", "/tasks", json!({ "task": task("t2", &["s9"]) })).await["error_code"],
        20031
    );
    assert_eq!(stages("/tasks/t1/status").await, ["Stopped", "Stopped"]);
    assert!(told("t1").is_empty(), "no worker hears of it");

    // It is changed before it starts, and starts source by source.
    let mut changed = any.gets("/tasks/t1").await;
    changed["target_config"]["port"] = json!(4001);
    any.does(400, "PUT", "/tasks/t1", json!({ "task": changed })).await;
    changed["target_config"]["password"] = json!("hunter2");
    any.does(200, "PUT", "/tasks/t1", json!({ "task": changed })).await;
    any.does(404, "POST", "/tasks/t9/start", Value::Null).await;
    any.does(404, "POST", "/tasks/t1/start", json!({ "source_name_list": ["s9"] })).await;
    // A copy has no place in the binlog to begin at. Nothing of the attempt stays.
    let time = json!({ "start_time": "2026-01-01T00:00:00+08:00" });
    assert_eq!(any.does(400, "POST", "/tasks/t1/start", time).await["error_code"], 51025);
    any.does(200, "POST", "/tasks/t1/start", json!({ "source_name_list": ["s1"] })).await;
    assert_eq!(stages("/tasks/t1/status").await, ["Running", "Stopped"]);
    assert!(
        told("t1").len() == 1
            && told("t1")[0].config.contains("hunter2")
            && told("t1")[0].config.contains("4001")
    );
    any.does(200, "POST", "/tasks/t1/start", Value::Null).await;
    assert_eq!(stages("/tasks/t1/status").await, ["Running", "Running"]);
    assert_eq!(stages("/tasks/t1/status?source_name_list=s2").await, ["Running"]);
    assert_eq!(
        any.gets("/tasks?stage=Running&with_status=true").await["data"][0]["status_list"][0]["unit"],
        "Sync"
    );
    assert_eq!(any.gets("/tasks?stage=Paused").await["total"], 0);
    assert_eq!(any.gets("/tasks?source_name_list=s1&source_name_list=s7").await["total"], 1);
    assert_eq!(any.gets("/tasks?source_name_list=s7").await["total"], 0);
    assert_eq!(any.gets("/tasks?stage=&source_name_list=").await, any.gets("/tasks").await);
    any.does(400, "GET", "/tasks?stage=Jumping", Value::Null).await;

    // What runs is not changed, not begun anew, and not removed by the way.
    any.does(409, "PUT", "/tasks/t1", json!({ "task": task("t1", &["s1"]) })).await;
    any.does(409, "POST", "/tasks/t1/start", json!({ "remove_meta": true })).await;
    any.does(409, "DELETE", "/tasks/t1", Value::Null).await;
    any.does(200, "POST", "/tasks/t1/stop", Value::Null).await;
    assert_eq!(stages("/tasks/t1/status").await, ["Paused", "Paused"]);
    any.does(200, "PUT", "/tasks/t1", json!({ "task": task("t1", &["s1"]) })).await;
    assert_eq!(stages("/tasks/t1/status").await, ["Stopped"]);
    any.does(200, "POST", "/tasks/t1/start", Value::Null).await;
    assert!(!told("t1")[0].remove_meta, "it goes on where it stood");
    any.does(200, "POST", "/tasks/t1/stop", Value::Null).await;
    any.does(200, "POST", "/tasks/t1/start", json!({ "remove_meta": true })).await;
    assert!(told("t1")[0].remove_meta);

    // An error that stops a subtask comes with the status.
    worker.with(|s| s.fail = Some(ProcessError { code: 10006, message: "no".into(), ..Default::default() }));
    any.does(200, "POST", "/tasks/t1/start", Value::Null).await;
    assert!(any.gets("/tasks/t1/status").await["data"][0]["error_msg"].as_str().unwrap().contains("10006"));
    worker.with(|s| s.fail = None);

    // Deleted for good: another task of that name begins anew. With `keep_meta` it goes on.
    for (query, anew) in [("force=true", true), ("force=true&keep_meta=true", false)] {
        any.does(204, "DELETE", &format!("/tasks/t1?{query}"), Value::Null).await;
        any.does(404, "GET", "/tasks/t1", Value::Null).await;
        any.does(404, "DELETE", "/tasks/t1", Value::Null).await;
        any.does(201, "POST", "/tasks", json!({ "task": task("t1", &["s1"]) })).await;
        assert_eq!(worker.with(|s| s.checks.last().unwrap().begins_anew), anew);
        worker.with(|s| s.forgetful.clear());
        any.does(200, "POST", "/tasks/t1/start", Value::Null).await;
        assert_eq!(worker.with(|s| s.forgetful.contains("t1")), anew);
        let subtask = told("t1").remove(0);
        assert_eq!((subtask.meta(), subtask.desired()), (MetaStage::MetaCreated, Stage::Running));
    }

    // dmctl starts what was only kept, from a file of its own.
    any.does(201, "POST", "/tasks", json!({ "task": task("t2", &["s2"]) })).await;
    assert!(cluster.start_task(files::task("t2", &["s2"]), &[]).await.result);
    assert!(!cluster.start_task(files::task("t2", &["s2"]), &[]).await.result, "and what runs stays");

    let at = "/tasks/t1/sources/s1";
    assert_eq!(any.gets(&format!("{at}/schemas")).await, json!(["shop"]));
    assert_eq!(any.gets(&format!("{at}/schemas/shop")).await, json!(["orders"]));
    assert_eq!(
        any.gets(&format!("{at}/migrate_targets?table_pattern=^ord")).await["data"][0]["target_schema"],
        "d"
    );
    assert_eq!(any.gets(&format!("{at}/migrate_targets?schema_pattern=x")).await["total"], 0);
    any.does(404, "GET", "/tasks/t1/sources/s9/schemas", Value::Null).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn templates_and_members_over_http() {
    let mut cluster = Cluster::start_with(3, &["--openapi"]).await;
    let mut worker = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    {
        let any = Anyone { cluster: &cluster, turn: Default::default() };
        any.does(201, "POST", "/tasks/templates", task("a", &["s1"])).await;
        any.does(409, "POST", "/tasks/templates", task("a", &["s1"])).await;
        let mut template = any.gets("/tasks/templates/a").await;
        template["target_config"]["user"] = json!("other");
        any.does(200, "PUT", "/tasks/templates/a", template).await;
        assert_eq!(any.gets("/tasks/templates/a").await["target_config"]["user"], "other");
        let mut rpc = cluster.via_follower().await;
        for (name, shown) in [("a", "user: other"), ("t1", "")] {
            let template = GetCfgRequest { r#type: CfgType::TaskTemplateType.into(), name: name.into() };
            let answer = rpc.get_cfg(template).await.unwrap().into_inner();
            // The running task t1 is no template.
            assert!(answer.result != shown.is_empty() && answer.cfg.contains(shown), "{answer:?}");
        }
        for (overwrite, key) in [(false, "success"), (true, "success"), (false, "failed")] {
            let import =
                any.does(202, "POST", "/tasks/templates/import", json!({ "overwrite": overwrite })).await;
            assert_eq!(import[format!("{key}_task_list")].as_array().unwrap().len(), 1, "{import}");
        }
        assert_eq!(any.gets("/tasks/templates").await["total"], 2);
        any.does(204, "DELETE", "/tasks/templates/a", Value::Null).await;
        any.does(404, "GET", "/tasks/templates/a", Value::Null).await;

        // As DM's page sends it.
        let mut form = task("c", &["s1"]);
        form["binlog_filter_rule_array"] = json!([{ "name": "r", "ignore_event": [] }]);
        let file = any.does(201, "POST", "/tasks/converters", json!({ "task": form })).await;
        assert_eq!(file["task"]["target_config"]["password"], "******");
        let back = json!({ "task_config_file": file["task_config_file"] });
        let back = any.does(201, "POST", "/tasks/converters", back).await;
        assert_eq!(back["task"]["table_migrate_rule"], task("c", &["s1"])["table_migrate_rule"]);
        any.does(400, "POST", "/tasks/converters", json!({})).await;

        let topology = json!({ "grafana_topology": { "host": "g", "port": 3000 } });
        let id = any.gets("/cluster/info").await["cluster_id"].clone();
        assert_eq!(any.does(200, "PUT", "/cluster/info", topology.clone()).await["topology"], topology);
        assert_eq!(any.gets("/cluster/info").await, json!({ "cluster_id": id, "topology": topology }));
        assert_ne!(id, 0);
        let masters = any.gets("/cluster/masters").await;
        assert_eq!(masters["data"].as_array().unwrap().iter().filter(|m| m["leader"] == true).count(), 1);
        assert_eq!(any.gets("/cluster/workers").await["data"][0]["bound_source_name"], "s1");
        any.does(409, "DELETE", "/cluster/workers/w1", Value::Null).await;
        any.does(404, "DELETE", "/cluster/workers/w9", Value::Null).await;
        any.does(404, "DELETE", "/cluster/masters/m9", Value::Null).await;
        worker.kill();
        cluster.wait_stage("w1", "offline").await;
        let left = any.gets("/tasks/t1/status").await;
        assert!(left["data"][0]["error_msg"].as_str().unwrap().contains("no dm-worker"), "{left}");
        any.does(204, "DELETE", "/cluster/workers/w1", Value::Null).await;
    }
    // A majority is gone: nobody can answer, and says so.
    let last = cluster.follower().await;
    for lost in (0..3).filter(|i| *i != last) {
        cluster.masters[lost].kill9();
    }
    let (status, answer) = cluster.masters[last].api("GET", "/sources", Value::Null).await;
    assert_eq!((status, &answer["error_code"]), (503, &json!(38043)), "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_api_is_there_when_it_is_asked_for() {
    let off = Cluster::start(1).await;
    let (status, answer) = off.masters[0].api("GET", "/sources", Value::Null).await;
    assert!(status == 404 && answer["error_msg"].as_str().unwrap().contains("--openapi"), "{answer}");
    assert!(off.masters[0].get("/api/v1/progress").await.unwrap().contains("\"leader\""));
    let on = Cluster::start_with(1, &["--openapi=true"]).await;
    let (status, document) = on.masters[0].api("GET", "/dm.json", Value::Null).await;
    assert_eq!((status, &document["openapi"]), (200, &json!("3.0.3")));
    let operations =
        document["paths"].as_object().unwrap().values().map(|item| item.as_object().unwrap().len());
    assert_eq!(operations.sum::<usize>() + 2, 43, "with the document itself and the page about it");
    let page = on.masters[0].get("/api/v1/docs").await.unwrap();
    assert!(
        page.contains("/api/v1/tasks/{task-name}/start")
            && !page.contains("http://")
            && !page.contains("https://")
    );
    assert_eq!(on.masters[0].api("GET", "/nowhere", Value::Null).await.0, 404);
    assert!(on.masters[0].get("/api/v1/progress").await.unwrap().contains("\"leader\""));
}

/// They are never shown, so that nobody can give them back.
#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_is_changed_keeps_the_certificates_of_its_target() {
    let cluster = Cluster::start_with(1, &["--openapi"]).await;
    let worker = FakeWorker::join(&cluster, "w1", 101).await;
    assert!(cluster.create_source(files::source("s1")).await.0);
    let security = dm_tests::Authority::new("of databases").unwrap().security(None, "");
    let file = files::task("t1", &["s1"])
        .replace("  user: root\n", &format!("  user: root\n  security: {security}\n"));
    assert!(cluster.start_task(file, &[]).await.result);
    let any = Anyone { cluster: &cluster, turn: Default::default() };
    any.does(200, "POST", "/tasks/t1/stop", Value::Null).await;
    let mut changed = any.gets("/tasks/t1").await;
    changed["source_config"]["incr_migrate_conf"]["repl_threads"] = json!(3);
    any.does(200, "PUT", "/tasks/t1", json!({ "task": changed })).await;
    any.does(200, "POST", "/tasks/t1/start", Value::Null).await;
    let config = worker.with(|s| s.assignment.sources[0].subtasks[0].config.clone());
    let target = dm_proto::config::TaskConfig::parse(&config).unwrap().subtasks.remove(0);
    assert!(target.syncer.worker_count == 3 && target.target.tls.is_some(), "{config}");
}
