//! Clients of all masters.
use std::time::Duration;

use anyhow::Result;
use dm_net::Security;
use dm_proto::pb::master_client::MasterClient;
use tonic::transport::{Channel, Endpoint};

/// Returns a client for each of the comma-separated master `addresses`. The clients connect on first use.
pub(crate) fn clients(
    security: &Security,
    addresses: &str,
    timeout: Duration,
) -> Result<Vec<MasterClient<Channel>>> {
    let client = |address: &str| {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
        let endpoint = endpoint.connect_timeout(Duration::from_secs(1)).timeout(timeout);
        let channel = security.connect_lazy(endpoint);
        anyhow::Ok(MasterClient::new(channel))
    };
    addresses.split(',').map(client).collect()
}
