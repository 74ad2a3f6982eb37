//! The simulated target: a server that speaks just the SQL of the target protocol, with sessions, row locks, named locks,
//! KILL, and a disk that can lose the last commits.
mod server;
mod sql;
mod tables;
mod wire;

pub use server::{Database, database, serve};
pub use sql::{Row, Value};
pub use tables::number;
pub use wire::connect;

/// An error that the simulated server returns.
#[derive(Debug, Clone)]
pub struct SqlError {
    pub code: u16,
    pub message: String,
}

impl SqlError {
    pub fn syntax(detail: &str) -> Self {
        Self { code: 1064, message: format!("syntax error on the simulated target: {detail}") }
    }
}
