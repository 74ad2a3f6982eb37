//! [`RowWriter`](row_writer::RowWriter), which converts the row changes of one table to SQL.
//!
//! `row_writer` builds the type once per table, and `encode` formats each change as `SqlFragments`. The type has further
//! methods in the neighbouring directories, next to the data that they use.

pub(super) mod cascades;
pub(super) mod display;
pub(super) mod encode;
pub(super) mod fragments;
pub(super) mod predicate;
pub(super) mod row_writer;
pub(super) mod safe_keys;
pub(super) mod safe_mode;
