//! The members and database servers of the tested cluster, with their versions.
use std::{future::poll_fn, pin::Pin, time::Duration};

use anyhow::{Context as _, Result};
use dm_net::Security;
use dm_proto::pb::GetOverviewResponse;
use dm_tests::within;
use futures::future::join_all;
use mysql_async::{Conn, Opts, prelude::Queryable as _};
use serde::Serialize;
use tonic::{
    codegen::{Body as _, Service as _, http},
    transport::Endpoint,
};

const WORKER_TIMEOUT: Duration = Duration::from_secs(3);
const SERVER_TIMEOUT: Duration = Duration::from_secs(60);

/// A master, a worker or a database server.
#[derive(Debug, Serialize)]
pub(crate) struct Component {
    pub role: &'static str,
    pub name: String,
    pub address: String,
    /// `None` if the component has not reported it.
    pub version: Option<String>,
}

/// The tested cluster before the first fault.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Inventory {
    pub cluster_id: String,
    pub components: Vec<Component>,
}

impl Inventory {
    /// Lists the masters and workers of `overview`.
    pub(crate) async fn of_cluster(security: &Security, overview: &GetOverviewResponse) -> Self {
        let mut components = Vec::from_iter(overview.masters.iter().map(|master| Component {
            role: "master",
            name: master.name.clone(),
            address: master.address.clone(),
            version: Some(master.version.clone()).filter(|version| !version.is_empty()),
        }));
        let workers = overview.workers.iter().map(async |worker| {
            // Only the masters need to reach the workers, so a firewall may hide their versions from this host.
            let version =
                within(WORKER_TIMEOUT, &worker.name, query_worker_version(security, &worker.address));
            Component {
                role: "worker",
                name: worker.name.clone(),
                address: worker.address.clone(),
                version: version.await.ok(),
            }
        });
        components.extend(join_all(workers).await);
        Self { cluster_id: overview.cluster_id.clone(), components }
    }

    /// Connects to a database server, and adds it.
    pub(crate) async fn add_server(&mut self, role: &'static str, name: &str, opts: Opts) -> Result<()> {
        let address = format!("{}:{}", opts.ip_or_hostname(), opts.tcp_port());
        let query = async {
            let mut conn = Conn::new(opts).await?;
            let version = conn.query_first("SELECT VERSION()").await?;
            conn.disconnect().await?;
            anyhow::Ok(version)
        };
        let version = within(SERVER_TIMEOUT, format!("connect to the {role} at {address}"), query).await?;
        self.components.push(Component { role, name: name.to_owned(), address, version });
        Ok(())
    }
}

/// Reads the version from a worker's `/status`. The overview does not have it.
async fn query_worker_version(security: &Security, address: &str) -> Result<String> {
    let mut channel = security.connect_lazy(Endpoint::from_shared(format!("http://{address}"))?);
    poll_fn(|context| channel.poll_ready(context)).await?;
    let request = http::Request::get("/status").body(tonic::body::Body::empty())?;
    let mut body = channel.call(request).await?.into_body();

    let mut bytes = Vec::new();
    while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
        bytes.extend(frame?.into_data().unwrap_or_default());
    }
    let status: serde_json::Value = serde_json::from_slice(&bytes)?;
    Ok(status["version"].as_str().context("the status has no version")?.to_owned())
}
