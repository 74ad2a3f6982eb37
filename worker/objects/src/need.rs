//! The results of comparing one object.
use dm_worker_db::problem::Problem;

use super::{
    definition::{Definition, ObjectKey},
    records::Record,
};

/// What an object of the source needs on the target.
pub(crate) enum Need {
    /// The object is current. The record says so.
    Nothing(Record),
    Write(Box<PendingWrite>),
    /// The target has another object of that name, which the task has not created.
    Occupied(Box<PendingWrite>),
    /// The user has replaced an object that cannot be copied. The record keeps a reverse task from touching the original.
    Substitute(Record),
    /// The task cannot make the object equal.
    Attention(Problem),
    /// One of the servers did not return its definition.
    Access(Problem),
}

/// An object to create or replace.
#[derive(Clone)]
pub(crate) struct PendingWrite {
    pub wanted: Definition,
    /// Has the fingerprint of the copy to replace, and the last rejection of the same definition.
    pub record: Record,
    /// The properties in which the target's object differs.
    pub differences: Vec<&'static str>,
}

/// An object of the source, under its name on the target.
pub(crate) struct ComparedObject {
    pub key: ObjectKey,
    pub exists: bool,
    pub need: Need,
}

/// An object that the target has or will get.
pub struct MigratedObject {
    pub original: Definition,
    pub wanted: Definition,
}
