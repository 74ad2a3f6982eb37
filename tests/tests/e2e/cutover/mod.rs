//! `dmctl cutover` between real servers, with restricted accounts and a running application.

pub(crate) mod application;
mod checklist;
mod clusters;
pub(crate) mod commands;
mod handover;
mod hook;
mod locks;
mod percona;
mod proxysql_hook;
mod replicas;
mod shared_servers;
mod sources;
mod stuck_sessions;
mod switch;
mod transformed;
mod undo;
mod way_back;
