//! The web page, in a real Chromium and on real clusters. Screenshots are kept in `$RAFT_DM_CACHE/screenshots`.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod browser;
mod files;
mod guards;
mod life_of_a_task;
mod troubles;
mod without_tls;
