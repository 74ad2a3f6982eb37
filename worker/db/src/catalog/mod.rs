//! Queries about databases, tables, foreign keys and stored objects, for the source and the target.
//!
//! Lists contain only the objects on which the account has a privilege. The functions return the driver's errors. Wrap a call in
//! [`QueryTimeout::query`](crate::connection::QueryTimeout::query) to limit its duration and to classify its error.
//! Functions that end in `_sql` only build a statement, for callers that send several statements in one round trip.
mod collations;
mod databases;
mod definitions;
pub mod foreign_keys;
mod objects;
mod tables;

pub(crate) use self::objects::{stored_function_sql, trigger_or_view_sql};
pub use self::{
    collations::{list_collations, list_column_collations, list_default_collations},
    databases::{
        list_database_charsets, list_database_collations, list_databases, list_user_databases,
        list_visible_databases,
    },
    definitions::{definition_from_result, show_create, show_create_table_sql, table_definition},
    foreign_keys::{ForeignKeyEdge, list_foreign_keys, list_referential_constraints},
    objects::{
        BarrierTrigger, OWN_OBJECT_PREFIX, StoredObjectKind, list_barrier_triggers, list_stored_objects,
    },
    tables::{
        Databases, Occupancy, TableSize, count_rows, count_tables_sql, existing_tables, list_all_tables,
        list_columns, list_non_innodb_tables, list_sequences, list_table_sizes, list_tables_using_sequences,
        list_tables_with_key, list_user_tables, query_each_table, table_comment_sql, table_create_time,
        table_names_sql, table_occupancies, table_occupancy,
    },
};
