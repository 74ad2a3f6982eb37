//! `dmctl migrate` between real servers, as a user without a cluster runs it.

mod connections;
mod copy;
mod healing;
mod lifecycle;
mod selection;
mod switch;
pub mod user;
