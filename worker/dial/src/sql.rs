//! Opens SQL connections. The driver's TLS cannot be configured with raft-dm's rules for certificate names,
//! so the driver connects to a proxy socket in this process, and the proxy connects to the server
//! (docs/internals/decisions/015-tls-to-databases.md).

use std::io;

use futures::future::BoxFuture;
use mysql_async::{Conn, DriverError, Error, IoError, Opts, OptsBuilder};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixListener, UnixStream};

use crate::{
    CLEARTEXT_PLUGIN, DialError, Tls,
    error_number::{ER_ACCESS_DENIED_ERROR, ER_UNKNOWN_ERROR},
    forward::forward_until_closed,
    lockout::Route,
    packet::{HEADER_BYTES, SEQUENCE_ID, answer, read_packet, send_packet},
    prepare_ssl_request, sha256, signature, upgrade_to_tls,
};

/// The largest `max_allowed_packet` of any server. Each server still enforces its own limit.
const MAX_ALLOWED_PACKET: usize = 1 << 30;
/// The header of the `SSLRequest` packet: 32 bytes of payload, and sequence id 1.
const SSL_REQUEST_HEADER: [u8; HEADER_BYTES] = [32, 0, 0, 1];
/// The byte after [`answer::MORE`] with which `caching_sha2_password` accepts a password from its cache.
const FAST_AUTHENTICATION_SUCCEEDED: u8 = 0x03;

/// Opens a SQL connection, over TLS if `tls` is given. The caller must apply a timeout; dropping the future
/// closes the connection.
///
/// # Errors
/// Returns the driver's error. A [`DialError`] that needs action by the operator is wrapped in
/// `Error::Other`.
pub async fn connect(opts: impl Into<Opts>, tls: Option<&Tls>) -> Result<Conn, Error> {
    connect_by(Route::Either, opts.into(), tls).await
}

/// Works like [`connect`]. The `route` avoids a second attempt, which the server would count as another failed login.
pub(crate) async fn connect_by(route: Route, opts: Opts, tls: Option<&Tls>) -> Result<Conn, Error> {
    match log_in(route, opts, tls).await {
        Err(Error::Driver(DriverError::CleartextPluginDisabled)) => {
            Err(DialError::PluginDeclined(CLEARTEXT_PLUGIN.to_owned()).into())
        }
        Err(Error::Driver(DriverError::UnknownAuthPlugin { name })) => {
            Err(DialError::PluginDeclined(name).into())
        }
        // TiProxy answers a login with this code while it has no TiDB server. Callers wait for it as for a closed port.
        Err(Error::Server(refusal)) if refusal.code == ER_UNKNOWN_ERROR => {
            Err(io::Error::new(io::ErrorKind::ConnectionRefused, refusal).into())
        }
        connected => connected,
    }
}

/// Returns `host` if it is the path of a Unix socket.
pub fn socket_path(host: &str) -> Option<&str> {
    host.starts_with('/').then_some(host)
}

/// Connects and authenticates. Uses the in-process proxy for TLS, and for the authentication plugins that the
/// driver mishandles.
fn log_in(route: Route, opts: Opts, tls: Option<&Tls>) -> BoxFuture<'_, Result<Conn, Error>> {
    Box::pin(async move {
        // Without these options the driver queries the server for them, which costs a round trip. Only the
        // driver's pools use `wait_timeout`.
        let builder = OptsBuilder::from_opts(opts.clone())
            .max_allowed_packet(Some(MAX_ALLOWED_PACKET))
            .wait_timeout(Some(0));
        let is_secure = tls.is_some() || socket_path(opts.ip_or_hostname()).is_some();
        let opts = Opts::from(builder.enable_cleartext_plugin(is_secure && opts.enable_cleartext_plugin()));

        if tls.is_some() {
            return connect_through_proxy(opts, tls).await;
        }
        if let Some(path) = socket_path(opts.ip_or_hostname()) {
            return Conn::new(OptsBuilder::from_opts(opts.clone()).socket(Some(path))).await;
        }

        if route == Route::Proxy {
            match connect_through_proxy(opts.clone(), None).await {
                // The account has another plugin by now, which the driver can use by itself.
                Err(Error::Io(IoError::Io(error))) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                connected => return connected,
            }
        }

        match Conn::new(opts.clone()).await {
            Err(Error::Driver(DriverError::UnknownAuthPlugin { name })) if name == sha256::PLUGIN => {
                connect_through_proxy(opts, None).await
            }
            // The driver may have truncated the nonce (see `signature`). If the retry fails too, return the
            // original error.
            Err(Error::Server(refusal))
                if refusal.code == ER_ACCESS_DENIED_ERROR && route == Route::Either =>
            {
                connect_through_proxy(opts, None).await.map_err(|_| Error::Server(refusal))
            }
            connected => connected,
        }
    })
}

