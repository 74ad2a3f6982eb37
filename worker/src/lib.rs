#![cfg_attr(doc, doc = include_str!("../README.md"))]

mod advice;
mod binding;
mod locks;
mod relay;
mod resumes;
mod runtime;
mod server;
mod subtask;

pub use runtime::{Args, main, run_on};
