//! Remembers what the leaders have last told this worker, so that a restored cluster can tell which of its subtasks
//! were still running.
//!
//! The file exists only for a worker that has outlived its leader. A worker that was stopped first cannot know what
//! happened afterwards, and so must confirm nothing when it starts again.
use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use dm_proto::worker::{Assignment, Authority, LastAssignment};
use parking_lot::Mutex;
use tracing::warn;

use super::message_file::{read_file, write_file};

const FILE_NAME: &str = "last-assignment";

/// The last assignments of the history that this worker follows, and of the previous history.
pub struct LastAssignments {
    path: PathBuf,
    state: Mutex<State>,
    /// The content on disk. Its lock is held during a write, so that a hanging disk does not block `state`.
    stored: Mutex<Option<LastAssignment>>,
}

#[derive(Default)]
struct State {
    current: Option<LastAssignment>,
    /// The assignment that `current.sources` does not reflect yet. It is summarised only on demand, because hashing its
    /// files would slow down every command.
    unsummarised: Option<Arc<Assignment>>,
    previous: Option<LastAssignment>,
    /// Whether `current` comes from a leader, and not from the file.
    has_had_leader: bool,
}

impl LastAssignments {
    /// Reads the file in `data_dir`. `accepted` is the highest authority that the worker has stored.
    pub fn open(data_dir: &Path, accepted: Option<&Authority>) -> Self {
        let path = data_dir.join(FILE_NAME);
        let stored: Option<LastAssignment> = read_file(&path).unwrap_or_else(|error| {
            warn!(path = %path.display(), %error, "ignoring the stored assignment");
            None
        });

        // The worker may have died between the return of its leader and the removal of the file, so the file is ignored
        // if the worker has accepted a later revision.
        let is_outdated = |last: &LastAssignment| {
            accepted
                .is_none_or(|accepted| is_same_history(last, accepted) && accepted.revision > last.revision)
        };
        let current = stored.clone().filter(|last| !is_outdated(last));
        Self { path, state: Mutex::new(State { current, ..State::default() }), stored: Mutex::new(stored) }
    }

    /// Records an assignment that the worker has accepted.
    pub fn record_assignment(&self, authority: &Authority, assignment: Arc<Assignment>) {
        let mut state = self.state.lock();
        if state.current.as_ref().is_some_and(|last| !is_same_history(last, authority)) {
            state.summarise();
            state.previous = state.current.take();
        }

        // A leader of an earlier version sends no counter, so the epochs of the assignment count too.
        let epochs = assignment.sources.iter().map(|source| source.epoch);
        let known = state.current.as_ref().map_or(0, |last| last.epoch_counter);
        state.current = Some(LastAssignment {
            cluster_id: authority.cluster_id.clone(),
            generation: generation(authority),
            revision: authority.revision,
            epoch_counter: epochs.fold(known.max(authority.epoch_counter), u64::max),
            sources: Vec::new(),
        });
        state.unsummarised = Some(assignment);
        state.has_had_leader = true;
    }

    /// Records a ping, which shows that the last assignment is still valid.
    pub fn record_ping(&self, authority: &Authority) {
        let mut state = self.state.lock();
        if let Some(last) = state.current.as_mut().filter(|last| is_same_history(last, authority)) {
            last.epoch_counter = last.epoch_counter.max(authority.epoch_counter);
        }
    }

    /// Returns the last assignment of each history, the latest first.
    pub fn list(&self) -> Vec<LastAssignment> {
        let mut state = self.state.lock();
        state.summarise();
        state.current.iter().chain(&state.previous).cloned().collect()
    }

    /// Writes or removes the file if it is outdated. The next call repeats a failed attempt.
    pub fn flush(&self, has_lost_leader: bool) {
        let mut stored = self.stored.lock();
        let wanted = {
            let mut state = self.state.lock();
            if has_lost_leader || !state.has_had_leader {
                state.summarise();
                state.current.clone()
            } else {
                // A restored cluster may still need the assignment of the previous history.
                state.previous.clone()
            }
        };
        if wanted == *stored {
            return;
        }

        let written = match &wanted {
            Some(last) => write_file(&self.path, last),
            None => remove_file(&self.path),
        };
        match written {
            Ok(()) => *stored = wanted,
            Err(error) if dm_net::should_log("", FILE_NAME) => {
                warn!(path = %self.path.display(), %error, "keeping the last assignment in memory only");
            }
            Err(_) => {}
        }
    }
}

impl State {
    fn summarise(&mut self) {
        if let (Some(assignment), Some(current)) = (self.unsummarised.take(), &mut self.current) {
            current.sources = assignment.summarise();
        }
    }
}

fn generation(authority: &Authority) -> u64 {
    authority.history.as_ref().map_or(0, |history| history.generation)
}

fn is_same_history(last: &LastAssignment, authority: &Authority) -> bool {
    last.cluster_id == authority.cluster_id && last.generation == generation(authority)
}

fn remove_file(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
