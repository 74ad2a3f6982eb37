//! Seeded migrations with random servers, settings and statements. The source is the oracle.
