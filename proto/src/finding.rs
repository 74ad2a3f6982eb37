//! Making findings.
use crate::pb::{Finding, Severity};

impl Finding {
    /// What is wrong, and what to do.
    pub fn advising(
        severity: Severity,
        kind: impl Into<String>,
        summary: String,
        advice: impl Into<String>,
    ) -> Self {
        let (kind, advice) = (kind.into(), advice.into());
        Self { severity: severity.into(), kind, summary, advice, ..Self::default() }
    }
}

/// Whether connections to `host` or `host:port` stay on one machine.
pub fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let is = |host: &str| host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback());
    host == "localhost" || is(host) || is(address)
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
