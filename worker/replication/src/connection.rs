//! One authenticated connection, before it becomes a stream.

use std::time::Duration;

use bytes::Bytes;
use dm_dial::{Account, CompressionAlgorithm, Greeting, lockout::timeout_login, log_in};

use crate::{
    auth::authenticate,
    config::{Password, ReplicationConfig},
    error::ReplicationError,
    handshake::{check_flavor, parse_greeting},
    packet::{PacketStream, status},
    result_set,
    socket::Socket,
};

/// One row of a text result; `None` is NULL.
pub type TextRow = Vec<Option<Bytes>>;

/// An authenticated connection that runs plain statements.
#[derive(Debug)]
pub struct Connection {
    pub(crate) packets: PacketStream,
    greeting: Greeting,
    io_timeout: Duration,
}

impl Connection {
    /// Connects to the source and authenticates within `config.connect_timeout`. Ignores `config.start`.
    ///
    /// # Errors
    /// See [`crate::ReplicationErrorKind`].
    pub async fn open(config: &ReplicationConfig) -> Result<Self, ReplicationError> {
        let io_timeout = config.connect_timeout;
        let attempt = |password| Box::pin(Self::attempt(config.clone(), password));
        let account = Account { host: &config.host, port: config.port, user: &config.user };
        match timeout_login(io_timeout, Box::pin(log_in(account, &config.password, attempt))).await {
            Ok(result) => result,
            Err(_) => {
                let ms = io_timeout.as_millis();
                Err(ReplicationError::lost(format!(
                    "timed out connecting to {}:{} after {ms} ms",
                    config.host, config.port
                )))
            }
        }
    }

    /// Connects and authenticates once.
    async fn attempt(config: ReplicationConfig, password: Password) -> Result<Self, ReplicationError> {
        let io_timeout = config.connect_timeout;
        let stream = Socket::connect(&config.host, config.port).await.map_err(|e| {
            ReplicationError::lost(format!("cannot connect to {}:{}: {e}", config.host, config.port))
        })?;

        let mut packets = PacketStream::new(stream);
        let greeting = parse_greeting(&packets.read(io_timeout).await?)?;
        check_flavor(&greeting, config.flavor)?;
        let wants_compression = config.compress && dm_dial::socket_path(&config.host).is_none();
        let compression =
            if wants_compression { CompressionAlgorithm::offered_by(greeting.capabilities) } else { None };
        if let Some(tls) = &config.tls {
            packets = packets.upgrade_to_tls(&greeting, tls, &config.host, compression, io_timeout).await?;
        }

        authenticate(&mut packets, &greeting, &config, &password, compression).await?;
        packets.mark_authenticated();
        if let Some(algorithm) = compression {
            packets.start_compression(algorithm);
        }
        Ok(Self { packets, greeting, io_timeout })
    }

    /// Returns the server version from the handshake.
    pub fn server_version(&self) -> &str {
        &self.greeting.version
    }

    /// Returns the connection id on the server, as used by `KILL`.
    pub fn connection_id(&self) -> u32 {
        self.greeting.connection_id
    }

    /// Runs one statement and returns its rows, if any, as text. The method is meant for settings, so results
    /// are limited to 16 MiB.
    ///
    /// # Errors
    /// Fails if the server returns an error or the connection is lost.
    pub async fn query(&mut self, sql: &str) -> Result<Vec<TextRow>, ReplicationError> {
        const COM_QUERY: u8 = 0x03;
        let mut command = Vec::with_capacity(sql.len() + 1);
        command.push(COM_QUERY);
        command.extend_from_slice(sql.as_bytes());
        self.packets.send_command(&command, self.io_timeout).await?;
        result_set::read(&mut self.packets, self.io_timeout).await
    }

    /// Sends a protocol command and waits for its OK or ERR packet.
    pub(crate) async fn simple_command(&mut self, command: &[u8]) -> Result<(), ReplicationError> {
        self.packets.send_command(command, self.io_timeout).await?;
        let answer = self.packets.read(self.io_timeout).await?;
        match answer.first() {
            Some(&status::OK) => Ok(()),
            Some(&status::ERR) => Err(ReplicationError::from_packet(&answer)),
            _ => Err(ReplicationError::protocol(
                "the source sent an unexpected response to a replication command",
            )),
        }
    }

    /// Closes the connection.
    pub async fn close(self) {
        self.packets.shutdown().await;
    }
}
