//! Reads the stream of binlog events from a source.

use bytes::Bytes;
use dm_binlog::{Flavor, type_code as code};
use tokio_util::task::AbortOnDropHandle;

use crate::config::ReplicationConfig;
use crate::connection::Connection;
use crate::crashed_file;
use crate::error::ReplicationError;
use crate::event_stream::EventStream;
use crate::packet::{SplitRule, status};

/// A stream of binlog events from one source.
#[derive(Debug)]
pub struct BinlogClient {
    stream: EventStream,
    config: Box<ReplicationConfig>,
    /// Opens the stream that continues after a crashed file. It is a task, so that a cancelled read does not restart it.
    continuation: Option<AbortOnDropHandle<Result<Self, ReplicationError>>>,
    server_version: String,
    connection_id: u32,
}

impl BinlogClient {
    /// Connects, authenticates and requests the binlog stream. If the source rejects the start position, the
    /// first call of [`Self::next`] returns the error.
    ///
    /// # Errors
    /// See [`crate::ReplicationErrorKind`].
    pub async fn connect(config: &ReplicationConfig) -> Result<Self, ReplicationError> {
        let conn = Connection::open(config).await?;
        Self::start(conn, config).await
    }

    /// Opens a stream that is never read, to keep the source from purging its binlog files from
    /// `config.start` onwards. The source's dump thread advances only until the socket buffers are full.
    ///
    /// # Errors
    /// Fails like [`Self::connect`].
    pub async fn connect_to_retain_binlog(config: &ReplicationConfig) -> Result<Self, ReplicationError> {
        // With compression, the same buffers would let the source advance much further.
        let mut conn = Connection::open(&ReplicationConfig { compress: false, ..config.clone() }).await?;
        conn.packets.minimise_receive_buffer()?;
        // The source closes a connection that is not read within this timeout. One year is the maximum.
        conn.query("SET SESSION net_write_timeout = 31536000").await?;
        Self::start(conn, config).await
    }

    /// Requests the binlog stream on an open connection, on which the caller may have set session variables.
    ///
    /// # Errors
    /// Fails like [`Self::connect`].
    pub async fn start(conn: Connection, config: &ReplicationConfig) -> Result<Self, ReplicationError> {
        let server_version = conn.server_version().to_owned();
        let connection_id = conn.connection_id();
        let stream = EventStream::request(conn, config).await?;
        Ok(Self {
            stream,
            config: Box::new(config.clone()),
            continuation: None,
            server_version,
            connection_id,
        })
    }

    /// Returns the server version from the handshake.
    pub fn server_version(&self) -> &str {
        &self.server_version
    }

    /// Returns the connection id on the server, as used by `KILL`.
    pub fn connection_id(&self) -> u32 {
        self.connection_id
    }

    /// Returns the next complete event (header, body and checksum) without the protocol's status byte. This
    /// method is cancel-safe. After a crash of MariaDB, the next file can begin inside a transaction, which the caller
    /// must discard.
    ///
    /// # Errors
    /// Returns `Lost` if the source ends the stream, closes the connection or exceeds the read timeout. The
    /// timeout counts from the call or the last received byte, and is longer while MariaDB searches for a
    /// GTID position. The client is unusable after an error.
    pub async fn next(&mut self) -> Result<Bytes, ReplicationError> {
        self.read(|_| false).await
    }

    /// Works like [`Self::next`], but returns a compressed transaction of 16 MiB or more in consecutive parts, see
    /// [`dm_binlog::PayloadParts`].
    ///
    /// # Errors
    /// Fails like [`Self::next`].
    pub async fn next_part(&mut self) -> Result<Bytes, ReplicationError> {
        // The event follows the status byte, and has its type code at offset 4.
        self.read(|packet| packet[0] == status::OK && packet[5] == code::TRANSACTION_PAYLOAD).await
    }

    /// Returns whether further parts of the last event follow.
    pub fn is_inside_event(&self) -> bool {
        self.stream.is_inside_event()
    }

    async fn read(&mut self, splits: SplitRule) -> Result<Bytes, ReplicationError> {
        loop {
            if let Some(continuation) = &mut self.continuation {
                let opened = continuation.await;
                self.continuation = None;
                *self = opened.map_err(|e| {
                    ReplicationError::lost(format!("cannot open the next binlog file: {e}"))
                })??;
            }

            let error = match self.stream.read_event(splits).await {
                Err(error) if self.config.flavor == Flavor::MariaDb => error,
                read => return read,
            };

            // MariaDB ends the stream at an event that a crash has left incomplete, although further files may follow.
            let Some(truncated) = error.truncated_event() else { return Err(error) };
            let config = (*self.config).clone();
            let open_next_file = async move {
                let start = crashed_file::start_after(&config, &truncated, error).await?;
                Self::connect(&ReplicationConfig { start, ..config }).await
            };
            self.continuation = Some(AbortOnDropHandle::new(tokio::spawn(open_next_file)));
        }
    }

    /// Closes the connection.
    pub async fn close(self) {
        self.stream.close().await;
    }
}
