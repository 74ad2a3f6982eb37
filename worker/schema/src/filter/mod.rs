//! Decides which tables and events are migrated, and under which names.

mod block_allow;
mod clause_events;
mod databases;
mod event_filter;
mod events;
mod extract;
mod online;
mod pattern;
mod router;
mod selection;

pub use block_allow::{
    AllowReason, BlockAllowList, BlockAllowRules, TablePattern, UnusedEntry, is_system_schema,
};
pub use databases::target_databases;
pub use event_filter::{EventFilter, EventRule, FilterAction, FilterDecision};
pub use events::{EVENT_NAMES, EventTypes, NEVER};
pub use extract::{ExtractRule, NamePart};
pub use online::{OnlineNames, OnlineRole};
pub use pattern::FilterError;
pub use router::{RouteRule, Router};
pub use selection::CopySelection;
