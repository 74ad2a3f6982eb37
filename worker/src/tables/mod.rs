//! Table definitions as the units use them.
