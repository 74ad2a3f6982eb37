//! The commands that check, start, change, pause and stop a task.

pub(crate) mod check_task;
pub(crate) mod common;
pub(crate) mod inspect_task;
pub(crate) mod limit_load;
pub(crate) mod operate_task;
mod placement;
pub(crate) mod reload;
mod start_from_file;
pub(crate) mod start_task;
pub(crate) mod transform;
pub(crate) mod update_task;
