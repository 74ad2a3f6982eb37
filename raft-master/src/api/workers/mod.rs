//! How the handlers reach workers: choosing a worker, sending it a request, and waiting for its reports.

pub mod access;
pub mod check;
pub mod owner;
pub mod source_access;
pub mod source_results;
pub mod subtask_request;
pub mod tables;
pub mod wait;
