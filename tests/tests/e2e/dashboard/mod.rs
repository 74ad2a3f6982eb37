//! Tests the web page in Chromium against real clusters. Screenshots are saved in
//! `$RAFT_DM_CACHE/screenshots`.

mod access_control;
mod advice_translations;
pub(crate) mod browser;
mod cutover;
mod diff;
mod incidents;
mod migration;
mod on_call;
mod reload;
mod task_lifecycle;
mod translations;
mod without_tls;
