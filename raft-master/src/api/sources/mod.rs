//! The commands that check, create, change, move and remove a source, and those for its relay log.

pub mod inspect_source;
pub mod operate_source;
pub mod relay;
pub mod transfer_source;
mod update_source;
