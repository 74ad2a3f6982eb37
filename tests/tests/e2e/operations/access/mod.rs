//! Users and hosts come and go in a running cluster of `dmctl cluster init`.

mod grants;
mod revocations;

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{ChildProcess, Program, Scratch, bin_dir, free_port, wait_until};

use super::{TIMEOUT, cluster_files::shell};
use crate::install::command::assert_contains_all;

const MASTER: &str = "dm-master";
const WORKER: &str = "dm-worker";
/// `install HOST...` copies the hosts' files to `etc`. Like `tar`, it overwrites each file in place.
const FUNCTIONS: &str = r#"install() {
    for host; do
        mkdir -p etc/$host
        for file in cluster/hosts/$host/*; do
            sed "s#/etc/raft-dm#$PWD/etc/$host#; s#/var/lib/raft-dm#$PWD/data/$host#; s#\[::\]#$host#" $file > etc/$host/${file##*/}
        done
    done
}"#;

/// An operator's directory, and the processes of its hosts.
struct Site {
    processes: BTreeMap<(&'static str, &'static str), ChildProcess>,
    client_port: u16,
    peer_port: u16,
    worker_port: u16,
    // Declared last, so that the processes are killed before the directory is removed.
    scratch: Scratch,
}

impl Site {
    /// Creates the files of `hosts`, runs the script `prepare`, installs the files, and starts a master on each host.
    async fn start(hosts: &[&'static str], prepare: &str) -> Result<Self> {
        let [client_port, peer_port, worker_port] = [(); 3].map(|()| free_port());
        let scratch = Scratch::new("access")?;
        let mut site = Self { processes: BTreeMap::new(), client_port, peer_port, worker_port, scratch };
        let init = format!(
            "dmctl cluster init {}
             sed -i 's/:8261/:{client_port}/g; s/:8291/:{peer_port}/g; s/:8262/:{worker_port}/g' cluster/*/*/*.toml
             {prepare}
             install $(ls cluster/hosts)",
            hosts.join(" ")
        );
        site.run(&init).await?;
        for host in hosts {
            site.start_program(host, MASTER, &[])?;
        }
        Ok(site)
    }

    fn dir(&self) -> &Path {
        self.scratch.path()
    }

    fn start_program(&mut self, host: &'static str, program: &'static str, flags: &[String]) -> Result<()> {
        let process = Program::new(bin_dir()?.join(program))
            .arg("--config")
            .arg(self.dir().join(format!("etc/{host}/{program}.toml")))
            .args(flags)
            .output_to(self.dir().join(format!("{host}-{program}.log")))
            .start()?;
        self.processes.insert((host, program), process);
        Ok(())
    }

    fn kill(&mut self, host: &'static str, program: &'static str) -> Result<()> {
        self.processes.remove(&(host, program)).context("the program is not running")?.kill9()
    }

    /// Runs a script as the user `admin`.
    async fn run(&self, script: &str) -> Result<String> {
        shell(self.dir(), &format!("{FUNCTIONS}\n{script}")).await
    }

    async fn assert_prints(&self, script: &str, parts: &[&str]) -> Result<()> {
        assert_contains_all(&self.run(script).await?, parts);
        Ok(())
    }

    async fn assert_fails(&self, command: &str, parts: &[&str]) -> Result<()> {
        self.assert_prints(&format!("if {command}; then echo 'no error'; exit 1; fi"), parts).await
    }

    /// Repeats a script until it succeeds and prints `text`.
    async fn wait_for(&self, script: &str, text: &str) -> Result<()> {
        wait_until(TIMEOUT, &format!("`{script}` to print `{text}`"), async || {
            let output = self.run(script).await?;
            ensure!(output.contains(text), "{output}");
            Ok(true)
        })
        .await
    }

    /// Waits until the leader knows `count` workers, and all members work.
    async fn wait_ready(&self, count: usize) -> Result<()> {
        self.wait_for("dmctl list-member --worker | grep -c '\"free\"'", &count.to_string()).await?;
        self.run("dmctl cluster status --wait").await.map(drop)
    }

    /// Opens a connection with the certificate `holder`, and returns the client, which exits when the server closes it.
    async fn open_connection(&self, holder: &str, host: &str, port: u16) -> Result<ChildProcess> {
        let request = self.dir().join("request");
        fs::write(&request, "GET /status HTTP/1.1\r\nHost: x\r\n\r\n")?;
        let output = self.dir().join(format!("connection-{}", free_port()));
        let script = format!(
            "cd {}; exec openssl s_client -quiet -connect {host}:{port} -cert {holder}.pem -key {holder}.key < request",
            self.dir().display()
        );
        let client = Program::new("bash").args(["-c", &script]).output_to(&output).start()?;
        // After a response, the server would keep the connection for longer than any test waits.
        wait_until(TIMEOUT, "a response", async || Ok(fs::read_to_string(&output)?.contains("200 OK")))
            .await?;
        Ok(client)
    }
}

/// Returns a command that requests `path` with the files `{holder}.pem` and `{holder}.key`, and prints the response with
/// its headers. A path with a dot is a gRPC method, and gets no message, because curl fails if a server
/// responds before it has read the body.
fn request(holder: &str, host: &str, port: u16, path: &str) -> String {
    let grpc = "-H content-type:application/grpc -X POST";
    format!(
        "curl -sSi --noproxy '*' --cacert cluster/ca.pem --cert {holder}.pem --key {holder}.key {} https://{host}:{port}{path}",
        if path.contains('.') { grpc } else { "" }
    )
}
