//! SQL connections. The driver's own TLS knows neither our rules for names nor a place to put them, so it talks to a socket
//! of this process, and we to the server (docs/decisions/015-tls-to-databases.md).

use std::io;

use mysql_async::{Conn, DriverError, Error, Opts, OptsBuilder};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixListener, UnixStream};

use crate::packet::{answer, read, send};
use crate::{DialError, Tls, relay::relay, request, sha256, signature, upgrade};

const ACCESS_DENIED: u16 = 1045;
const UNKNOWN_ERROR: u16 = 1105;
/// The most that any server takes; each keeps its own limit.
const LARGEST_PACKET: usize = 1 << 30;

/// Opens one connection. Deadlines are the caller's: whoever gives up closes it.
///
/// # Errors
/// The driver's; a [`DialError`] that needs a person is its `Other`.
pub async fn connect(opts: impl Into<Opts>, tls: Option<&Tls>) -> Result<Conn, Error> {
    match log_in(opts.into(), tls).await {
        // TiProxy answers a login with this code while it has no TiDB server. Callers wait for it as for a closed port.
        Err(Error::Server(refusal)) if refusal.code == UNKNOWN_ERROR => {
            Err(io::Error::new(io::ErrorKind::ConnectionRefused, refusal).into())
        }
        connected => connected,
    }
}

async fn log_in(opts: Opts, tls: Option<&Tls>) -> Result<Conn, Error> {
    // What the driver is not told it asks the server, in a round trip. Only its pools use the time.
    let told = OptsBuilder::from_opts(opts).max_allowed_packet(Some(LARGEST_PACKET)).wait_timeout(Some(0));
    let opts = Opts::from(told);
    let Some(tls) = tls else {
        return match Conn::new(opts.clone()).await {
            Err(Error::Driver(DriverError::UnknownAuthPlugin { name })) if name == sha256::PLUGIN => {
                between(opts, None).await
            }
            // Perhaps for a nonce that the driver has cut. If not, the server's refusal stands.
            Err(Error::Server(refusal)) if refusal.code == ACCESS_DENIED => {
                between(opts, None).await.map_err(|_| Error::Server(refusal))
            }
            connected => connected,
        };
    };
    between(opts, Some(tls)).await
}

/// Opens one with us between the driver and the server until that lets us in.
async fn between(opts: Opts, tls: Option<&Tls>) -> Result<Conn, Error> {
    let mut server = TcpStream::connect((opts.ip_or_hostname(), opts.tcp_port())).await?;
    server.set_nodelay(opts.tcp_nodelay())?;
    if let Some(time) = opts.tcp_keepalive() {
        SockRef::from(&server).set_tcp_keepalive(&TcpKeepalive::new().with_time(time))?;
    }
    // In Linux's abstract namespace: no file, and gone with the listener.
    let place = format!("\0raft-dm-{:032x}", rand::random::<u128>());
    let listener = UnixListener::bind(&place)?;
    let driver = Box::pin(Conn::new(OptsBuilder::from_opts(opts.clone()).socket(Some(place))));
    let between = Box::pin(async {
        let mut client = ours(&listener).await?;
        drop(listener);
        let greeting = read(&mut server).await?;
        client.write_all(&greeting).await?;
        if greeting.get(4) == Some(&answer::ERR) {
            return Ok(());
        }
        let mut response = read(&mut client).await?;
        let password = opts.pass().unwrap_or_default().as_bytes();
        // Ends with the driver's connection or the server's, whichever is closed first.
        match tls {
            Some(tls) => {
                let mut ask = vec![32, 0, 0, 1];
                ask.extend(request(capabilities(&greeting), &mut response[4..])?);
                server.write_all(&ask).await?;
                let mut server = upgrade(server, tls, opts.ip_or_hostname()).await?;
                let_in(&mut client, &mut server, response, password, true).await?;
                tokio::spawn(relay(client, server));
            }
            None => {
                let_in(&mut client, &mut server, response, password, false).await?;
                tokio::spawn(relay(client, server));
            }
        }
        Ok::<_, Error>(())
    });
    // Whoever fails first has the reason: the other one only sees it hang up.
    let (conn, ()) = tokio::try_join!(driver, between)?;
    Ok(conn)
}

/// The driver's connection: any program of this machine could come first.
async fn ours(listener: &UnixListener) -> io::Result<UnixStream> {
    loop {
        let (stream, _) = listener.accept().await?;
        if stream.peer_cred()?.pid().is_some_and(|pid| u32::try_from(pid) == Ok(std::process::id())) {
            return Ok(stream);
        }
    }
}

/// Passes on what both say until the server has let the client in or not. What the driver does not speak is said for it. With TLS the
/// request for it came in between: the server counts one packet more than the client.
async fn let_in(
    client: &mut UnixStream,
    server: &mut (impl AsyncRead + AsyncWrite + Unpin),
    mut response: Vec<u8>,
    password: &[u8],
    secure: bool,
) -> Result<(), DialError> {
    let more = u8::from(secure);
    let mut signs = false;
    loop {
        let next = response[3].wrapping_add(1);
        response[3] = response[3].wrapping_add(more);
        // A server that takes nothing any more has said why.
        let _ = send(server, &response).await;
        loop {
            let mut said = read(server).await?;
            said[3] = said[3].wrapping_sub(more);
            if said.get(4) == Some(&answer::SWITCH) {
                signs = signature::end_nonce(&mut said);
            }
            if let Some(nonce) = sha256::asked(&said) {
                let number = said[3].wrapping_add(more);
                said = sha256::log_in(server, number, (password, &nonce), secure).await?;
                said[3] = next;
            } else if !secure && !may_pass_in_clear(&said, signs) {
                // The driver takes its socket for a safe place, and might say the password itself.
                let message = "the account's way to log in has changed meanwhile";
                return Err(io::Error::new(io::ErrorKind::ConnectionAborted, message).into());
            }
            client.write_all(&said).await?;
            match said[4..] {
                [answer::OK | answer::ERR, ..] => return Ok(()),
                // It knows the password's hash: its OK follows.
                [answer::MORE, 0x03] => {}
                _ => break,
            }
        }
        response = read(client).await?;
    }
}

/// Whether the driver can't take a packet for a request of the password itself. `signs`: it was asked for a signature, and for nothing since.
fn may_pass_in_clear(said: &[u8], signs: bool) -> bool {
    signs || matches!(said[4..], [answer::OK | answer::ERR, ..])
}

/// What the server can do: two bytes behind version, connection id, nonce and a zero.
fn capabilities(greeting: &[u8]) -> u32 {
    let after_version = greeting.iter().skip(5).position(|b| *b == 0).map(|at| 5 + at + 1);
    let place = after_version.and_then(|at| greeting.get(at + 4 + 8 + 1..)?.first_chunk::<2>());
    place.map_or(0, |bytes| u16::from_le_bytes(*bytes).into())
}
