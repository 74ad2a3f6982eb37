//! What a task checks before it starts, and watches while it runs.

mod pre_check;
mod replication_loops;
mod target_automation;
mod visibility;
