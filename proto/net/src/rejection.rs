//! Reports a rejected request to the caller and to the log.
use dm_proto::error::{Code, Error};
use tonic::Status;
use tracing::{info, warn};

use crate::log_throttle::{host_of, should_log};

/// Logs a rejected request and returns its gRPC status: `PermissionDenied` if the role is too low, otherwise
/// `Unauthenticated`. Clients retry the latter, because a certificate or token may change in the meantime.
pub fn reject_request(from: &str, error: &Error) -> Status {
    // A member with a wrong token or a revoked key retries several times per second.
    if !error.is(Code::JoinTokenRefused) && !error.is(Code::KeyRevoked) {
        info!(%from, %error, "rejected a request");
    } else if should_log(host_of(from), "has invalid credentials") {
        warn!(%from, %error, "rejected a request");
    }

    if error.is(Code::RoleTooLow) {
        Status::permission_denied(error.to_string())
    } else {
        Status::unauthenticated(error.to_string())
    }
}
