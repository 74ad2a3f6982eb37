//! The startup log lines of a master or worker: its ports, its data directory, and warnings about unprotected
//! ports.
use std::{net::SocketAddr, path::Path, time::Duration};

use dm_proto::config::JoinTokenConfig;
use tokio::{net::lookup_host, time::timeout};
use tracing::{info, warn};

/// Keeps a slow DNS server from delaying startup.
const DNS_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// A port of the process.
#[derive(Clone, Copy, Debug)]
pub struct Port<'a> {
    /// The configuration key that sets the address.
    pub key: &'static str,
    /// The clients of the port, to complete "listening for ...".
    pub serves: &'static str,
    /// What an attacker can do without TLS or a join token, to complete "anyone who can reach the port ...".
    pub risk: &'static str,
    /// The `host:port` to listen on.
    pub address: &'a str,
    /// The `host:port` that clients connect to.
    pub advertised: &'a str,
}

/// How the ports authenticate their clients.
#[derive(Clone, Copy, Debug)]
pub struct Protection<'a> {
    /// Whether TLS is configured.
    pub tls: bool,
    pub join_token: Option<&'a JoinTokenConfig>,
}

impl Port<'_> {
    /// Logs the port, and warns if other machines can reach it without TLS.
    pub async fn announce(self, Protection { tls, join_token }: Protection<'_>) {
        let Self { key, serves, risk, address, advertised } = self;
        info!(
            key,
            address,
            advertised,
            tls,
            join_token = !tls && join_token.is_some(),
            "listening for {serves}"
        );

        if tls && join_token.is_some() {
            warn!(
                key,
                "join-token-path has no effect with TLS: clients are authenticated by their certificates"
            );
        }
        if tls || is_loopback(address).await {
            return;
        }

        let advice = match join_token.map(|token| token.optional) {
            None => format!(
                "anyone who can reach the port {risk}. Set join-token-path, or ssl-ca, ssl-cert and \
                 ssl-key, on all masters and workers, or restrict the port with a firewall"
            ),
            Some(true) => format!(
                "anyone who can reach the port {risk}. Remove join-token-optional once all masters and \
                 workers have the token"
            ),
            Some(false) => {
                "the join token prevents unauthorised changes, but anyone who can read the traffic sees the \
             database passwords. Set ssl-ca, ssl-cert and ssl-key to encrypt it"
                    .to_owned()
            }
        };
        warn!(key, address, "listening beyond this machine without TLS: {advice}");
    }
}

/// Logs the absolute path of the data directory.
pub fn log_data_dir(dir: &Path) {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    info!(path = %dir.display(), "data directory");
}

/// Warns that an empty `data-dir` has selected the default directory, which depends on the working directory. Refusing to
/// start would break installations that already keep their data there.
pub fn warn_of_empty_data_dir(dir: &Path) {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    warn!(path = %dir.display(), "`data-dir` is empty, so the default directory is used; set `data-dir` to this path or remove the setting");
}

/// Returns whether `address` resolves only to loopback addresses. Returns `false` if the lookup fails.
async fn is_loopback(address: &str) -> bool {
    let Ok(Ok(mut found)) = timeout(DNS_LOOKUP_TIMEOUT, lookup_host(address)).await else { return false };
    found.all(|address: SocketAddr| address.ip().to_canonical().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn loopback_addresses_are_recognised() {
        for address in ["127.0.0.1:1", "127.8.0.1:1", "[::1]:1", "[::ffff:127.0.0.1]:1", "localhost:1"] {
            assert!(is_loopback(address).await, "{address}");
        }
        for address in ["0.0.0.0:1", "[::]:1", "10.0.0.1:1", "no port"] {
            assert!(!is_loopback(address).await, "{address}");
        }
    }
}
