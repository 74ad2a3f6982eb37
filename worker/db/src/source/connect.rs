//! SQL connections to a source.
use dm_proto::{config::SourceConfig, error::Scope};
use mysql_async::Conn;

use crate::{connection, failure::Failure};

/// Opens an SQL connection to the source, with a timeout.
pub async fn connect(source: &SourceConfig) -> Result<Conn, Failure> {
    connection::connect(&source.from, Scope::Upstream, &format!("source {}", source.source_id)).await
}

/// Opens a connection to the source with the settings of [`connection::connect_for_scan`].
pub async fn connect_for_scan(source: &SourceConfig) -> Result<Conn, Failure> {
    connection::connect_for_scan(&source.from, Scope::Upstream, &format!("source {}", source.source_id)).await
}
