//! Merged shards whose definitions conflict, on real servers with restricted accounts.

mod conflicts;
mod merge;
mod pre_check;
mod recreated_columns;
