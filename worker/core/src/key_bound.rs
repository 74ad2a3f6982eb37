//! A position in a table's key order, which a load and the stream exchange.
use serde::{Deserialize, Serialize};

/// A value of the key by which a table is split into ranges, as one SQL literal per column.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KeyBound(pub Vec<String>);
