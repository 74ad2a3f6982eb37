//! Parts of a definition that are kept as unparsed text.

use std::fmt;

/// SQL text as written. All values compare as equal, because one expression can be spelled in many ways.
#[derive(Clone, Default, Eq)]
pub struct Verbatim(pub String);

impl PartialEq for Verbatim {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl fmt::Debug for Verbatim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}
