//! Stored generated columns. The target computes their values itself, and must arrive at those of the source.

pub(super) mod check;
pub(super) mod zone_search;
pub(super) mod zone_statements;
