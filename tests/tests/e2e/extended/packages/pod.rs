//! One pod of a StatefulSet, run as a kubelet would run it.
use std::{
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use dm_tests::{ChildProcess, Network, send_http};
use serde_json::Value;

use crate::install::command::isolated_program;

pub struct Pod {
    pub name: String,
    pub address: Ipv4Addr,
    pub running: ChildProcess,
    container: Value,
    log: PathBuf,
}

impl Pod {
    /// Starts the pod `name` of the StatefulSet `set` on the network member `at`, with the image in `root`
    /// mounted read-only. `dir` holds `resolv.conf` and a directory for each secret, and receives the
    /// volumes.
    pub fn start(set: &Value, name: &str, root: &Path, dir: &Path, at: (&Network, &str)) -> Result<Self> {
        let spec = &set["spec"]["template"]["spec"];
        let container = spec["containers"][0].clone();
        let (user, group) = (&spec["securityContext"]["runAsUser"], &spec["securityContext"]["runAsGroup"]);
        let pod_dir = dir.join(name);
        for subdir in ["root", "new"] {
            fs::create_dir_all(pod_dir.join(subdir))?;
        }

        let mut script = format!(
            "cd '{}'; mount -t tmpfs tmpfs new; mkdir -p new/upper/{{dev,etc,proc}} new/work
             cp ../resolv.conf new/upper/etc
             mount -t overlay overlay -o 'lowerdir={},upperdir=new/upper,workdir=new/work' root
             mount -t proc proc root/proc; mount --bind /dev root/dev\n",
            pod_dir.display(),
            root.display()
        );
        for mount in array_or_empty(&container["volumeMounts"]) {
            let (volume, path) = (required_str(&mount["name"])?, required_str(&mount["mountPath"])?);
            let secret =
                array_or_empty(&spec["volumes"]).iter().find(|v| v["name"] == volume).map(|v| &v["secret"]);
            // Like `fsGroup`, change the volume's group and leave root as its owner.
            script += &match secret {
                Some(secret) => {
                    let mode = secret["defaultMode"].as_u64().context("a mode")?;
                    format!(
                        "cp -rT ../{} {volume}; chmod {mode:o} {volume}/*\n",
                        required_str(&secret["secretName"])?
                    )
                }
                None => format!("mkdir -p {volume}/lost+found; chmod 2775 {volume}\n"),
            };
            let fs_group = &spec["securityContext"]["fsGroup"];
            script += &format!(
                "chgrp -R {fs_group} {volume}; mkdir -p root{path}; mount --bind {volume} root{path}\n"
            );
        }
        script += &format!(
            "mount -o remount,bind,ro root; exec unshare --root root --wd /var/lib/raft-dm -S {user} -G {group} \"$@\""
        );

        let mut command: Vec<String> = serde_json::from_value(container["command"].clone())?;
        for variable in array_or_empty(&container["env"]) {
            let value = match variable["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.name" {
                true => name,
                false => required_str(&variable["value"])?,
            };
            let placeholder = format!("$({})", required_str(&variable["name"])?);
            command.iter_mut().for_each(|word| *word = word.replace(&placeholder, value));
        }
        let (network, member) = at;
        let log = pod_dir.join("log");
        // Keep the shell as PID 1. The kernel kills the pod together with it, and a change of user would
        // disable that.
        let running = isolated_program(network, member)?
            .args(["bash", "-ec", &format!("({script}); exit"), "bash"])
            .args(command)
            .output_to(&log)
            .start()?;
        Ok(Self { name: name.to_owned(), address: network.address(member)?, running, container, log })
    }

    /// Returns whether `probe` (`livenessProbe` or `readinessProbe`) succeeds.
    pub async fn probe(&self, probe: &str) -> Result<bool> {
        let get = &self.container[probe]["httpGet"];
        let port = array_or_empty(&self.container["ports"]).iter().find(|port| port["name"] == get["port"]);
        let address = format!("{}:{}", self.address, port.context("the port of the probe")?["containerPort"]);
        let response = send_http(
            &address,
            "GET",
            required_str(&get["path"])?,
            &format!("Host: {address}"),
            &Value::Null,
        )
        .await;
        Ok(response.with_context(|| self.log())?.0 == 200)
    }

    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }
}

fn array_or_empty(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn required_str(value: &Value) -> Result<&str> {
    value.as_str().with_context(|| format!("{value} is not a string"))
}
