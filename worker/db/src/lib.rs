#![cfg_attr(doc, doc = include_str!("../README.md"))]

pub mod catalog;
pub mod connection;
pub mod failure;
pub mod privileges;
pub mod problem;
pub mod server;
pub mod source;
