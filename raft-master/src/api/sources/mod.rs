//! The commands that create, change, move and remove a source, and those for its relay log.

pub mod common;
pub mod operate_source;
pub mod relay;
pub mod transfer_source;
mod update_source;
