//! Helpers for building findings.
use crate::pb::{Finding, Severity};

impl Finding {
    /// Creates a finding with a summary of the problem and advice for the operator.
    pub fn with_advice(
        severity: Severity,
        kind: impl Into<String>,
        summary: String,
        advice: impl Into<String>,
    ) -> Self {
        let (kind, advice) = (kind.into(), advice.into());
        Self { severity: severity.into(), kind, summary, advice, ..Self::default() }
    }
}

/// Returns true if `address`, a host or `host:port`, is a loopback address.
pub fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let is_loopback_ip = |host: &str| host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback());
    host == "localhost" || is_loopback_ip(host) || is_loopback_ip(address)
}

#[cfg(test)]
mod tests {
    use super::is_loopback;

    #[test]
    fn an_address_without_a_host_is_every_interface() {
        assert!(["127.0.0.1:1", "localhost:1", "localhost", "[::1]:1", "::1"].into_iter().all(is_loopback));
        assert!(![":8261", "0.0.0.0:1", "[::]:1", "10.0.0.1:1", "db1"].into_iter().any(is_loopback));
    }
}
