//! A Kea DHCP server without network interfaces, whose leases are changed through its control socket.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Result, ensure};
use dm_tests::{ChildProcess, Database, Scratch, wait_until, within};
use mysql_async::prelude::Queryable;
use serde_json::{Value as Json, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::{net::UnixStream, process::Command};

use super::TIMEOUT;
use super::packages::{Packages, run};

const PASSWORD: &str = "lease-secret";
const FIRST_ADDRESS: u32 = Ipv4Addr::new(10, 0, 0, 1).to_bits();
/// The states of a lease.
const ASSIGNED: u32 = 0;
const DECLINED: u32 = 1;
/// The result code of a command whose lease does not exist.
const NOT_FOUND: u32 = 3;
/// The number of leases that are written before and after each operation.
const BATCH: usize = 30;
const LEASE_INTERVAL: Duration = Duration::from_millis(40);

/// Creates Kea's account, which then creates the schema and so is the definer of its triggers and routines.
pub(super) async fn install_schema(packages: &Packages, server: &Database) -> Result<()> {
    let create_user = format!("CREATE USER kea IDENTIFIED BY '{PASSWORD}'");
    server.run(&["CREATE DATABASE kea", &create_user, "GRANT ALL ON kea.* TO kea"]).await?;
    let script = std::fs::File::open(packages.root.join("usr/share/kea/scripts/mysql/dhcpdb_create.mysql"))?;
    let port = format!("--port={}", server.port());
    let args = ["--no-defaults", "--host=127.0.0.1", &port, "--user=kea", "kea"];
    run(Command::new("mariadb").args(args).env("MYSQL_PWD", PASSWORD).stdin(script)).await
}

pub(super) struct Kea {
    _process: ChildProcess,
    dir: Scratch,
    next_address: u32,
    /// The acknowledged state of each lease, by address.
    leases: BTreeMap<u32, u32>,
}

impl Kea {
    pub(super) fn start(packages: &Packages, database_port: u16) -> Result<Self> {
        let dir = Scratch::new("kea")?;
        let config = json!({"Dhcp4": {
            "interfaces-config": {"interfaces": []},
            "control-socket": {"socket-type": "unix", "socket-name": dir.path().join("socket")},
            "lease-database": {
                "type": "mysql", "name": "kea", "user": "kea", "password": PASSWORD,
                "host": "127.0.0.1", "port": database_port,
                // By default, Kea exits when it loses its connection.
                "max-reconnect-tries": 10_000, "reconnect-wait-time": 100,
            },
            "hooks-libraries": [{"library": packages.libraries.join("kea/hooks/libdhcp_lease_cmds.so")}],
            "subnet4": [{"id": 1, "subnet": "10.0.0.0/8"}],
            "loggers": [{"name": "kea-dhcp4", "severity": "WARN", "output_options": [{"output": "stdout"}]}],
        }});
        let file = dir.path().join("kea.json");
        std::fs::write(&file, config.to_string())?;
        let program = packages.program("kea-dhcp4").arg("-c").arg(file).output_to(dir.path().join("kea.log"));
        let process =
            program.env("KEA_PIDFILE_DIR", dir.path()).env("KEA_LOCKFILE_DIR", dir.path()).start()?;
        Ok(Self { _process: process, dir, next_address: FIRST_ADDRESS, leases: BTreeMap::new() })
    }

    async fn send(&self, request: &Json) -> Result<Json> {
        let mut socket = UnixStream::connect(self.dir.path().join("socket")).await?;
        socket.write_all(request.to_string().as_bytes()).await?;
        let mut response = Vec::new();
        within(TIMEOUT, "Kea's response", socket.read_to_end(&mut response)).await?;
        Ok(serde_json::from_slice(&response)?)
    }

    /// Repeats a command until Kea acknowledges it. A failed attempt may have committed.
    async fn execute(&self, command: &str, arguments: Json) -> Result<()> {
        let (request, attempts) = (json!({"command": command, "arguments": arguments}), Cell::new(0));
        wait_until(TIMEOUT, &request.to_string(), async || {
            let is_retry = attempts.replace(attempts.get() + 1) > 0;
            let response = self.send(&request).await?;
            ensure!(response["result"] == 0 || (is_retry && response["result"] == NOT_FOUND), "{response}");
            Ok(true)
        })
        .await
    }

    async fn put_lease(&mut self, address: u32, state: u32) -> Result<()> {
        let lease = json!({
            "ip-address": Ipv4Addr::from(address), "hw-address": "02:00:00:00:00:01", "state": state,
            "user-context": {"ISC": {"client-classes": ["office"]}},
            // Updating a lost lease must fail, and not create the lease again.
            "force-create": !self.leases.contains_key(&address),
        });
        self.execute("lease4-update", lease).await?;
        self.leases.insert(address, state);
        Ok(())
    }

    /// Adds leases, and declines or deletes some of them, so that all three triggers of the table fire.
    async fn write_batch(&mut self) -> Result<()> {
        let mut pace = tokio::time::interval(LEASE_INTERVAL);
        for _ in 0..BATCH {
            pace.tick().await;
            let address = self.next_address;
            self.next_address += 1;
            self.put_lease(address, ASSIGNED).await?;
            match (address - FIRST_ADDRESS) % 5 {
                3 => self.put_lease(address - 3, DECLINED).await?,
                4 => {
                    self.execute("lease4-del", json!({"ip-address": Ipv4Addr::from(address - 3)})).await?;
                    self.leases.remove(&(address - 3));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Changes leases before, during and after `operation`.
    pub(super) async fn write_during(&mut self, operation: impl Future<Output = Result<()>>) -> Result<()> {
        self.write_batch().await?;
        let is_done = Cell::new(false);
        let write = async {
            while !is_done.get() {
                self.write_batch().await?;
            }
            self.write_batch().await
        };
        tokio::try_join!(write, async { operation.await.map(|()| is_done.set(true)) })?;
        println!("Kea has acknowledged {} leases.", self.next_address - FIRST_ADDRESS);
        Ok(())
    }

    /// Fails unless `server` has exactly the acknowledged leases, and the triggers have counted each of them once.
    pub(super) async fn assert_leases_on(&self, server: &Database) -> Result<()> {
        let mut conn = server.conn().await?;
        let stored: Vec<(u32, u32)> = conn.query("SELECT address, state FROM kea.lease4").await?;
        let stored = BTreeMap::from_iter(stored);
        ensure!(
            stored == self.leases,
            "the leases differ: {} stored, {} acknowledged",
            stored.len(),
            self.leases.len()
        );
        let expected =
            [ASSIGNED, DECLINED].map(|state| stored.values().filter(|found| **found == state).count());
        let by_state: Vec<usize> = conn.query("SELECT leases FROM kea.lease4_stat ORDER BY state").await?;
        ensure!(by_state == expected, "lease4_stat has {by_state:?} instead of {expected:?}");
        let by_class: Vec<usize> = conn.query("SELECT leases FROM kea.lease4_stat_by_client_class").await?;
        ensure!(
            by_class == expected[..1],
            "lease4_stat_by_client_class has {by_class:?} instead of {}",
            expected[0]
        );
        Ok(())
    }
}
