//! Where a task starts and resumes in the binlog, and when it reports `synced`.

mod after_load;
mod earlier_gtids;
mod early_checkpoint;
mod migration;
mod out_of_order;
mod start_time;
mod synced;
