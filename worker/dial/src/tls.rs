//! Upgrades a plaintext connection to TLS after the server's handshake packet.

use std::net::Ipv4Addr;
use std::sync::Arc;

use rustls::{ClientConfig, pki_types::ServerName};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::DialError;

/// The TLS settings of a client: the trusted CAs and the client certificate.
pub type Tls = Arc<ClientConfig>;

/// The capability flag for TLS, in both the server's handshake packet and the client's response.
const CLIENT_SSL: u32 = 0x800;
/// The size of an `SSLRequest`, which equals the start of a handshake response: capabilities, maximum packet
/// size, character set and filler.
const SSL_REQUEST_BYTES: usize = 32;

/// Sets `CLIENT_SSL` in the client's handshake response, and returns the `SSLRequest` payload that must
/// precede it in plaintext.
///
/// # Errors
/// Fails if the server does not offer TLS, or if `response` is too short.
pub fn prepare_ssl_request(server_capabilities: u32, response: &mut [u8]) -> Result<Vec<u8>, DialError> {
    if server_capabilities & CLIENT_SSL == 0 {
        return Err(DialError::NotOffered);
    }

    let too_short =
        || DialError::Refused("cannot request TLS: the client's handshake response is too short".to_owned());
    let request = response.get_mut(..SSL_REQUEST_BYTES).ok_or_else(too_short)?;
    request[1] |= (CLIENT_SSL >> 8) as u8;
    Ok(request.to_vec())
}

/// Performs the TLS handshake on a connection on which the `SSLRequest` has been sent.
///
/// # Errors
/// Fails if either side rejects the other's certificate, or if the connection is lost.
pub async fn upgrade_to_tls(
    stream: TcpStream,
    tls: &Tls,
    host: &str,
) -> Result<TlsStream<TcpStream>, DialError> {
    // The name is sent for proxies that require SNI. The `tls` settings decide which names are verified.
    let name = ServerName::try_from(host.to_owned());
    let name = name.unwrap_or(ServerName::IpAddress(Ipv4Addr::UNSPECIFIED.into()));
    Ok(TlsConnector::from(Arc::clone(tls)).connect(name, stream).await?)
}
