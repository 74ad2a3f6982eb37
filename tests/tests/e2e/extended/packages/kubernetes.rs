//! Tests the container image and the Kubernetes manifests without a real Kubernetes cluster. See
//! docs/reference/install.md.
use std::{fs, path::Path};

use dm_tests::{ChildProcess, Network, Program, Scratch, call_http, wait_until};
use rustix::process::Signal;
use serde_json::Value;

use super::{dist::Dist, image::Image, pod::Pod};
use crate::install::{
    EXPOSED_PORT_WARNING, PROGRAMS, TIMEOUT, VERSION,
    command::{assert_contains_all, run_shell},
    workspace_dir,
};

const DOMAIN: &str = "default.svc.cluster.local";

fn manifests() -> Vec<Value> {
    let files = fs::read_dir(workspace_dir().join("deploy/kubernetes")).unwrap();
    let texts = files.map(|file| fs::read_to_string(file.unwrap().path()).unwrap());
    let documents = texts.flat_map(|text| text.split("\n---\n").map(str::to_owned).collect::<Vec<_>>());
    documents.map(|document| serde_saphyr::from_str(&document).unwrap()).collect()
}

fn find_manifest(kind: &str, name: &str) -> Value {
    let found = manifests().into_iter().find(|o| o["kind"] == kind && o["metadata"]["name"] == name);
    found.unwrap_or_else(|| panic!("no {kind} {name}"))
}

