//! Tests on real servers that each source transaction is applied exactly once and that stale writers are
//! rejected.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod applier;
mod concurrent_ddl;
mod crash;
mod fence;
mod history;
mod lanes;
mod load;
mod meta;
mod negative_controls;
mod repair;
mod slow;
mod support;
mod target_loss;
