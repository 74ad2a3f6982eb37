//! The commands that show and export stored configurations, and that store task templates.

pub mod export;
pub mod get_cfg;
pub mod operate_document;
mod subtask_toml;
