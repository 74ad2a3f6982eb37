//! Tests the web page in Chromium against real clusters. Screenshots are saved in
//! `$RAFT_DM_CACHE/screenshots`.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod browser;
mod files;
mod guards;
mod life_of_a_task;
mod troubles;
mod without_tls;
