#![cfg_attr(doc, doc = include_str!("../README.md"))]

mod account;
pub mod accounts;
mod apply;
mod collations;
mod compare;
mod definers;
mod definition;
mod diff;
mod events;
mod excluded_columns;
mod kind;
mod lost_clauses;
mod need;
mod pipeline;
mod preview;
mod printed;
mod privileges;
mod problem;
mod read;
mod records;
mod rehearsal;
mod replace;
mod routes;
mod server;
mod settings;
mod source_objects;
mod statistics;
mod substitutes;
mod switch;
mod translate;
mod triggers;
mod verdict;
mod view_trial;
mod watch;

pub use self::{
    definition::Definition,
    diff::diff_objects,
    events::{EventState, read_event_states},
    kind::ObjectKind,
    need::MigratedObject,
    pipeline::{DdlScript, LEAVE_DATABASE_SQL, run_scripts},
    preview::{ObjectTrial, preview_accounts, preview_objects},
    problem::ITEM,
    routes::{mentions_database, names_object},
    statistics::refresh_statistics,
    switch::{PreparedObjects, Tolerance, prepare_switch, read_migrated_objects, review_objects},
    triggers::{Trigger, read_triggers, verify_triggers},
    watch::{copy_objects, count_object_changes, keep_objects_current, release_names},
};
