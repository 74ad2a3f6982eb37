//! Opens pairs of snapshots, on the sources and on the target, and finds the rows that changed between them.
mod alignment;
mod binlog_range;
mod changes;
mod pair;
mod source_snapshot;
mod unsettled;
mod window;

pub(crate) use self::{
    pair::{Pair, PairHistory, read_applied},
    unsettled::{RowChanges, Unsettled},
};
