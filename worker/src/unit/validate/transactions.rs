//! Whole transactions of the binlog, as the validation reads them.
use std::sync::Arc;

use dm_binlog::BinlogPosition;

use crate::{
    context::SubtaskContext,
    failure::Failure,
    rules::Rules,
    transaction::{
        assembler::Assembler,
        excluded::Excluded,
        spool_space::{MEMORY_BYTES, SpoolSpace},
    },
};

/// Puts transactions together from there on. Its space for large ones is not the sync unit's, which is not for us to fill.
pub fn assembler(context: &SubtaskContext, begin: BinlogPosition) -> Result<Assembler, Failure> {
    let settings = &context.process.settings;
    let limit = settings.spool_limit_bytes;
    let room =
        SpoolSpace::new(settings.data_dir.clone(), limit, MEMORY_BYTES, Arc::default(), Arc::default());
    let mut assembler = Assembler::new(begin, Arc::new(room));
    assembler.set_source(&context.identity);
    assembler.exclude(Excluded::new(Rules::new(&context.subtask)?));
    Ok(assembler)
}