#[tokio::test]
async fn the_manifests_are_valid_and_consistent() {
    let validate =
        "\"$(deploy/python-tool.sh kubernetes-validate)\" --strict -k 1.25 -k 1.37 deploy/kubernetes/*";
    let output = run_shell(&workspace_dir(), validate).await.unwrap();
    assert_eq!(output.matches(" passed for ").count(), 2 * manifests().len(), "{output}");
    for name in ["dm-master", "dm-worker"] {
        let set = &find_manifest("StatefulSet", name)["spec"];
        let labels = &set["template"]["metadata"]["labels"];
        let service = &find_manifest("Service", set["serviceName"].as_str().unwrap())["spec"];
        assert_eq!(&set["selector"]["matchLabels"], labels);
        assert_eq!(&service["selector"], labels);
        assert_eq!(&find_manifest("PodDisruptionBudget", name)["spec"]["selector"]["matchLabels"], labels);
        // The test below assumes that all pods start at once, and have DNS names before they are ready.
        assert_eq!(set["podManagementPolicy"], "Parallel");
        assert_eq!(
            (&service["clusterIP"], &service["publishNotReadyAddresses"]),
            (&"None".into(), &true.into())
        );
        assert_eq!(set["template"]["spec"]["containers"][0]["image"], Image::name());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_image_runs_the_pods_of_the_manifests() {
    let dist = Dist::from_env();
    let image = Image::load(&dist).await.unwrap();
    let root = image.mount_root().await.unwrap();
    let files = run_shell(&root, "find . -type f | sort; stat -c %u var/lib/raft-dm").await.unwrap();
    let expected =
        "./usr/bin/dm-master ./usr/bin/dm-worker ./usr/bin/dmctl ./usr/share/doc/raft-dm/copyright 65532";
    assert_eq!(files.split_whitespace().collect::<Vec<_>>().join(" "), expected);
    assert_eq!(image.setting("User").await.unwrap(), "65532:65532");
    for program in PROGRAMS {
        assert_contains_all(&image.run(&[program, "-V"]).await.unwrap(), &[VERSION]);
    }

    let scratch = Scratch::new("pods").unwrap();
    let dir = scratch.path();
    let network = Network::start(6, 0).await.unwrap();
    run_shell(dir, "mkdir raft-dm-key; openssl rand -hex 32 > raft-dm-key/secret.key").await.unwrap();
    run_shell(dir, "mkdir raft-dm-token; openssl rand -hex 32 > raft-dm-token/join.token").await.unwrap();
    let dns = start_name_server(&network, dir);
    let (masters, workers) =
        (find_manifest("StatefulSet", "dm-master"), find_manifest("StatefulSet", "dm-worker"));
    assert_eq!((&masters["spec"]["replicas"], &workers["spec"]["replicas"]), (&3.into(), &2.into()));
    let start = |set: &Value, n: usize, member: &str| {
        let name = format!("{}-{n}", set["metadata"]["name"].as_str().unwrap());
        Pod::start(set, &name, &root, dir, (&network, member)).unwrap()
    };

    // A master whose peers are neither running nor resolvable is live, but not ready.
    let mut pods = vec![start(&masters, 0, "m1"), start(&workers, 0, "m4"), start(&workers, 1, "m5")];
    publish_pod_names(&dns, dir, &pods).await;
    wait_until(TIMEOUT, "the first master to live", || pods[0].probe("livenessProbe")).await.unwrap();
    assert!(!pods[0].probe("readinessProbe").await.unwrap());
    pods.extend([start(&masters, 1, "m2"), start(&masters, 2, "m3")]);
    publish_pod_names(&dns, dir, &pods).await;
    wait_until_healthy(&pods).await;
    for (pod, keys) in [(&pods[0], &["master-addr", "peer-urls"][..]), (&pods[1], &["worker-addr"])] {
        let log = pod.log();
        let warnings =
            log.lines().filter(|line| line.contains("[WARN]") && line.contains(EXPOSED_PORT_WARNING));
        let warned: Vec<_> =
            warnings.filter_map(|line| line.split("[key=").nth(1)?.split(']').next()).collect();
        assert_eq!(warned, keys, "{log}");
        assert_contains_all(&log, &["[join_token=true]"]);
    }

    // A pod restarts with its volume at another address, and is then needed for the quorum.
    pods[0].running.kill9().unwrap();
    let ended = async || Ok(pods[0].probe("livenessProbe").await.is_err());
    wait_until(TIMEOUT, "the previous pod to exit", ended).await.unwrap();
    pods[0] = start(&masters, 0, "m6");
    publish_pod_names(&dns, dir, &pods).await;
    wait_until_healthy(&pods).await;
    pods.pop();
    wait_until_healthy(&pods).await;
}

/// Waits until all probes succeed, and every master lists both workers as free.
async fn wait_until_healthy(pods: &[Pod]) {
    for pod in pods {
        for probe in ["livenessProbe", "readinessProbe"] {
            wait_until(TIMEOUT, &format!("{probe} of {}", pod.name), || pod.probe(probe)).await.unwrap();
        }
    }
    for pod in pods.iter().filter(|pod| pod.name.starts_with("dm-master")) {
        wait_until(TIMEOUT, &format!("{} to list two workers", pod.name), async || {
            let address = format!("{}:8261", pod.address);
            let (_, members) = call_http(&address, "GET", "/apis/v1alpha1/members", &Value::Null).await?;
            Ok(members.to_string().matches("\"free\"").count() == 2)
        })
        .await
        .unwrap();
    }
}

/// Starts a DNS server that resolves only the hosts in the file `names` in `dir`.
fn start_name_server(network: &Network, dir: &Path) -> ChildProcess {
    let search = format!("{DOMAIN} svc.cluster.local cluster.local");
    let resolver = format!("nameserver {}\nsearch {search}\noptions ndots:5\n", network.host());
    fs::write(dir.join("resolv.conf"), resolver).unwrap();
    fs::write(dir.join("names"), "").unwrap();
    Program::new("/usr/sbin/dnsmasq")
        .args([
            "--no-daemon",
            "--conf-file=/dev/null",
            "--no-resolv",
            "--no-hosts",
            "--local=/#/",
            "--bind-interfaces",
        ])
        .arg(format!("--listen-address={}", network.host()))
        .arg(format!("--addn-hosts={}", dir.join("names").display()))
        .output_to(dir.join("dns.log"))
        .start()
        .unwrap()
}

/// Publishes the DNS names that a headless service would give to `pods`.
async fn publish_pod_names(dns: &ChildProcess, dir: &Path, pods: &[Pod]) {
    let line = |pod: &Pod| {
        let set = find_manifest("StatefulSet", pod.name.rsplit_once('-').unwrap().0);
        format!("{} {}.{}.{DOMAIN}\n", pod.address, pod.name, set["spec"]["serviceName"].as_str().unwrap())
    };
    // SIGHUP would terminate dnsmasq before it has finished starting.
    wait_until(TIMEOUT, "dnsmasq", async || Ok(fs::read_to_string(dir.join("dns.log"))?.contains("/names")))
        .await
        .unwrap();
    fs::write(dir.join("names"), pods.iter().map(line).collect::<String>()).unwrap();
    dns.signal(Signal::HUP).unwrap();
}
