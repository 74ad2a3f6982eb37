//! The commands that show and export stored configurations, and that store task templates.

pub(super) mod export;
pub(super) mod get_cfg;
pub(super) mod operate_document;
mod subtask_toml;
