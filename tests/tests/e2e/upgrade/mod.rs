//! Tests compatibility with the data and programs of earlier releases (commits 9d37e4f and d56c9fa), and with future
//! formats.

mod archive;
mod future_formats;
mod make_fixture;
mod rolling;
mod stored_state;
