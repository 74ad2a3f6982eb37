//! End to end: real databases, the real programs, the commands and files that a user types.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod added_tables;
mod bad_input;
mod check_task;
mod distant;
mod encrypted;
mod host_names;
mod http_api;
mod join_token;
mod operators;
mod recovery;
mod rejoin;
mod relay;
mod scripts;
mod shards;
mod shards_kinds;
mod shards_random;
mod silent_clients;
mod synced;
mod target;
mod tls_databases;
mod transfer;
mod upgrade;
mod validation;
mod whole_way;
