//! DDL is replayed with the session in which it ran on the source.
