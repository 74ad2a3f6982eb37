//! The checkpoint records that several units share, and the checks that a checkpoint still matches its
//! source.
pub mod applied_before;
mod applied_state;
pub mod compression;
pub mod dm_checkpoint;
mod earlier_gtids;
mod galera;
pub mod lookalikes;
mod previous_identities;
pub mod reload_advice;
pub mod resume_location;
pub mod rule_history;
pub mod source_continuity;
pub mod start;
pub mod stored;
pub mod stored_format;
pub mod switch_start;
pub mod unapplied_ddl;
pub mod verify_source;

pub use applied_state::{read_applied_state, read_source_fingerprint};
pub use dm_checkpoint::DmTables;
pub use previous_identities::find_previous_ids;
pub use source_continuity::check_source_continuity;
pub use start::build_start_point;
pub use stored::StoredTables;
pub use stored_format::check_stored_format;
pub use unapplied_ddl::scan_unapplied_ddl;
