#![cfg_attr(doc, doc = include_str!("../README.md"))]

pub mod attack;
pub mod bench;
pub mod cutover;
pub mod demo;
pub mod deployment;
pub mod diff;
pub mod health;
pub mod incidents;
pub mod load;
pub mod probe;
pub mod run;
mod signals;
