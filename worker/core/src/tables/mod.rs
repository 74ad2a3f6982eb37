//! The replicated tables: their definitions at the stream's binlog position, and how their rows are written.
//!
//! [`TableRegistry`] resolves a TABLE_MAP event to a table and its row writer. It combines the
//! tracked definitions ([`SchemaTracker`]), the servers' current definitions ([`LiveCatalogs`]), the
//! target's foreign keys and a cache of row writers.
mod collisions;
mod compatibility;
mod concurrent_changes;
mod foreign_keys;
mod latin1_advice;
mod linked_tables;
mod listed;
mod live_catalogs;
mod loaded_unverified;
mod named_objects;
mod names;
mod other_sources;
mod parse;
mod persisted;
#[cfg(test)]
mod persisted_tests;
mod provenance;
mod registry;
mod removed;
mod reshaped;
mod row_definition;
mod row_selection;
mod running_ddl;
mod schema_tracker;
mod table;
mod target_definitions;
mod token_modes;
mod unexplained;
mod unverified;
mod writers;

pub use self::{
    collisions::{BINARY_COLLATION_ADVICE, find_key_collision, key_collision_error},
    compatibility::{
        check_replicable, tracked_definition_advice, unwritable_table_error, unwritable_value_error,
    },
    latin1_advice::{latin1_choice_advice, latin1_definition_advice, not_utf8_advice},
    live_catalogs::LiveCatalogs,
    loaded_unverified::suspect_unchecked_tables,
    named_objects::NamedObjects,
    names::table_number,
    other_sources::{OtherSources, OtherSourcesSnapshot, encode_listed_tables},
    parse::parse_definition,
    persisted::PersistedDefinitions,
    provenance::{Provenance, find_other_owners, read_facts_for_ddl, read_history, read_provenance},
    registry::TableRegistry,
    removed::removed_names,
    row_selection::{SelectedImages, select_images},
    running_ddl::RunningDdl,
    schema_tracker::SchemaTracker,
    table::ReplicatedTable,
    target_definitions::{
        Alteration, check_definitions, compare_definition, parse_printed, printed_definition,
        record_replaced_tables,
    },
    unexplained::foreign_column,
};
