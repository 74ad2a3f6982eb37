//! The commands that check, create, change, move and remove a source, and those for its relay log.

pub(super) mod inspect_source;
pub(super) mod operate_source;
pub(super) mod relay;
pub(super) mod transfer_source;
mod update_source;
