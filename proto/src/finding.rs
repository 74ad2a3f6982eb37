//! Helpers for building findings.
use crate::{
    FindingKind,
    pb::{Finding, ProcessFacts, Severity},
};

const DAY_MS: u64 = 24 * 3600 * 1000;
/// A certificate that expires within this time causes a warning.
const EXPIRY_WARNING_MS: u64 = 30 * DAY_MS;
/// A certificate that expires within this time is critical.
const EXPIRY_CRITICAL_MS: u64 = 3 * DAY_MS;

impl Finding {
    /// Creates a finding with a summary of the problem and advice for the operator.
    pub fn with_advice(
        severity: Severity,
        kind: impl Into<String>,
        summary: String,
        advice: impl Into<String>,
    ) -> Self {
        Self {
            severity: severity.into(),
            kind: kind.into(),
            summary,
            advice: advice.into(),
            ..Self::default()
        }
    }
}

/// Returns a finding if a certificate in the chain of `owner` expires soon after `now_ms`.
pub fn certificate_expiry_finding(owner: &str, facts: &ProcessFacts, now_ms: u64) -> Option<Finding> {
    let left = facts.certificate_expires_ms.saturating_sub(now_ms);
    if facts.certificate_expires_ms == 0 || left >= EXPIRY_WARNING_MS {
        return None;
    }

    let when = match left {
        0 => "has expired".to_owned(),
        1..EXPIRY_CRITICAL_MS => format!("expires in {} h", left / 3_600_000),
        _ => format!("expires in {} days", left / DAY_MS),
    };
    let summary = match facts.expiring_issuer.as_str() {
        "" => format!("the certificate of {owner} {when}"),
        issuer => format!("the CA certificate `{issuer}` in the chain of {owner} {when}"),
    };

    Some(Finding::with_advice(
        if left < EXPIRY_CRITICAL_MS { Severity::Critical } else { Severity::Warning },
        FindingKind::CertificateExpires,
        summary,
        "New connections fail once the certificate has expired. Replace the certificate files; they \
         are reloaded without a restart.",
    ))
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
