//! DDL handling, table models, filters, routes and the way from values to SQL text.
//!
//! Everything here is pure: text and values in, text and values out; no socket, clock, task or file.
//!
//! * [`ddl::parse`] classifies one statement of the binlog, finds every table name in it and can splice other
//!   names in, without ever printing a syntax tree.
//! * [`TableModel`] is what row events need to know of a table; it is read from `SHOW CREATE TABLE` or from DDL
//!   and checked against every TABLE_MAP.
//! * [`BlockAllowList`] and [`Router`] decide which tables are copied and under which name.
//! * [`Merge`] decides what of a shard's DDL the table of all shards at the target needs, and when.
//! * [`RowWriter`] turns row images into INSERT, UPDATE and DELETE text and into conflict tokens;
//!   [`LoadWriter`] does the same for rows read with SELECT.

// For the corpus, which the tests of both sides read.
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
    AlterClauses, Differs, Left, Merge, MergeNotes, MergeTurn, Other as OtherShard, SourceOf, left_of,
    renames_of, same_table, split_alter,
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
