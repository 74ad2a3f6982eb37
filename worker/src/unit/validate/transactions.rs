//! Configures the transaction assembler for the validator.
use std::sync::Arc;

use dm_binlog::BinlogPosition;

use crate::{
    context::SubtaskContext,
    failure::Failure,
    rules::Rules,
    transaction::{
        assembler::Assembler,
        excluded::ExcludedTables,
        spool_space::{SPOOL_MEMORY_LIMIT_BYTES, SpoolSpace},
    },
};

/// Creates an assembler that starts at `begin`. It has its own spool quota, so that it cannot exhaust the
/// sync unit's.
pub fn new_assembler(context: &SubtaskContext, begin: BinlogPosition) -> Result<Assembler, Failure> {
    let settings = &context.process.settings;
    let limit = settings.spool_limit_bytes;
    let room = SpoolSpace::new(
        settings.data_dir.clone(),
        limit,
        SPOOL_MEMORY_LIMIT_BYTES,
        Arc::default(),
        Arc::default(),
    );
    let mut assembler = Assembler::new(begin, Arc::new(room));
    assembler.set_source(&context.identity);
    assembler.set_excluded_tables(ExcludedTables::new(Rules::new(&context.subtask)?));
    Ok(assembler)
}
