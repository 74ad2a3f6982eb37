//! Accounts for the disk space of transactions that are too large for memory.
//!
//! Spool files are read and written synchronously, 256 KiB at a time. Such a call only copies to or from the page
//! cache, so it needs no blocking thread, each of which would retain memory.
use std::{
    fs::File,
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use dm_proto::error::{Code, Scope};
use dm_worker_db::failure::Failure;

use crate::context::SubtaskContext;

/// A transaction spills to disk when its buffered events exceed this size.
pub(crate) const SPOOL_MEMORY_LIMIT_BYTES: u64 = 16 << 20;

/// A subtask's handle to the disk quota that all subtasks of the worker share.
#[derive(Debug, Default)]
pub struct SpoolSpace {
    dir: PathBuf,
    /// The quota for all subtasks together, in bytes.
    limit: u64,
    memory: u64,
    /// The bytes that all subtasks use.
    total: Arc<AtomicU64>,
    /// The bytes that this subtask uses.
    own: Arc<AtomicU64>,
}

impl SpoolSpace {
    /// Creates the spool space of a subtask in the worker's data directory.
    pub fn for_subtask(context: &SubtaskContext) -> Arc<Self> {
        let settings = &context.process.settings;
        Arc::new(Self {
            dir: settings.data_dir.clone(),
            limit: settings.spool_limit_bytes,
            memory: SPOOL_MEMORY_LIMIT_BYTES,
            total: Arc::clone(&context.process.spool_bytes),
            own: context.status.sync.spool_counter(),
        })
    }

    /// Creates a spool space with a disk `limit` and a `memory` limit per transaction, in bytes. Usage is
    /// counted in `total` for the worker and in `own` for the subtask's status.
    pub fn new(dir: PathBuf, limit: u64, memory: u64, total: Arc<AtomicU64>, own: Arc<AtomicU64>) -> Self {
        Self { dir, limit, memory, total, own }
    }

    /// Returns how many bytes one transaction may buffer in memory.
    pub fn memory_limit_bytes(&self) -> u64 {
        self.memory
    }

    /// Creates an unnamed temporary file in the spool directory.
    pub fn create_file(&self) -> Result<File, Failure> {
        tempfile::tempfile_in(&self.dir).map_err(|e| self.io_failure(&e))
    }

    /// Reserves `bytes` of the disk quota.
    ///
    /// # Errors
    /// Fails if the reservation would exceed the quota.
    pub fn reserve(&self, bytes: u64) -> Result<(), Failure> {
        let add_within_limit = |used: u64| used.checked_add(bytes).filter(|sum| *sum <= self.limit);
        match self.total.try_update(Ordering::Relaxed, Ordering::Relaxed, add_within_limit) {
            Ok(_) => {
                self.own.fetch_add(bytes, Ordering::Relaxed);
                Ok(())
            }
            Err(used) => Err(self.spool_full_error(&format!(
                "the tasks of this worker already buffer {} MiB, and {} MiB are allowed",
                used >> 20,
                self.limit >> 20
            ))),
        }
    }

    pub fn release(&self, bytes: u64) {
        self.total.fetch_sub(bytes, Ordering::Relaxed);
        self.own.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Returns whether optional data must stop growing, so that large transactions keep half of the quota.
    pub fn is_half_full(&self) -> bool {
        self.total.load(Ordering::Relaxed) > self.limit / 2
    }

    fn spool_full_error(&self, reason: &str) -> Failure {
        Failure::new(
            Code::SpoolFull,
            format!(
                "cannot buffer a large transaction in {} until its commit: {reason}; none of its rows were \
                 applied",
                self.dir.display()
            ),
        )
        .scope(Scope::Internal)
    }

    /// Converts an I/O error on a spool file into a failure.
    pub fn io_failure(&self, error: &io::Error) -> Failure {
        self.spool_full_error("reading or writing the temporary file failed").cause(error)
    }
}
