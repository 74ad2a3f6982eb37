//! `dmctl migrate` between real servers, as a user without a cluster runs it.

mod access;
mod after_exit;
mod application;
mod cascades;
mod cleartext;
mod connections;
pub(crate) mod consequences;
mod copy;
mod distance;
mod first_run;
mod grant_rounds;
mod healing;
mod lifecycle;
mod managed_services;
mod refusals;
mod rehearsal;
mod report;
mod selection;
mod switch;
mod target_binlog;
mod thin_link;
mod transform;
mod transformed_tables;
pub(crate) mod user;
