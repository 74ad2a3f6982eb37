//! Tests compatibility with the data and programs of earlier releases (commits 9d37e4f, d56c9fa and 91dfd19), and with
//! future formats.

mod archive;
mod future_formats;
mod make_fixture;
mod previous_release;
mod rolling;
mod stored_state;
