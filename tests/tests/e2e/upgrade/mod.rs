//! Tests compatibility with the data and programs of the earliest release (commit 9d37e4f), and with future
//! formats.

mod archive;
mod fixture;
mod later;
mod make_fixture;
mod rolling;
