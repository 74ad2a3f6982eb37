//! DDL that must not reach the target as it is written.
