//! Collects the facts of `dmctl report`.
//!
//! Most facts are read when the report is requested. Some exist only for a while: a check's result is in its response,
//! a switch replaces the record of the previous one, and `--finish` removes the task. The leader therefore keeps a
//! *draft* of each report, which supplies whatever can no longer be read.

mod collect;
mod draft;
mod lines;
mod server_text;
mod task_file;

pub(super) use collect::{get, save_before_finish, save_before_switch};
pub(super) use draft::{remember_checklist, remember_cleanup, remember_pre_check, remember_switch_preview};
