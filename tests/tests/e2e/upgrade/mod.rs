//! Tests compatibility with the data and programs of the earliest release (commit 9d37e4f), and with future
//! formats.

mod archive;
mod future_formats;
mod make_fixture;
mod rolling;
mod stored_state;
