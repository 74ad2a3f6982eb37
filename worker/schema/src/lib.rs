//! DDL handling, table models, filters, routes and the conversion of values to SQL text.
//!
//! The crate is pure: it uses no socket, clock, task or file.
//!
//! - [`ddl::parse`] classifies a binlog statement and finds its table names, which can be replaced in the
//!   original text.
//! - [`TableModel`] is the table definition needed to decode row events. It is parsed from `SHOW CREATE
//!   TABLE` or from DDL, and verified against every TABLE_MAP event.
//! - [`BlockAllowList`] and [`Router`] decide which tables are copied and under which name.
//! - [`ShardMerge`] decides which parts of a shard's DDL run on the merged target table, and when.
//! - [`RowWriter`] turns row images into INSERT, UPDATE and DELETE statements and conflict tokens.
//!   [`LoadWriter`] writes rows that were read with SELECT.

// The corpus module is shared by unit and integration tests, and refers to this crate by name.
#[cfg(test)]
extern crate self as dm_schema;

pub mod charset;
pub mod collation;
pub mod ddl;
mod dialect;
mod engine;
mod expression;
mod filter;
pub mod lex;
mod merge;
mod model;
mod name;
mod quote;
mod row;
mod sql_mode;
mod transcode;
mod unnamed;

pub use charset::normalise_charset;
pub use dialect::{Dialect, ServerVersion, Servers};
pub use engine::{becomes_innodb, is_transactional, with_innodb};
pub use expression::{BoundExpression, EvaluationError, Expression, ExpressionError, SUPPORTED_EXPRESSIONS};
pub use filter::{
    AllowReason, BlockAllowList, BlockAllowRules, CopySelection, EVENT_NAMES, EventFilter, EventRule,
    EventTypes, ExtractRule, Extracted, FilterAction, FilterError, IdleEntry, NEVER as NEVER_EVENTS,
    NamePart, OnlineNames, OnlineRole, RouteRule, Router, TablePattern, Verdict, databases, is_system_schema,
};
pub use merge::{
    AlterClauses, Differs, Left, Merge, MergeNotes, MergeTurn, OtherShard, SourceOf, left_of, renames_of,
    same_table, split_alter,
};
pub use model::{
    Column, ColumnAttribute, ColumnType, Difference, ForeignKey, Generated, Key, KeyPart, ModelError,
    TableDefaults, TableModel, TableOption, TypeKind, Wording, create_from_events, on_one_line,
    open_timestamps, plain_types, shown, utf8_names,
};
pub use name::TableName;
pub use quote::{quote_identifier, quote_string};
#[cfg(feature = "broken")]
pub use row::BrokenTokens;
pub use row::{
    CheckStatement, CheckedRow, Expect, Fit, Incomparable, LineWriter, LoadWriter, Misfit, MisfitKind,
    MisfitReason, Pieces, ROW_ITSELF, RowChange, RowComparer, RowFinder, RowImage, RowKind, RowNeeds,
    RowPieces, RowWriter, RowWriterOptions, TableTokenReason, Terms, TokenMode, WriteError, extract_misfits,
    has_unchecked_generated_columns, misfits, narrower,
};
pub use sql_mode::SqlMode;
pub use transcode::Transcoder;
pub use unnamed::{Unnamed, reset_early_collation};
