#![cfg_attr(doc, doc = include_str!("../README.md"))]

// The corpus module is shared by unit and integration tests, and refers to this crate by name.
#[cfg(test)]
extern crate self as dm_schema;

pub mod alter_table;
pub mod charset;
pub mod collation;
pub mod ddl;
mod default_collations;
mod dialect;
mod engine;
mod expression;
mod filter;
pub mod lex;
mod merge;
mod model;
mod name;
mod quote;
pub mod reshape;
mod row;
mod sql_mode;
mod transcode;

pub use charset::normalise_charset;
pub use default_collations::{DefaultCollations, reset_early_collation};
pub use dialect::{Dialect, ServerVersion, Servers};
pub use engine::{becomes_innodb, convert_to_innodb, is_transactional};
pub use expression::{
    BoundCondition, BoundExpression, EvaluationError, Expression, ExpressionError, RowCondition,
    SUPPORTED_EXPRESSIONS,
};
pub use filter::{
    AllowReason, BlockAllowList, BlockAllowRules, CopySelection, EVENT_NAMES, EventFilter, EventRule,
    EventTypes, ExtractRule, FilterAction, FilterDecision, FilterError, NEVER as NEVER_EVENTS, NamePart,
    OnlineNames, OnlineRole, RouteRule, Router, TablePattern, UnusedEntry, is_system_schema,
    target_databases,
};
pub use merge::{
    AlterClauses, ColumnReset, ConflictRemedy, DefinitionConflict, LosslessChange, MergeTurn, OtherShard,
    PlannedReset, RemainingDdl, ShardMerge, ShardMergeState, ShardSourceState, add_for_one_shard,
    added_columns, column_name_after, describe_table_mismatch, is_staging_column, lossless_change,
    lost_values, recreated_column, remaining_ddl, resolve_numbered_foreign_keys, shard_load_problems,
    split_alter,
};
pub use model::{
    Column, ColumnAttribute, ColumnType, Difference, ForeignKey, Generated, Key, KeyPart, ModelError,
    TableDefaults, TableModel, TableOption, TypeKind, Verbatim, check_ddl_syntax, create_table_from_map,
    format_foreign_key, format_key, format_on_one_line, implicit_timestamp_attributes, keeps_values,
    repair_show_create, utf8_alias_offsets, with_portable_types,
};
pub use name::TableName;
pub use quote::{quote_identifier, quote_string};
#[cfg(feature = "broken")]
pub use row::BrokenTokens;
pub use row::{
    CheckStatement, CheckedRow, ColumnFit, EncodedChange, ExecutionMode, ExpectedResult, ExtractedColumn,
    Incomparable, KeyConflict, Latin1Class, LoadDataWriter, LoadWriter, Misfit, MisfitKind, MisfitReason,
    OrderRule, ROW_EXISTENCE_BIT, RowChange, RowComparer, RowFinder, RowImage, RowKind, RowWriter,
    RowWriterOptions, ScanStatement, SqlFragments, StrictModeNeeds, TableTokenReason, TextReading, TokenMode,
    ValueRules, WriteError, classify_latin1, diff, extracted_column_errors, has_unchecked_generated_columns,
    incompatible_columns, narrower_columns, show_latin1_readings,
};
pub use row::{CollatedKeys, CollisionSearch, KeyChange, KeyCollision};
pub use sql_mode::{ALLOW_ZERO_DATES_SQL, SqlMode};
pub use transcode::Transcoder;
