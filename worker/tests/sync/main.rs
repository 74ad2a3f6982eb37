//! Tests of a worker process against real databases. Each test acts as the leader.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod checks;
mod ddl;
mod differential;
mod faults;
mod formats;
mod full_copy;
mod harness;
mod repair;
mod rows;
mod selection;
mod settings;
mod stream;
mod transform;
mod validator;
