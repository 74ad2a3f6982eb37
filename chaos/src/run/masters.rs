//! Clients of all masters.
use std::time::Duration;

use anyhow::Result;
use dm_net::Security;
use dm_proto::pb::master_client::MasterClient;
use tonic::transport::{Channel, Endpoint};

/// Clients of all masters, by their addresses, comma-separated; they connect when they are used.
pub fn clients(
    security: &Security,
    addresses: &str,
    patience: Duration,
) -> Result<Vec<MasterClient<Channel>>> {
    let client = |address: &str| {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
        let endpoint = endpoint.connect_timeout(Duration::from_secs(1)).timeout(patience);
        let channel = security.connect_lazy(endpoint);
        anyhow::Ok(MasterClient::new(channel))
    };
    addresses.split(',').map(client).collect()
}
