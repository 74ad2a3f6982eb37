#![cfg_attr(doc, doc = include_str!("../README.md"))]

mod auth;
mod client;
mod config;
mod connection;
mod crashed_file;
mod dump;
mod error;
mod event_stream;
mod handshake;
mod packet;
mod result_set;
mod socket;

pub use client::BinlogClient;
pub use config::{ReplicationConfig, StartAt};
pub use connection::{Connection, TextRow};
pub use error::{RecoveryAction, ReplicationError, ReplicationErrorKind};
