//! Generates the pages of `docs/reference` from the configuration types, flags, error codes, metrics and privileges, and
//! tests that the committed pages are up to date.

mod configuration;
mod defaults;
mod errors;
mod flags;
mod logs;
mod metrics;
mod page;
mod privileges;
