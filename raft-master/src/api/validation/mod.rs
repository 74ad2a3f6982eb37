//! `dmctl validation`: the commands of the continuous validator, which runs on the workers.

pub(super) mod commands;
mod resolve;
mod selection;
mod start_time;
