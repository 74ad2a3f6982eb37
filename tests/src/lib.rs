#![cfg_attr(doc, doc = include_str!("../README.md"))]

mod api;
mod background;
mod certificates;
mod cluster;
mod compare;
mod database;
mod disk;
mod earlier_release;
mod fixture;
mod migration;
mod network;
pub mod pairs;
mod ports;
mod printed_commands;
mod process;
mod proxy;
mod proxy_route;
mod scratch;
mod stand_in;
mod wait;
mod workload;
mod writers;

pub use api::{call_api, call_http, send_http};
pub use background::{BACKGROUND_REST, BackgroundLog};
pub use certificates::{Authority, Certificate, replace_file};
pub use cluster::{
    Cluster, ClusterOptions, DmctlOutput, Hold, Member, SourceFile, SpareHost, TaskFile, bin_dir,
    clocks_can_move, isolated_command,
};
pub use compare::{Diff, TableDiff, compare, compare_databases};
pub use database::{
    DataCopy, Database, DatabaseOptions, Flavor, Flush, SOURCE_GLOBAL_PRIVILEGES, SOURCE_PRIVILEGES,
    SOURCE_USER, Server, ServerChoice, TARGET_PRIVILEGES, TARGET_USER, copy_tree, find_program,
    is_in_checkout,
};
pub use disk::Disk;
pub use earlier_release::{InstalledPrograms, Release};
pub use fixture::{Fixture, FixtureOptions, ServerSpec, start_source_and_target};
pub use migration::Migration;
pub use network::{HOST, Link, Network};
pub use pairs::Pair;
pub use ports::free_port;
pub use printed_commands::check_printed_commands;
pub use process::{ChildProcess, Program};
pub use proxy::Proxy;
pub use proxy_route::Route;
pub use scratch::{Scratch, cache_dir};
pub use stand_in::{Job, StandIn, Switch};
pub use wait::{Progress, poll, wait_until, wait_until_value, within};
pub use workload::{Workload, WorkloadCounts, WorkloadOptions, check_workload, is_interruption};
pub use writers::{WriteId, Writer, Writers};
