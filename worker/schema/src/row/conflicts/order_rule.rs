//! The constraints by which `merge_order` and `foreign_key_order` keep a change in order within its batch.

/// A constraint on the statement that a change joins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OrderRule {
    /// The statement must follow all statements that have this mark.
    After(u64),
    /// The statement must not precede a statement that has this mark.
    NotBefore(u64),
    /// The statement gets this mark.
    Mark(u64),
}
