//! A proxy socket in this process, which gives the driver TLS, compression and more authentication plugins
//! (docs/internals/decisions/015-tls-to-databases.md).

use std::io;

use mysql_async::{Conn, Error, Opts, OptsBuilder};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixListener, UnixStream};

use crate::{
    DialError, Tls,
    compression::Algorithm,
    forward::forward_until_closed,
    greeting::{Greeting, split_at_nul},
    packet::{HEADER_BYTES, SEQUENCE_ID, answer, read_packet, send_packet, with_header},
    prepare_ssl_request, sha256, signature, upgrade_to_tls,
};

/// The sequence id of the client's first packet, which is the handshake response or the `SSLRequest`.
const FIRST_SEQUENCE_ID: u8 = 1;
/// The bytes after [`answer::MORE`] with which `caching_sha2_password` accepts a password from its cache, or requests
/// the password itself.
const FAST_AUTHENTICATION_SUCCEEDED: u8 = 0x03;
const PERFORM_FULL_AUTHENTICATION: u8 = 0x04;

/// What the proxy needs to know to assist in a login.
struct Login<'a> {
    password: &'a [u8],
    /// The nonce of the greeting, or of the latest switch to another plugin.
    nonce: Vec<u8>,
    has_tls: bool,
    /// Whether the driver cannot connect by itself instead. Otherwise the proxy abandons a login that does not need its
    /// help, because a second attempt with a wrong password would count as another failed login.
    is_only_route: bool,
}

/// Opens a connection through an in-process proxy, which performs the TLS upgrade, assists in authentication
/// and then forwards or compresses bytes.
pub(crate) async fn connect_through_proxy(opts: Opts, tls: Option<&Tls>) -> Result<Conn, Error> {
    let mut server = TcpStream::connect((opts.ip_or_hostname(), opts.tcp_port())).await?;
    server.set_nodelay(opts.tcp_nodelay())?;
    if let Some(time) = opts.tcp_keepalive() {
        SockRef::from(&server).set_tcp_keepalive(&TcpKeepalive::new().with_time(time))?;
    }

    // A socket in Linux's abstract namespace has no file and disappears with the listener.
    let socket_name = format!("\0raft-dm-{:032x}", rand::random::<u128>());
    let listener = UnixListener::bind(&socket_name)?;
    let driver_opts = OptsBuilder::from_opts(opts.clone()).socket(Some(socket_name)).compression(None);
    let driver = Box::pin(Conn::new(driver_opts));

    let proxy = Box::pin(async {
        let mut client = accept_from_own_process(&listener).await?;
        drop(listener);

        let greeting = read_packet(&mut server).await?;
        client.write_all(&greeting).await?;
        if greeting.get(HEADER_BYTES) == Some(&answer::ERR) {
            return Ok(());
        }

        // The driver reports a malformed greeting.
        let Greeting { capabilities, nonce, .. } =
            Greeting::parse(&greeting[HEADER_BYTES..]).unwrap_or_default();
        let mut response = read_packet(&mut client).await?.split_off(HEADER_BYTES);
        let wants_compression = opts.compression().is_some();
        let compression = if wants_compression { Algorithm::offered_by(capabilities) } else { None };
        if let Some(algorithm) = compression {
            algorithm.request_in(&mut response);
        }

        let login = Login {
            password: opts.pass().unwrap_or_default().as_bytes(),
            nonce,
            has_tls: tls.is_some(),
            is_only_route: tls.is_some() || wants_compression,
        };
        // The forwarding task ends when the driver or the server closes its connection.
        match tls {
            Some(tls) => {
                let ssl_request = prepare_ssl_request(capabilities, &mut response)?;
                server.write_all(&with_header(FIRST_SEQUENCE_ID, &ssl_request)).await?;
                let mut server = upgrade_to_tls(server, tls, opts.ip_or_hostname()).await?;
                proxy_authentication(&mut client, &mut server, &response, login).await?;
                tokio::spawn(forward_until_closed(client, server, compression));
            }
            None => {
                proxy_authentication(&mut client, &mut server, &response, login).await?;
                tokio::spawn(forward_until_closed(client, server, compression));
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

/// Forwards the authentication exchange until the server accepts or rejects the client. The driver considers a Unix
/// socket secure, so the proxy itself responds when the server requests the password over a connection without TLS.
async fn proxy_authentication(
    client: &mut UnixStream,
    server: &mut (impl AsyncRead + AsyncWrite + Unpin),
    handshake_response: &[u8],
    mut login: Login<'_>,
) -> Result<(), DialError> {
    // With TLS, the server's sequence ids are one ahead of the driver's, because of the `SSLRequest` packet.
    let sequence_offset = u8::from(login.has_tls);
    let mut response = with_header(FIRST_SEQUENCE_ID, handshake_response);
    let mut signature_requested = false;
    loop {
        let driver_expects = response[SEQUENCE_ID].wrapping_add(1);
        response[SEQUENCE_ID] = response[SEQUENCE_ID].wrapping_add(sequence_offset);
        // If the write fails, the next read returns the server's reason for closing the connection.
        let _ = send_packet(server, &response).await;

        loop {
            let mut packet = read_packet(server).await?;
            let sequence_id = packet[SEQUENCE_ID];
            packet[SEQUENCE_ID] = sequence_id.wrapping_sub(sequence_offset);

            let switch = parse_switch_request(&packet);
            if let Some((_, nonce)) = &switch {
                login.nonce.clone_from(nonce);
                signature_requested = signature::terminate_signature_nonce(&mut packet);
            }

            let Login { password, ref nonce, has_tls, is_only_route } = login;
            let needs_rsa = !has_tls && packet[HEADER_BYTES..] == [answer::MORE, PERFORM_FULL_AUTHENTICATION];
            if switch.is_some_and(|(plugin, _)| plugin == sha256::PLUGIN.as_bytes()) {
                packet = sha256::log_in(server, sequence_id, password, nonce, has_tls).await?;
                packet[SEQUENCE_ID] = driver_expects;
            } else if needs_rsa && is_only_route {
                packet = sha256::complete_caching_login(server, sequence_id, password, nonce).await?;
                packet[SEQUENCE_ID] = driver_expects;
            } else if !has_tls && !is_only_route && !signature_requested && !is_final(&packet) {
                return Err(plugin_changed_error());
            }

            // The driver looks only at these two bytes, and would respond with the password in plaintext.
            if !has_tls && packet[HEADER_BYTES..].starts_with(&[answer::MORE, PERFORM_FULL_AUTHENTICATION]) {
                return Err(plugin_changed_error());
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

fn is_final(packet: &[u8]) -> bool {
    matches!(packet[HEADER_BYTES..], [answer::OK | answer::ERR, ..])
}

fn plugin_changed_error() -> DialError {
    let message = "the authentication plugin of the database account changed during login";
    io::Error::new(io::ErrorKind::ConnectionAborted, message).into()
}

/// Returns the plugin and its nonce if `packet`, which includes its header, is a request to switch to another plugin.
fn parse_switch_request(packet: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let request = packet.get(HEADER_BYTES..)?.strip_prefix(&[answer::SWITCH])?;
    let (plugin, data) = split_at_nul(request)?;
    Some((plugin.to_vec(), data.get(..sha256::NONCE_BYTES).unwrap_or(data).to_vec()))
}
