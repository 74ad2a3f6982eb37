//! Continuous validation: compares the rows that change during sync between the source and the target.
//!
//! The validator reads the binlog itself, only to learn which rows change ([`stream`], [`pending`]), and
//! queries both servers for those rows ([`connections`], [`comparison`]). A difference counts only if the
//! binlog shows that the row did not change meanwhile; `docs/internals/decisions/020-validation.md` explains why.
//!
//! The validator runs concurrently with one attempt of the sync unit ([`task`]) and never blocks it. Its
//! writes are committed with the sync unit's checkpoints ([`sync_link`]), so that the fence covers them.
mod comparison;
mod connections;
mod cutover;
mod desired;
mod duplicate_key;
mod pending;
mod resolve;
mod row_key;
mod store;
mod stream;
mod sync_link;
mod table_comparer;
mod tables;
mod task;
mod validator;
mod watermark;

pub(crate) use connections::{ConnectionPool, Server};
pub(crate) use duplicate_key::explain_duplicate_key;
pub(crate) use sync_link::{SyncLink, SyncOrigin};
pub(crate) use task::{ValidationTask, queue_validation_start};
