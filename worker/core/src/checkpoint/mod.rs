//! The checkpoint records that several units share, and the checks that a checkpoint still matches its
//! source.
mod applied_before;
mod applied_state;
mod compression;
mod dm_checkpoint;
mod earlier_gtids;
mod galera;
mod late_replica;
mod lookalikes;
mod previous_identities;
mod reload_advice;
mod resume_location;
mod rule_history;
mod source_continuity;
mod start;
mod stored;
mod stored_format;
mod switch_start;
mod transform;
mod unapplied_ddl;
mod verify_source;

pub use self::{
    applied_before::{AddedRules, AppliedBefore, LoadOverlap, LoadedTable, SafeModeWindow},
    applied_state::{read_applied_state, read_source_fingerprint},
    compression::{compress_if_large, decompress_if_needed},
    dm_checkpoint::{DmCheckpoint, DmTables},
    late_replica::wait_for_late_replica,
    lookalikes::{
        find_initial_lookalikes, lookalike_entries, read_lookalikes, restore_lookalikes, source_lookalikes,
    },
    previous_identities::find_previous_ids,
    reload_advice::{complete_reload_advice, reload_command, reload_instructions, reload_table_steps},
    resume_location::{ResumeLocation, set_first_resume_location},
    rule_history::{BaseStream, PreviousRules, StoredRules},
    source_continuity::check_source_continuity,
    start::{build_start_point, read_fingerprint_text},
    stored::{
        PendingDdl, ShadowState, StoredDdl, StoredMerge, StoredOnlineDdl, StoredStatement, StoredTable,
        StoredTables,
    },
    stored_format::{check_stored_format, checkpoint_tables_sql},
    switch_start::{StartDefinitions, start_on_current_server},
    transform::{TransformChange, TransformCheck, read_stored_transform},
    unapplied_ddl::scan_unapplied_ddl,
    verify_source::{SourceVerification, check_binlog_retained, verify_source_fingerprint},
};
pub(crate) use self::{lookalikes::lookalike_names, stored::ExcludedXa};
