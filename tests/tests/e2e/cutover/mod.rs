//! `dmctl cutover` between real servers, with restricted accounts and a running application.

mod application;
mod checklist;
mod clusters;
mod commands;
mod handover;
mod hook;
mod replicas;
mod shared_servers;
mod sources;
mod switch;
mod undo;
mod way_back;
