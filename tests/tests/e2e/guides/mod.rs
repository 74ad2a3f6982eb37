//! Runs the commands of the guides, and checks the output that they show.
//!
//! Three guides are tested beside their fixtures: in `migrate::managed_services`, `monitoring::coming_from_dm` and
//! `extended::packages::high_availability`.

mod migrations;
pub(crate) mod reader;
mod shards;
mod shown_output;
mod transform;
mod tutorial;
