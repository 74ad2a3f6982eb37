//! The load, and dump files.

pub(crate) mod dump;
mod load;
mod load_deferred_indexes;
mod load_dump_files;
mod load_key_changes;
mod load_limits;
mod load_long_rows;
mod load_many_tables;
pub(crate) mod load_resume;
mod load_resume_safety;
mod load_rounds;
mod load_source;
mod load_unlogged;
mod snapshot_position;
