//! Runs a subtask, which is the part of a task for one source, as a sequence of attempts.
mod actor;
mod attempt;
mod drain;
mod failures;
mod guarded_run;
mod new_passwords;
mod purpose;
mod refused_logins;
mod server_settings;
mod state;
mod takeovers;

pub(crate) use actor::SubtaskActor;
