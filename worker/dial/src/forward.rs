//! Forwards bytes between the driver's local socket and the server.

use std::io;
use std::pin::pin;
use std::time::Duration;

use bytes::BytesMut;
use parking_lot::Mutex;
use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader, Interest, copy_buf, split,
};
use tokio::net::{UnixStream, unix::ReadHalf};
use tokio::time::timeout;

use crate::compression::{Algorithm, CompressedProtocol};

const BUFFER_BYTES: usize = 64 << 10;
/// The time allowed for sending pending data, especially `COM_QUIT`, after the driver has closed its socket.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Forwards bytes in both directions until the driver (`client`) or the server closes its connection, and
/// then closes the other connection. With `compression`, the server's side uses the compressed protocol.
pub(crate) async fn forward_until_closed(
    mut client: UnixStream,
    server: impl AsyncRead + AsyncWrite + Unpin,
    compression: Option<Algorithm>,
) {
    let compression = compression.map(|algorithm| Mutex::new(CompressedProtocol::new(algorithm)));
    let (from_client, mut to_client) = client.split();
    let (from_server, mut to_server) = split(server);

    // The driver reports the failure to its caller when it finds its socket closed.
    let ended = tokio::select! {
        ended = forward_to_server(from_client, &mut to_server, compression.as_ref()) => ended,
        ended = forward_to_client(from_server, &mut to_client, compression.as_ref()) => ended,
    };
    match ended {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            tracing::warn!(%error, "closing a database connection");
        }
        Err(error) => tracing::debug!(%error, "lost a database connection"),
        Ok(()) => {}
    }

    let _ = timeout(DRAIN_TIMEOUT, to_server.shutdown()).await;
}

/// Forwards the server's bytes to the driver.
async fn forward_to_client(
    mut server: impl AsyncRead + Unpin,
    client: &mut (impl AsyncWrite + Unpin),
    compression: Option<&Mutex<CompressedProtocol>>,
) -> io::Result<()> {
    let Some(compression) = compression else {
        return copy_buf(&mut BufReader::with_capacity(BUFFER_BYTES, server), client).await.map(drop);
    };

    let mut frames = BytesMut::new();
    loop {
        // The limit keeps a few small frames from expanding to gigabytes.
        let mut plain = BytesMut::new();
        while plain.len() < BUFFER_BYTES && compression.lock().decode(&mut frames, &mut plain)? {}

        if !plain.is_empty() {
            client.write_all(&plain).await?;
            continue;
        }
        frames.reserve(BUFFER_BYTES);
        if server.read_buf(&mut frames).await? == 0 {
            return Ok(());
        }
    }
}

/// Forwards the driver's bytes to the server. A blocked write times out once the driver has closed its
/// socket, so that a server that has stopped reading cannot keep the connection open.
async fn forward_to_server(
    mut client: ReadHalf<'_>,
    server: &mut (impl AsyncWrite + Unpin),
    compression: Option<&Mutex<CompressedProtocol>>,
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let len = client.read(&mut buffer).await?;
        if len == 0 {
            return Ok(());
        }

        let plain = &buffer[..len];
        let frames = compression.map(|compression| compression.lock().encode(plain));
        let mut sending = pin!(async {
            server.write_all(frames.as_deref().unwrap_or(plain)).await?;
            server.flush().await
        });
        tokio::select! {
            biased;
            sent = &mut sending => sent?,
            // This socket never carries urgent data, so readiness means that the driver has closed it.
            _ = client.ready(Interest::PRIORITY) => timeout(DRAIN_TIMEOUT, sending).await??,
        }
    }
}
