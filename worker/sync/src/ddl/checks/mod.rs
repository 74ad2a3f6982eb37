//! Rules that stop the task before a statement changes existing rows differently on the target than on the source.
pub mod casts;
pub mod conversions;
pub mod nondeterministic;
pub mod partitions;
pub mod row_order;
