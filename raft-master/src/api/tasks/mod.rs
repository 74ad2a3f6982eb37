//! The commands that check, start, change, pause and stop a task.

pub mod check_task;
pub mod common;
pub mod inspect_task;
pub mod limit_load;
pub mod operate_task;
pub mod reload;
mod start_from_file;
pub mod start_task;
pub mod update_task;
