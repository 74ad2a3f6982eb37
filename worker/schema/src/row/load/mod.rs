//! Formats the rows that the load has read with SELECT, as INSERT statements or as input for `LOAD DATA`.

pub(super) mod insert;
pub(super) mod load_data;
