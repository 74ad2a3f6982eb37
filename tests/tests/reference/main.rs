//! The pages of `docs/reference` are made from the code: from the types of the configuration files, the flags, the table of errors and the
//! metrics. Each test compares a page with what the code says.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod configuration;
mod defaults;
mod errors;
mod flags;
mod logs;
mod metrics;
mod page;
