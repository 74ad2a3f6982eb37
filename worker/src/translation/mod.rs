//! Translates definitions into the target's dialect.
