//! Finds the events of a source's previous servers, which the server that was promoted in their place may lack.
use std::sync::Arc;

use dm_binlog::{BinlogPosition, GtidSet};

use crate::{
    error::RelayError,
    log::{RelayAvailability, RelayHead, RelayLog, run_blocking},
    meta::RelayMeta,
    reader::RelayReader,
};

/// The place in a previous server's subdirectory at which a stream resumes.
pub(crate) struct PreviousStart {
    /// The end of that subdirectory, which no longer grows.
    pub head: RelayHead,
    pub file: String,
}

impl RelayLog {
    /// Opens a reader of the newest subdirectory that has the transactions after `set`, and that belongs to another server
    /// than `current`. Returns that server's identity too. The reader fails at the end of the subdirectory.
    ///
    /// # Errors
    /// Fails on an I/O error or a corrupt file.
    pub async fn open_previous_server(
        self: &Arc<Self>,
        current: &str,
        set: &GtidSet,
    ) -> Result<Option<(String, RelayReader)>, RelayError> {
        let log = Arc::clone(self);
        let current = current.to_owned();
        let set = set.clone();
        run_blocking(move || {
            let Some(PreviousStart { head, file }) = log.find_previous_start(&current, &set)? else {
                return Ok(None);
            };
            let server = head.server.clone();
            let reader = RelayReader::open_finished(log, head, &BinlogPosition::first_event(file))?;
            Ok(Some((server, reader)))
        })
        .await
    }

    /// Finds the start for [`Self::open_previous_server`], with blocking I/O.
    pub(crate) fn find_previous_start(
        &self,
        current: &str,
        set: &GtidSet,
    ) -> Result<Option<PreviousStart>, RelayError> {
        for subdir in self.dir.list_subdirs()?.into_iter().rev() {
            let meta = RelayMeta::read(&self.dir.path().join(&subdir))?;
            let Some(meta) = meta.filter(|meta| meta.server != current) else { continue };
            let Some(last) = self.dir.list_files(&subdir)?.pop() else { continue };

            let head = RelayHead {
                subdir,
                server: meta.server,
                end: BinlogPosition::new(last.name, last.size),
                availability: RelayAvailability::Inactive,
            };
            if let Some(file) = self.start_file_for_gtids(&head, set)? {
                return Ok(Some(PreviousStart { head, file }));
            }
        }
        Ok(None)
    }
}
