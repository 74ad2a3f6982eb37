//! Forwards bytes between the driver's local socket and the server.

use std::io;
use std::pin::pin;
use std::time::Duration;

use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader, Interest, copy_buf, split,
};
use tokio::net::{UnixStream, unix::ReadHalf};
use tokio::time::timeout;

const BUFFER_BYTES: usize = 64 << 10;
/// The time allowed for sending pending data, especially `COM_QUIT`, after the driver has closed its socket.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Forwards bytes in both directions until the driver (`client`) or the server closes its connection, and
/// then closes the other connection.
pub(crate) async fn forward_until_closed(
    mut client: UnixStream,
    server: impl AsyncRead + AsyncWrite + Unpin,
) {
    let (from_client, mut to_client) = client.split();
    let (from_server, mut to_server) = split(server);
    let mut from_server = BufReader::with_capacity(BUFFER_BYTES, from_server);

    // The driver reports the failure to its caller when it finds its socket closed.
    let ended = tokio::select! {
        ended = forward_to_server(from_client, &mut to_server) => ended,
        ended = copy_buf(&mut from_server, &mut to_client) => ended.map(drop),
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "lost a database connection");
    }

    let _ = timeout(DRAIN_TIMEOUT, to_server.shutdown()).await;
}

/// Forwards the driver's bytes to the server. A blocked write times out once the driver has closed its
/// socket, so that a server that has stopped reading cannot keep the connection open.
async fn forward_to_server(
    mut client: ReadHalf<'_>,
    server: &mut (impl AsyncWrite + Unpin),
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let len = client.read(&mut buffer).await?;
        if len == 0 {
            return Ok(());
        }

        let mut sending = pin!(async {
            server.write_all(&buffer[..len]).await?;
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
