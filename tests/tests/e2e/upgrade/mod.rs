//! Tests compatibility with the data and programs of earlier releases (commits 9d37e4f, d56c9fa, 91dfd19 and
//! f0aa9b84), and with future formats.

mod archive;
mod future_formats;
mod make_fixture;
mod migration_archive;
mod previous_release;
mod rolling;
mod stored_migrations;
mod stored_state;
