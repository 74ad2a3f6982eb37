#![cfg_attr(doc, doc = include_str!("../README.md"))]

mod applied;
mod barrier;
mod checklist;
mod counters;
mod foreign_writes;
mod gate;
mod hook;
pub mod journal;
mod logins;
mod marks;
mod names;
mod parallel_ddl;
mod plan;
mod position;
pub mod protocol;
mod reverse_task;
mod schedule;
mod sessions;
mod statement_counts;
mod steps;
mod stuck_sessions;
mod supervisor;
mod topology;
mod trigger_work;
mod triggers;
mod written_tables;

pub use checklist::check_cutover;
pub use supervisor::{DesiredCutover, supervise_cutover};
pub use topology::Side;
