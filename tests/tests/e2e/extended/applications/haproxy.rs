//! HAProxy with the configuration of `docs/guides/proxies.md`, and the test of its sample hook.

use anyhow::{Result, ensure};
use dm_tests::{
    ChildProcess, Database, DatabaseOptions, Program, Scratch, Server, free_port, start_source_and_target,
    wait_until, within,
};
use mysql_async::{Conn, OptsBuilder, prelude::Queryable};
use tokio::{net::UnixStream, process::Command};

use super::packages::{Packages, repository_file, run};
use super::{SOURCE, TIMEOUT};

pub(super) const HOOK: &str = "deploy/hooks/haproxy.sh";

pub(super) struct HaProxy {
    pub port: u16,
    program: Program,
    process: Option<ChildProcess>,
    dir: Scratch,
}

impl HaProxy {
    pub(super) async fn start(packages: &Packages, source: &Database, target: &Database) -> Result<Self> {
        let (dir, port) = (Scratch::new("haproxy")?, free_port());
        let (path, source, target) = (dir.path().display(), source.port(), target.port());
        let config = format!(
            "global
                maxconn 100
                stats socket {path}/socket mode 600 level admin
                server-state-file {path}/state
            defaults
                mode tcp
                timeout connect 3s
                timeout client 8h
                timeout server 8h
                load-server-state-from-file global
            listen {SOURCE}
                bind 127.0.0.1:{port}
                server 127.0.0.1:{source} 127.0.0.1:{source}
                server 127.0.0.1:{target} 127.0.0.1:{target} disabled\n"
        );
        let file = dir.path().join("haproxy.cfg");
        std::fs::write(&file, config)?;
        let program =
            packages.program("haproxy").arg("-f").arg(file).output_to(dir.path().join("haproxy.log"));
        let mut proxy = Self { port, program, process: None, dir };
        proxy.restart().await?;
        Ok(proxy)
    }

    pub(super) async fn restart(&mut self) -> Result<()> {
        drop(self.process.take());
        self.process = Some(self.program.start()?);
        wait_until(TIMEOUT, "HAProxy to listen", async || {
            UnixStream::connect(self.dir.path().join("socket")).await?;
            tokio::net::TcpStream::connect(("127.0.0.1", self.port)).await?;
            Ok(true)
        })
        .await
    }

    /// Returns the environment that points the sample hook to this proxy.
    pub(super) fn hook_settings(&self) -> Vec<(String, String)> {
        let setting = |name: &str, file| (name.to_owned(), self.dir.path().join(file).display().to_string());
        vec![setting("HAPROXY_SOCKETS", "socket"), setting("HAPROXY_STATE_FILE", "state")]
    }

    /// Connects through the proxy with the administrator's account, which is the same on all test servers.
    async fn connect(&self, server: &Database) -> Result<Conn> {
        let options = OptsBuilder::from_opts(server.opts()).tcp_port(self.port).prefer_socket(false);
        within(TIMEOUT, "a connection through HAProxy", Conn::new(options)).await
    }

    /// Connects twice, because HAProxy would alternate between two enabled servers.
    pub(super) async fn assert_leads_to(&self, server: &Database) -> Result<()> {
        for _ in 0..2 {
            let port: Option<u16> = self.connect(server).await?.query_first("SELECT @@port").await?;
            ensure!(port == Some(server.port()), "HAProxy leads to {port:?} instead of {}", server.port());
        }
        Ok(())
    }

    fn hook(&self, event: &str, old: &Database, new: &Database) -> Result<Command> {
        let mut command = Command::new(repository_file(HOOK)?);
        command.arg(event).envs(self.hook_settings()).env("RAFT_DM_SOURCE", SOURCE);
        for (side, server) in [("OLD", old), ("NEW", new)] {
            command.env(format!("RAFT_DM_{side}_HOST"), "127.0.0.1");
            command.env(format!("RAFT_DM_{side}_PORT"), server.port().to_string());
        }
        Ok(command)
    }
}

#[tokio::test]
async fn hook_is_idempotent_and_survives_restarts() -> Result<()> {
    let spec = (Server::MariaDb, DatabaseOptions::default());
    let (source, target) = Box::pin(start_source_and_target(spec.clone(), spec)).await?;
    let mut proxy = HaProxy::start(&Packages::unpack().await?, &source, &target).await?;
    let mut session = proxy.connect(&source).await?;
    for (name, value, message) in [
        ("RAFT_DM_NEW_HOST", "unlisted", "No such server"),
        ("RAFT_DM_NEW_HOST", "a; help", "not a valid name"),
        ("HAPROXY_SOCKETS", &proxy.dir.path().join("absent").display().to_string(), "no response"),
    ] {
        let outcome = run(proxy.hook("stop-writes", &source, &target)?.env(name, value)).await;
        ensure!(format!("{outcome:?}").contains(message), "{name}={value}: {outcome:?}");
        session.ping().await?;
    }
    run(&mut proxy.hook("stop-writes", &source, &target)?).await?;
    ensure!(session.ping().await.is_err(), "the hook left a session open");

    for (old, new) in [(&source, &target), (&target, &source)] {
        for (event, expected) in
            [("stop-writes", None), ("resume-writes", Some(old)), ("switched", Some(new))]
        {
            for restarts in [false, true, true] {
                run(&mut proxy.hook(event, old, new)?).await?;
                if restarts {
                    proxy.restart().await?;
                }
                match expected {
                    Some(server) => proxy.assert_leads_to(server).await?,
                    None => ensure!(proxy.connect(old).await.is_err(), "HAProxy still reaches a server"),
                }
            }
        }
    }
    Ok(())
}
