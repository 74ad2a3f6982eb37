//! Rules that stop the task before a statement changes existing rows differently on the target than on the source.
pub(super) mod casts;
pub(super) mod conversions;
pub(super) mod nondeterministic;
pub(super) mod partitions;
pub(super) mod row_order;
