//! How the handlers reach workers: choosing a worker, sending it a request, and waiting for its reports.

pub(crate) mod access;
pub(crate) mod check;
pub(crate) mod credentials;
pub(crate) mod fan_out;
pub(crate) mod owner;
pub(crate) mod source_access;
pub(crate) mod source_results;
pub(crate) mod subtask_request;
pub(crate) mod tables;
pub(crate) mod wait;
