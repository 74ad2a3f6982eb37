//! Views and stored programs.
