//! Tests compatibility with the data and programs of earlier releases, and with future formats.

mod archive;
mod future_formats;
mod make_fixture;
mod migration_archive;
mod previous_release;
mod rolling;
mod stored_migrations;
mod stored_state;
