//! The diagnostic information that a master or worker reports about itself.
use std::time::{Duration, SystemTime};

use dm_proto::pb::ProcessFacts;

use crate::Security;

/// Returns the version, clock, listen address, certificate status and access rules of this process. `has_secret_key` is
/// left false for a master to set.
pub fn process_facts(security: &Security, listen: &str) -> ProcessFacts {
    let ms = |since_1970: Duration| u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX);
    let certificate = security.certificate_status();

    ProcessFacts {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        now_ms: ms(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()),
        listen: listen.to_owned(),
        certificate_expires_ms: certificate.map_or(0, |certificate| ms(certificate.expires)),
        certificate_stale: certificate.is_some_and(|certificate| certificate.stale),
        has_secret_key: false,
        access: security.access_facts(),
        expiring_issuer: security
            .tls_context()
            .and_then(|tls| tls.expiring_issuer.clone())
            .unwrap_or_default(),
    }
}
