//! The checkpoint records that several units share, and the checks that a checkpoint still matches its
//! source.
pub mod applied_before;
pub mod dm_checkpoint;
pub mod followed;
pub mod packed;
pub mod reload_advice;
pub mod same_source;
pub mod start;
pub mod statements_since;
pub mod stored;
pub mod stored_format;
pub mod verify_source;

pub use dm_checkpoint::DmTables;
pub use same_source::same_source;
pub use start::start_point;
pub use statements_since::statements_since;
pub use stored::StoredTables;
pub use stored_format::check_stored_format;
