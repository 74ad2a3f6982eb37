//! One source of a run, with the ways in which workers and writers reach it.
use dm_tests::{Database, Proxy};

use super::address::ClientAddress;

/// One source.
pub(crate) struct SourceServer {
    pub id: String,
    pub schema: String,
    /// The schema with the one table that pt-online-schema-change alters.
    pub altered_schema: String,
    pub database: Database,
    pub has_gtids: bool,
    pub address: ClientAddress,
    /// The proxy through which workers reach the source.
    pub proxy: Proxy,
}
