//! Parts of a definition that are kept as text: rows do not depend on them, people want to see them.

use std::fmt;

/// Text as written. The same may be written in many ways, so it never makes two definitions differ.
#[derive(Clone, Default, Eq)]
pub struct Wording(pub String);

impl PartialEq for Wording {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl fmt::Debug for Wording {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}
