//! Tests of the rules that change the schema or select rows on the way to the target.

mod capacity;
mod online_schema_change;
