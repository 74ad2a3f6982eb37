//! The connection from the leader to a worker.
use std::time::Duration;

use dm_net::{Security, format_error_chain, is_connection_refused, is_handshake_failure};
use tonic::transport::{Channel, Endpoint};

/// Why the leader cannot connect to a worker. The sources of a process that has exited fail over sooner.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The host refused the connection, so the process has exited.
    #[error("connection refused by {0}")]
    Refused(String),
    /// A process listens at the address, but the TLS or join token handshake has failed.
    #[error("{0}")]
    Handshake(String),
    /// The host did not respond or has no route. The process may still be running.
    #[error("cannot connect to {address}: {reason}")]
    Unreachable {
        /// Address dialled.
        address: String,
        /// Text of the error.
        reason: String,
    },
}

/// Opens a gRPC channel to the worker at `address` within `connect_timeout`.
pub async fn dial(
    security: &Security,
    address: &str,
    connect_timeout: Duration,
) -> Result<Channel, DialError> {
    let unreachable = |reason: String| DialError::Unreachable { address: address.to_owned(), reason };
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|e| unreachable(e.to_string()))?
        .connect_timeout(connect_timeout)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(Duration::from_secs(5))
        .keep_alive_timeout(Duration::from_secs(5))
        .keep_alive_while_idle(true);

    match tokio::time::timeout(connect_timeout, security.connect(endpoint)).await {
        Err(_) => Err(unreachable(format!("timed out after {} ms", connect_timeout.as_millis()))),
        Ok(Ok(channel)) => Ok(channel),
        Ok(Err(error)) if is_connection_refused(&error) => Err(DialError::Refused(address.to_owned())),
        Ok(Err(error)) if is_handshake_failure(&error) => {
            Err(DialError::Handshake(format!("cannot connect to {address}: {}", format_error_chain(&error))))
        }
        Ok(Err(error)) => Err(unreachable(format_error_chain(&error))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_refused_connection_differs_from_an_unreachable_host() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        drop(listener);
        let refused = dial(&Security::default(), &address, Duration::from_secs(2)).await;
        assert!(matches!(refused, Err(DialError::Refused(_))), "{refused:?}");
        let unknown = dial(&Security::default(), "no-such-host.invalid:1", Duration::from_secs(2)).await;
        assert!(matches!(unknown, Err(DialError::Unreachable { .. })), "{unknown:?}");
    }
}
