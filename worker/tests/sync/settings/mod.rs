//! Versions and settings of the servers and of the task.

mod global_settings;
mod server_versions;
mod session_settings;
mod source_facts;
mod tls;
mod tuning;
