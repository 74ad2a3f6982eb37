//! What a refused caller, and the log, are told.
use dm_proto::error::{Code, Error};
use tonic::Status;
use tracing::{info, warn};

use crate::throttle::{host_of, is_due};

/// Logs that a caller is refused, and gives that as a gRPC status. The codes differ because programs try again after `Unauthenticated`,
/// perhaps with another certificate, or at a master that has their token by then.
pub fn refusal(from: &str, error: &Error) -> Status {
    if !error.is(Code::JoinTokenRefused) {
        info!(%from, %error, "a request was refused");
    } else if is_due(host_of(from), "lacks the token") {
        warn!(%from, %error, "a request was refused");
    }
    match error.is(Code::RoleTooLow) {
        true => Status::permission_denied(error.to_string()),
        false => Status::unauthenticated(error.to_string()),
    }
}