/// Opens a connection through an in-process proxy, which performs the TLS upgrade, assists in authentication
/// and then forwards bytes.
async fn connect_through_proxy(opts: Opts, tls: Option<&Tls>) -> Result<Conn, Error> {
    let mut server = TcpStream::connect((opts.ip_or_hostname(), opts.tcp_port())).await?;
    server.set_nodelay(opts.tcp_nodelay())?;
    if let Some(time) = opts.tcp_keepalive() {
        SockRef::from(&server).set_tcp_keepalive(&TcpKeepalive::new().with_time(time))?;
    }

    // A socket in Linux's abstract namespace has no file and disappears with the listener.
    let socket_name = format!("\0raft-dm-{:032x}", rand::random::<u128>());
    let listener = UnixListener::bind(&socket_name)?;
    let driver = Box::pin(Conn::new(OptsBuilder::from_opts(opts.clone()).socket(Some(socket_name))));

    let proxy = Box::pin(async {
        let mut client = accept_from_own_process(&listener).await?;
        drop(listener);

        let greeting = read_packet(&mut server).await?;
        client.write_all(&greeting).await?;
        if greeting.get(HEADER_BYTES) == Some(&answer::ERR) {
            return Ok(());
        }

        let mut response = read_packet(&mut client).await?;
        let password = opts.pass().unwrap_or_default().as_bytes();
        // The forwarding task ends when the driver or the server closes its connection.
        match tls {
            Some(tls) => {
                let mut ssl_request = SSL_REQUEST_HEADER.to_vec();
                ssl_request.extend(prepare_ssl_request(
                    server_capabilities(&greeting),
                    &mut response[HEADER_BYTES..],
                )?);
                server.write_all(&ssl_request).await?;
                let mut server = upgrade_to_tls(server, tls, opts.ip_or_hostname()).await?;
                proxy_authentication(&mut client, &mut server, response, password, true).await?;
                tokio::spawn(forward_until_closed(client, server));
            }
            None => {
                proxy_authentication(&mut client, &mut server, response, password, false).await?;
                tokio::spawn(forward_until_closed(client, server));
            }
        }
        Ok::<_, Error>(())
    });

    // The first failure is the cause. The other future only sees a closed socket.
    let (conn, ()) = tokio::try_join!(driver, proxy)?;
    Ok(conn)
}

/// Accepts the driver's connection. Connections from other processes are dropped, because any local process
/// could connect first.
async fn accept_from_own_process(listener: &UnixListener) -> io::Result<UnixStream> {
    loop {
        let (stream, _) = listener.accept().await?;
        if stream.peer_cred()?.pid().is_some_and(|pid| u32::try_from(pid) == Ok(std::process::id())) {
            return Ok(stream);
        }
    }
}

/// Forwards the authentication exchange until the server accepts or rejects the client, and handles
/// `sha256_password` on behalf of the driver. With TLS (`secure`), the server's sequence ids are one ahead of
/// the driver's, because the proxy has sent the `SSLRequest` packet.
async fn proxy_authentication(
    client: &mut UnixStream,
    server: &mut (impl AsyncRead + AsyncWrite + Unpin),
    mut response: Vec<u8>,
    password: &[u8],
    secure: bool,
) -> Result<(), DialError> {
    let sequence_offset = u8::from(secure);
    let mut signature_requested = false;
    loop {
        let driver_expects = response[SEQUENCE_ID].wrapping_add(1);
        response[SEQUENCE_ID] = response[SEQUENCE_ID].wrapping_add(sequence_offset);
        // If the write fails, the next read returns the server's reason for closing the connection.
        let _ = send_packet(server, &response).await;

        loop {
            let mut packet = read_packet(server).await?;
            packet[SEQUENCE_ID] = packet[SEQUENCE_ID].wrapping_sub(sequence_offset);
            if packet.get(HEADER_BYTES) == Some(&answer::SWITCH) {
                signature_requested = signature::terminate_signature_nonce(&mut packet);
            }
            if let Some(nonce) = sha256::parse_switch_request(&packet) {
                let sequence_id = packet[SEQUENCE_ID].wrapping_add(sequence_offset);
                packet = sha256::log_in(server, sequence_id, password, &nonce, secure).await?;
                packet[SEQUENCE_ID] = driver_expects;
            } else if !secure && !is_safe_without_tls(&packet, signature_requested) {
                // The driver considers a Unix socket secure, and could send the password in plaintext.
                let message = "the authentication plugin of the database account changed during login";
                return Err(io::Error::new(io::ErrorKind::ConnectionAborted, message).into());
            }

            client.write_all(&packet).await?;
            match packet[HEADER_BYTES..] {
                [answer::OK | answer::ERR, ..] => return Ok(()),
                // An OK packet follows, without a response of the driver.
                [answer::MORE, FAST_AUTHENTICATION_SUCCEEDED] => {}
                _ => break,
            }
        }
        response = read_packet(client).await?;
    }
}

/// Returns whether a server packet can be forwarded to the driver without the risk that it responds with the
/// plaintext password. `signature_requested` is whether the latest plugin switch requested a signature.
fn is_safe_without_tls(packet: &[u8], signature_requested: bool) -> bool {
    signature_requested || matches!(packet[HEADER_BYTES..], [answer::OK | answer::ERR, ..])
}

/// Returns the lower 16 capability flags of the server's handshake packet, or 0 if the packet is malformed.
/// The flags follow the version, the connection id, the nonce and a filler byte.
fn server_capabilities(greeting: &[u8]) -> u32 {
    let after_version = greeting.iter().skip(5).position(|b| *b == 0).map(|at| 5 + at + 1);
    let flags = after_version.and_then(|at| greeting.get(at + 4 + 8 + 1..)?.first_chunk::<2>());
    flags.map_or(0, |bytes| u16::from_le_bytes(*bytes).into())
}
