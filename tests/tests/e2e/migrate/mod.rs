//! `dmctl migrate` between real servers, as a user without a cluster runs it.

mod access;
mod application;
mod connections;
mod copy;
mod first_run;
mod healing;
mod lifecycle;
mod managed_services;
mod selection;
mod switch;
pub mod user;
