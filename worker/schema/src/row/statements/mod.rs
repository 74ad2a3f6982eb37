//! Assembles statements for one row or many from changes that the writer has encoded. Start at `assemble`.
//!
//! docs/internals/decisions/007-merging.md explains the forms of these statements.

pub(super) mod assemble;
pub(super) mod key_list;
pub(super) mod keyless_scan;
pub(super) mod page_read_plan;
pub(super) mod page_reads;
pub(super) mod row_hash;
pub(super) mod scan_lookup;
pub(super) mod set_clause;
pub(super) mod sorted_rows;
