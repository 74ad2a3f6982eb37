//! What a master or worker says at its start: its ports, its data, and whether strangers can reach it.
use std::{net::SocketAddr, path::Path, time::Duration};

use dm_proto::config::JoinTokenConfig;
use tokio::{net::lookup_host, time::timeout};
use tracing::{info, warn};

/// The start does not wait longer for a name server.
const LOOKUP: Duration = Duration::from_secs(5);

/// A port of the process.
#[derive(Clone, Copy, Debug)]
pub struct Port<'a> {
    /// The key of the configuration that sets it.
    pub key: &'static str,
    /// Who comes there.
    pub serves: &'static str,
    /// What a stranger who reaches it can do where there is neither TLS nor a join token.
    pub risk: &'static str,
    /// `host:port` that is listened on.
    pub address: &'a str,
    /// `host:port` by which others reach it.
    pub advertised: &'a str,
}

/// What keeps strangers from the ports.
#[derive(Clone, Copy, Debug)]
pub struct Protection<'a> {
    /// The program has certificates.
    pub tls: bool,
    /// Its join token.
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
            warn!(key, "join-token-path has no effect with TLS: certificates decide who is let in");
        }
        if tls || is_loopback(address).await {
            return;
        }
        let what = match join_token.map(|token| token.optional) {
            None => format!(
                "whoever reaches the port {risk}. Set join-token-path, or ssl-ca, ssl-cert and ssl-key, on all masters and workers, or \
                 close the port to others with a firewall"
            ),
            Some(true) => format!(
                "whoever reaches the port {risk}. Remove join-token-optional once all masters and workers have the token"
            ),
            Some(false) => "the join token keeps strangers from acting, but whoever can read the traffic sees the passwords of the \
                            databases. Only ssl-ca, ssl-cert and ssl-key encrypt it"
                .to_owned(),
        };
        warn!(key, address, "listening beyond this machine without TLS: {what}");
    }
}

/// Logs where the data is, as a path that does not depend on the working directory.
pub fn announce_data(dir: &Path) {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    info!(path = %dir.display(), "data directory");
}

/// Warns that an empty `data-dir` has selected the default directory, which depends on the working directory. Refusing to
/// start would break installations that already keep their data there.
pub fn warn_of_empty_data_dir(dir: &Path) {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    warn!(path = %dir.display(), "`data-dir` is empty, so the default directory is used; set `data-dir` to this path or remove the setting");
}

/// A name that can't be resolved counts as reachable.
async fn is_loopback(address: &str) -> bool {
    let Ok(Ok(mut found)) = timeout(LOOKUP, lookup_host(address)).await else { return false };
    found.all(|address: SocketAddr| address.ip().to_canonical().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_loopback_addresses_stay_on_this_machine() {
        for address in ["127.0.0.1:1", "127.8.0.1:1", "[::1]:1", "[::ffff:127.0.0.1]:1", "localhost:1"] {
            assert!(is_loopback(address).await, "{address}");
        }
        for address in ["0.0.0.0:1", "[::]:1", "10.0.0.1:1", "no port"] {
            assert!(!is_loopback(address).await, "{address}");
        }
    }
}
