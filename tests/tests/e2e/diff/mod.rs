//! Tests `dmctl diff`. Each test damages the target in a known way and expects exactly that damage to be reported.

#[path = "../../../../worker/tests/sync/harness/column_type_tables.rs"]
mod column_type_tables;
mod column_types;
mod commands;
mod concurrent_writes;
mod fix_sql;
mod lifecycle;
mod random_damage;
mod repair;
mod report;
mod rules;
mod sql;
mod tables;
mod truncated_scans;
mod truncating_clients;
mod unusual_sources;
mod writers;
