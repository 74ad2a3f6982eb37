//! Definitions are translated between server versions, or rejected before the first row.
