//! Inspects the causes of a connection error.
use std::{error::Error, io};

/// Formats an error and all its causes, separated by colons.
pub fn format_error_chain(error: &dyn Error) -> String {
    match error.source() {
        Some(source) => format!("{error}: {}", format_error_chain(source)),
        None => error.to_string(),
    }
}

/// Returns whether the host refused the connection, which shows that no process listens at the address.
pub fn is_connection_refused(error: &(dyn Error + 'static)) -> bool {
    let io = error.downcast_ref::<io::Error>();
    io.is_some_and(|io| io.kind() == io::ErrorKind::ConnectionRefused)
        || error.source().is_some_and(is_connection_refused)
}

/// Returns whether the TLS or join token handshake has failed, which shows that a process listens at the address.
pub fn is_handshake_failure(error: &(dyn Error + 'static)) -> bool {
    use io::ErrorKind::{InvalidData, PermissionDenied, UnexpectedEof};
    // A local firewall causes `PermissionDenied` too, but with an error number.
    let io = error.downcast_ref::<io::Error>().filter(|io| io.raw_os_error().is_none());
    io.is_some_and(|io| matches!(io.kind(), InvalidData | PermissionDenied | UnexpectedEof))
        || error.source().is_some_and(is_handshake_failure)
}
