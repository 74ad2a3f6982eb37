//! Statements that change definitions.
//!
//! [`decide`](decide::decide) makes a [`Plan`] of a statement: what is executed at the target, and what the statement leaves of the source's
//! definitions. It and all rules below it are pure. A rule that has to know something of a server stops with a question
//! ([`facts`]); [`ask`] asks the server, and the rules decide again. [`execute`] runs the plan, between intent and done.
mod already_at_target;
mod ask;
mod beside_rows;
mod casts;
mod conditional;
mod conversions;
mod databases;
mod decidable;
mod decide;
#[cfg(test)]
mod decide_tests;
mod default_charset;
mod effects;
mod event_filter;
mod execute;
mod extracted_columns;
mod facts;
mod for_target;
mod fractional_seconds;
mod if_not_exists;
mod json_columns;
mod meanwhile;
mod nondeterministic;
mod online;
mod online_swap;
mod other_writers;
mod partitions;
mod plan;
mod planner;
mod printed_definitions;
mod recomputed_columns;
mod references;
mod rename_clause;
mod row_order;
mod session;
mod shard_decide;
mod shard_report;
mod shard_turn;
mod shorter_keys;
mod side_effects;
mod source_engine;
mod state;
mod steps;
mod stored_objects;
mod target_session;
mod time_zone;
mod timestamps;
mod translation;
mod unrecognized;
mod utf8;
mod zone_dependence;
mod zone_reader;
mod zone_rules;

pub use beside_rows::overtakes;
pub use decide::written_out;
pub use effects::no_effects;
pub use plan::Plan;
pub use planner::{left_behind, plan};
pub use state::DdlState;
pub use target_session::with_target_sessions;
