//! Tests the task key `objects` with a real cluster, and the copying of accounts between real servers.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod accounts;
mod changes;
mod commands;
mod definitions;
mod headers;
mod routes;
