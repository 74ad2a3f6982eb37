//! Bytes between the driver and a server.

use std::io;
use std::pin::pin;
use std::time::Duration;

use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader, Interest, copy_buf, split,
};
use tokio::net::{UnixStream, unix::ReadHalf};
use tokio::time::timeout;

const BUFFER: usize = 64 << 10;
/// What is under way when the driver hangs up, its good-bye above all, may take this long.
const LAST_WORDS: Duration = Duration::from_secs(1);

/// Runs until either side is closed, and closes the other one.
pub async fn relay(mut client: UnixStream, server: impl AsyncRead + AsyncWrite + Unpin) {
    let (from_client, mut to_client) = client.split();
    let (from_server, mut to_server) = split(server);
    let mut from_server = BufReader::with_capacity(BUFFER, from_server);
    // How it ended is the driver's to say: it sees its socket closed.
    let ended = tokio::select! {
        ended = up(from_client, &mut to_server) => ended,
        ended = copy_buf(&mut from_server, &mut to_client) => ended.map(drop),
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection to a database broke");
    }
    let _ = timeout(LAST_WORDS, to_server.shutdown()).await;
}

/// A server that takes nothing must not hold a connection that the driver has given up.
async fn up(mut client: ReadHalf<'_>, server: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER];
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
            // No socket of this kind has urgent data: it only means that the other side is closed.
            _ = client.ready(Interest::PRIORITY) => timeout(LAST_WORDS, sending).await??,
        }
    }
}
