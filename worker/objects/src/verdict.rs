//! Decides from fingerprints and records whether an object on the target is current, and whose it is.
use super::records::Record;

/// The relation between the source's object and the object of the same name on the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ObjectVerdict {
    Current,
    /// The target has an earlier or modified copy, which the task may replace.
    Outdated,
    /// The user has created the object, because the target has rejected the source's definition.
    Substituted,
    /// Another source of the task has a different definition.
    Contested,
    /// The task has not created the object.
    Foreign,
}

/// The records that concern one object on the target.
pub(crate) struct History<'a> {
    pub own: Option<&'a Record>,
    /// The records of the task's other sources.
    pub others: Vec<&'a Record>,
    /// The record of the opposite task that has copied exactly this definition to the source.
    pub opposite: Option<&'a Record>,
}

impl History<'_> {
    /// Returns whether the task may replace or drop the object, whose fingerprint is `actual`.
    pub(crate) fn owns(&self, actual: &str) -> bool {
        self.own.is_some_and(|own| own.rejection.is_none() || own.target_hash == actual)
            || self.opposite.is_some_and(|opposite| opposite.rejection.is_none())
    }

    /// Compares the fingerprints of the source's definition, of its translation, and of the target's definition.
    pub(crate) fn judge(&self, source: &str, wanted: &str, actual: &str) -> ObjectVerdict {
        let created = |record: &Record| record.rejection.is_none() && record.target_hash == actual;
        let is_copy = self.own.iter().chain(&self.others).any(|r| created(r) && r.wanted_hash == wanted);
        let is_original = self.opposite.is_some_and(|r| r.rejection.is_none() && r.target_hash == source);
        let has_changed = self.own.is_some_and(|own| own.wanted_hash != wanted || own.target_hash.is_empty());

        if wanted == actual || is_copy || is_original {
            ObjectVerdict::Current
        } else if self.others.iter().any(|other| created(other)) && !has_changed {
            // Only a change on a source replaces a shared object. Otherwise the sources would take turns forever.
            ObjectVerdict::Contested
        } else if self.owns(actual) {
            ObjectVerdict::Outdated
        } else if self.own.is_some_and(|own| own.wanted_hash == wanted) || self.opposite.is_some() {
            ObjectVerdict::Substituted
        } else {
            ObjectVerdict::Foreign
        }
    }
}
