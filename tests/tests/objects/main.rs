//! Tests the task key `objects` with a real cluster.

mod changes;
mod definitions;
mod migration;
mod routes;
