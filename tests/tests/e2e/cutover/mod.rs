//! `dmctl cutover` between real servers, with restricted accounts and a running application.

mod application;
mod checklist;
mod commands;
mod hook;
mod sources;
mod switch;
mod undo;
