//! Continuous validation: proof, while a task syncs, that the target's rows are the source's.
//!
//! It reads the binlog itself, only to learn which rows change ([`stream`], [`pending`]), and asks both servers for these
//! rows ([`ends`], [`comparison`]). A difference counts once the binlog shows that the row stood still meanwhile; `docs/decisions/020-validation.md`
//! says why. It lives beside one attempt of the sync unit ([`task`]) and never holds it up: all that goes from here to
//! there are statements that travel with the next checkpoint ([`sync_link`]), so that the target's fence covers them.
mod comparison;
mod cutover;
mod desired;
mod ends;
mod pending;
mod refused_rows;
mod store;
mod stream;
mod sync_link;
mod tables;
mod task;
mod transactions;
mod validator;
mod watermark;

pub use refused_rows::explained;
pub use sync_link::{Origin, SyncLink};
pub use task::ValidationTask;
