//! Replicates DDL statements. Start reading at [`DdlExecutor::apply_ddl`], which calls the phases in order.
//!
//! | module | role |
//! |---|---|
//! | [`normalise`] | makes explicit what the source's server and session have implied |
//! | [`planning`] | filters and routes an event, and builds its [`Plan`] |
//! | [`transform`] | rejects statements that the task's `transform` cannot follow |
//! | [`checks`] | rejects statements that would change existing rows differently on the target |
//! | [`session`] | recreates the source's session variables on the target |
//! | [`shards`] | coordinates the DDL of source tables that are merged into one target table |
//! | [`adapt`] | rewrites the planned steps for the target's server and tables |
//! | [`table_events`] | finds the tables whose rows the steps remove, move or convert |
//! | [`suspicions`] | finds what a task with `auto-repair` verifies afterwards, in place of most `checks` |
//! | [`kept_rows`] | finds the tables that keep rows because a statement is not replicated |
//!
//! Except for the shard coordinator, these modules consist of *rules*: pure functions of a statement and of
//! [`facts`]. [`rule_runner`] queries the servers on their behalf, and `rule_tests` tests them without servers.
//!
//! The parser splits an event into *parts*, one statement for each table. A *step* is one statement for the target.
mod adapt;
mod checks;
mod concurrency;
mod cross_source_guard;
mod executor;
mod facts;
mod kept_rows;
mod later_ddl;
mod normalise;
mod origins;
mod plan;
mod planning;
mod rule_runner;
#[cfg(test)]
mod rule_tests;
mod session;
mod shards;
mod suspicions;
mod table_events;
mod tokens;
mod transform;
mod wider_tables;
mod zone_rules;

pub(crate) use executor::DdlExecutor;
pub(crate) use origins::DdlOrigins;
pub(crate) use plan::{DdlEvent, Plan, set_event_position};
pub(crate) use planning::catalog_changes::no_catalog_changes;
pub(crate) use planning::routing::catalog_changes_of_skipped_event;
pub(crate) use shards::{coordinator::Coordination, registration::register_shards};
pub use suspicions::removes_rows;
pub(crate) use wider_tables::track_wider_tables;
