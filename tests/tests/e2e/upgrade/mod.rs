//! Other versions than today's: what the earliest release (commit 9d37e4f) has stored, its programs, and formats to come.

mod archive;
mod fixture;
mod later;
mod make_fixture;
mod rolling;
