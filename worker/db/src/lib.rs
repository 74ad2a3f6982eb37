#![cfg_attr(doc, doc = include_str!("../README.md"))]

pub mod catalog;
pub mod connection;
pub mod credentials;
pub mod failure;
pub mod privileges;
pub mod problem;
pub mod process_group;
pub mod server;
pub mod source;
